"""Pass an application's public variables, such as VITE_API, to the build of a Dockerfile that `deploy` has written."""

from __future__ import annotations

import base64
import dataclasses
from collections.abc import Iterator

from orchestr8.applications.objects import APPLICATION_LABEL, DeployOptions, Document, annotations_of, main_container
from orchestr8.applications.starter.public_variables import public_arguments, public_prefixes
from orchestr8.applications.variables import OWN_SECRET, VALUES_INFIX
from orchestr8.cli.applications.builds.context import read_text
from orchestr8.cli.applications.builds.request import BuildRequest
from orchestr8.cli.objects.workloads.applications import find_application
from orchestr8.cli.objects.writing import read_objects
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import Forbidden
from orchestr8.util.terminal_text import sanitized


def with_public_variables(cluster: Cluster, app: DeployOptions, source: BuildRequest) -> BuildRequest:
    """Add the values that the application will have, also those of earlier deploys. --build-arg takes precedence."""
    path = source.directory / (source.dockerfile or "Dockerfile")
    if not (prefixes := public_prefixes(dockerfile := read_text(path) if path.is_file() else "")):
        return source
    from_file, from_options, warnings = {}, {}, []
    deployment = read_objects(cluster, {"Deployment": app.name}).get("Deployment")
    if deployment and deployment["metadata"].get("labels", {}).get(APPLICATION_LABEL) == app.name:
        if app.env_file is None and (name := annotations_of(deployment["spec"]["template"]).get(OWN_SECRET)):
            from_file = _read_secret(cluster, name)
        from_options = dict(_option_values(cluster, deployment, prefixes))
    elif find_application(cluster, app.namespace, app.name):  # its options are encrypted
        warnings.append("the build does not get the -e options of the failed release, so repeat any that it needs")
    kept = {name: text for name, text in (from_file | from_options).items() if name not in app.unset_env}
    variables = (app.env_file or {}) | kept | app.secret_env | app.env
    arguments, problems = public_arguments(dockerfile, variables, source.args)
    printing.print_warnings([sanitized(each) for each in (*warnings, *problems)])
    return dataclasses.replace(source, args=arguments)


def _option_values(cluster: Cluster, deployment: Document, prefixes: tuple[str, ...]) -> Iterator[tuple[str, str]]:
    """Yield the values of -e. A reference to any other Secret, such as a database's, is never followed."""
    for each in main_container(deployment).get("env", ()):
        name, secret = each["name"], each.get("valueFrom", {}).get("secretKeyRef", {}).get("name", "")
        if not name.startswith(prefixes):
            continue
        if "valueFrom" not in each:
            yield name, each.get("value", "").replace("$$", "$")
        elif secret.startswith(deployment["metadata"]["name"] + VALUES_INFIX):
            yield name, _read_secret(cluster, secret).get(name, "")


def _read_secret(cluster: Cluster, name: str) -> dict[str, str]:
    try:
        data = read_objects(cluster, {"Secret": name}).get("Secret", {}).get("data") or {}
    except Forbidden as error:
        raise Failure(
            f"nothing was deployed: the build needs the application's public variables, but {error.message}",
            "deploy as a user who may read the namespace's Secrets",
        ) from error
    return {key: base64.b64decode(each).decode(errors="replace") for key, each in data.items()}
