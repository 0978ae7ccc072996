"""Deploy a single container: check the options, upload the build context, and have the leader release it."""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Callable, Mapping

from msgspec.structs import replace

from orchestr8.api.images.builds import ImageDetails
from orchestr8.api.images.names import InvalidImageName, complete
from orchestr8.api.well_known import ARCHITECTURE_LABEL
from orchestr8.applications.facts import ApplicationFacts, ImageFacts
from orchestr8.applications.hosts import HostChange, main_host
from orchestr8.applications.objects import APPLICATION_LABEL, DeployOptions, Document, check_application
from orchestr8.applications.release_request import (
    PORT_HINT,
    ReleaseRequest,
    plan_warnings,
    port_problem,
    release_objects,
)
from orchestr8.applications.update import (
    CLAIM,
    object_names,
)
from orchestr8.applications.variables import new_secrets
from orchestr8.cli.app_releases import find_releasing_master, run_release
from orchestr8.cli.builds.distribution import LOADED_IMAGES
from orchestr8.cli.builds.images import BuildRequest, build_image, prepare_image
from orchestr8.cli.cluster import Cluster
from orchestr8.cli.deployment.branch import warn_if_following
from orchestr8.cli.deployment.deleted_data import choose_data, create_with_data, warn_if_not_restored
from orchestr8.cli.deployment.env_files import with_remembered_env_files
from orchestr8.cli.deployment.facts import read_facts
from orchestr8.cli.deployment.hosts import checked_sites
from orchestr8.cli.deployment.reporting import keeping_stdout_for_objects
from orchestr8.cli.deployment.source_options import store_arguments
from orchestr8.cli.deployment.writing import ensure_namespace, read_objects, reference, write_objects
from orchestr8.cli.display import output
from orchestr8.cli.failures import NOT_FOUND, Failure
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.errors import AlreadyExists, Conflict, Forbidden, Invalid
from orchestr8.manifests.export import as_manifest

_ANY_PORT = 80  # stands in for the image's port until the image is built
_FLAGS = {
    "databases": "database",
    "envFile": "env-file",
    "envSecrets": "env-from",
    "healthPath": "health-path",
    "volume.storageClass": "storage-class",
}


def deploy_application(
    cluster: Cluster,
    sender: ChangeSender,
    request: ReleaseRequest,
    source: BuildRequest | None,
    deleted_data: str | None,
    release: Callable[[Cluster, ReleaseRequest], None] = run_release,
) -> None:
    """Release the image that ``source`` builds, or else the application's image. Without either, ``release`` builds."""
    app = request.application
    names, unbuilt = object_names(app.name, app.volume), replace(app, image=app.image or app.name)
    _check_options(replace(unbuilt, port=app.port or _ANY_PORT))
    live = read_objects(cluster, names)
    needs_port = not app.image and (app.host or app.health_path)
    assumed = ImageDetails(architecture="", ports=(_ANY_PORT,)) if needs_port else None
    early_plan = _plan(replace(request, application=unbuilt, details=assumed), live)  # fail before a long upload
    _require_secrets(cluster, app)
    own = {
        kind: each
        for kind, each in live.items()
        if each["metadata"].get("labels", {}).get(APPLICATION_LABEL) == app.name
    }
    app = with_remembered_env_files(app, own.get("Deployment"), source.directory if source else None)
    _check_options(replace(app, image=unbuilt.image, port=app.port or _ANY_PORT))
    hosts, ingress = HostChange.of(app), own.get("Ingress")
    checked_sites(cluster, app.name, ingress, hosts, main_host(hosts, ingress))
    creates_claim = app.volume is not None and CLAIM not in live
    earlier = choose_data(cluster, names[CLAIM], deleted_data, dry_run=sender.is_dry) if creates_claim else None
    if CLAIM in live:
        warn_if_not_restored(cluster, names[CLAIM], deleted_data)
    app = replace(app, is_image_loaded=not app.image or _is_loaded(cluster, app.image))
    if not sender.is_dry:
        find_releasing_master(cluster)
    if release is run_release:
        warn_if_following(cluster, app.name)
    ensure_namespace(cluster, sender)
    request = replace(request, application=app)
    if source is not None:
        request = _with_build(cluster, request, _for_same_nodes(source, own.get("Deployment")), dry_run=sender.is_dry)
    if sender.is_dry:
        _preview(cluster, sender, request, names, live)
        return
    if earlier is not None:
        claims = [each for each in early_plan if each["kind"] == CLAIM]
        create_with_data(
            cluster, names[CLAIM], earlier, lambda: write_objects(cluster, sender, names, lambda _: claims)
        )
    if source is not None and source.args:
        store_arguments(cluster, app.name, source.args)
    cluster.applied.append(reference(cluster, "Deployment", app.name))
    try:
        with keeping_stdout_for_objects(sender):
            release(cluster, request)
    except Failure:
        _show_objects(cluster, sender, names)
        raise
    _show_objects(cluster, sender, names)


def _with_build(cluster: Cluster, request: ReleaseRequest, source: BuildRequest, *, dry_run: bool) -> ReleaseRequest:
    built, pending = (build_image(cluster, source, dry_run=True), None) if dry_run else prepare_image(cluster, source)
    details = ImageDetails(
        architecture=built.architecture, ports=built.ports, volumes=built.volumes, health_check=built.health_check
    )
    app = replace(request.application, image=built.name, architecture=built.architecture)
    return replace(request, application=app, details=details, build=pending)


def _preview(
    cluster: Cluster,
    sender: ChangeSender,
    request: ReleaseRequest,
    names: Mapping[str, str],
    live: Mapping[str, Document],
) -> None:
    """Print the objects that the release would write. Secrets have no values, which could end up in a CI log."""
    image = ImageFacts(health_check=request.details.health_check) if request.details else None
    facts = read_facts(cluster, request.application, live.get("Deployment"), image)
    for secret in new_secrets(request.application, live.get("Deployment"), facts):
        shown = {key: value for key, value in secret.items() if key != "data"}
        sender.show(reference(cluster, "Secret", secret["metadata"]["name"]), shown, "created")
    objects = write_objects(cluster, sender, names, lambda current: _plan(request, current, facts))
    output.print_warnings(plan_warnings(request, objects, live, facts))


def _show_objects(cluster: Cluster, sender: ChangeSender, names: Mapping[str, str]) -> None:
    """Print the application's objects if the user asked for an output format."""
    for kind, each in read_objects(cluster, names if sender.has_format else {}).items():
        sender.show(reference(cluster, kind, names[kind]), as_manifest(each), "")


def _check_options(app: DeployOptions) -> None:
    try:
        check_application(app)
    except Invalid as error:
        field, message = error.causes[0].field.partition("[")[0], error.causes[0].message
        flag = _FLAGS.get(field) or field.partition(".")[0]
        raise Failure(f"--{flag}: {message}", exit_code=2) from error


def _plan(
    request: ReleaseRequest, live: Mapping[str, Document], facts: ApplicationFacts | None = None
) -> list[Document]:
    try:
        return release_objects(request, live, facts or ApplicationFacts())
    except AlreadyExists as error:
        raise Conflict(error.message) from error  # the hint for AlreadyExists would suggest overwriting the object
    except Invalid as error:  # everything but the port has been validated
        raise Failure(port_problem(request), PORT_HINT, exit_code=2) from error


def _require_secrets(cluster: Cluster, app: DeployOptions) -> None:
    for name in app.env_secrets:
        with contextlib.suppress(Forbidden):
            if not read_objects(cluster, {"Secret": name}):
                hint = f"orchestr8 create secret generic {name} -n {app.namespace} --from-literal NAME=VALUE"
                with contextlib.suppress(Forbidden):
                    if not read_objects(cluster, {"Namespace": app.namespace}):
                        hint = f"orchestr8 create namespace {app.namespace} && {hint}"
                message = f"--env-from: secret {name} does not exist. Create it, or use --env-file FILE instead"
                raise Failure(message, hint, NOT_FOUND)


def _is_loaded(cluster: Cluster, image: str) -> bool:
    try:
        name = complete(image)
        return any(name in map(complete, each["spec"]["names"]) for each in cluster.api.get(LOADED_IMAGES)["items"])
    except InvalidImageName as error:
        raise Failure(f"--image: {error.message}", exit_code=2) from error
    except Forbidden:
        return image.startswith("localhost/")


def _for_same_nodes(source: BuildRequest, deployment: Document | None) -> BuildRequest:
    """Build for the architecture in use, because a volume ties the pod to its node."""
    selector = deployment["spec"]["template"]["spec"].get("nodeSelector", {}) if deployment else {}
    return dataclasses.replace(source, architecture=selector.get(ARCHITECTURE_LABEL, ""))
