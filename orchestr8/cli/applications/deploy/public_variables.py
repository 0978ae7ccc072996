"""Pass an application's public variables, such as VITE_API, to the build of a Dockerfile that `deploy` has written."""

from __future__ import annotations

import dataclasses

from orchestr8.applications.objects import DeployOptions, Document
from orchestr8.applications.starter.public_variables import public_arguments, public_prefixes
from orchestr8.applications.starter.stored_variables import StoredVariables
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
    deployment = read_objects(cluster, {"Deployment": app.name}).get("Deployment")
    stored = StoredVariables(app, deployment, prefixes)
    variables = stored.values({each: _read_secret(cluster, each) for each in stored.secrets})
    arguments, warnings = public_arguments(dockerfile, variables, source.args)
    if deployment is None and find_application(cluster, app.namespace, app.name):  # its options are encrypted
        warnings.append("the build does not get the -e options of the failed release, so repeat any that it needs")
    printing.print_warnings([sanitized(each) for each in warnings])
    return dataclasses.replace(source, args=arguments)


def _read_secret(cluster: Cluster, name: str) -> Document | None:
    try:
        return read_objects(cluster, {"Secret": name}).get("Secret")
    except Forbidden as error:
        raise Failure(
            f"nothing was deployed: the build needs the application's public variables, but {error.message}",
            "deploy as a user who may read the namespace's Secrets",
        ) from error
