"""Deploy a single container: check the options, upload the build context, and have the leader release it."""

from __future__ import annotations

import dataclasses
import os
from collections.abc import Callable

from msgspec.structs import replace

from orchestr8.api.application import ApplicationSource
from orchestr8.api.images.builds import ImageDetails
from orchestr8.api.images.names import InvalidImageName, parse
from orchestr8.api.well_known import ARCHITECTURE_LABEL
from orchestr8.applications.names import object_name
from orchestr8.applications.objects import APPLICATION_LABEL, ApplicationOrigin, DeployOptions, Document, main_container
from orchestr8.applications.plan import object_key
from orchestr8.applications.release_request import ReleaseRequest, check_request
from orchestr8.applications.update import object_names
from orchestr8.cli.applications.app_releases import preview_release, run_release
from orchestr8.cli.applications.builds.request import BuildRequest
from orchestr8.cli.applications.databases.lookup import database_variables
from orchestr8.cli.applications.deploy.branch import warn_if_following
from orchestr8.cli.applications.deploy.deleted_data import IGNORE, release_asking_about_data
from orchestr8.cli.applications.deploy.env_files import (
    with_env_files,
    with_remembered_env_files,
    without_env_files,
    without_former_secrets,
)
from orchestr8.cli.applications.deploy.reporting import keeping_stdout_for_objects
from orchestr8.cli.applications.deploy.request import DeployRequest
from orchestr8.cli.applications.deploy.source_options import store_arguments
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.objects.create.new_objects import container_name_for
from orchestr8.cli.objects.workloads.applications import APPLICATIONS, LiveApplication, find_application
from orchestr8.cli.objects.writing import ensure_namespace, read_objects, reference
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.errors import Invalid
from orchestr8.manifests.export import as_manifest

_ANY_PORT = 80
_FLAGS = {
    "databases": "database",
    "envFile": "env-file",
    "envSecrets": "env-from",
    "ephemeralPaths": "ephemeral-path",
    "healthPath": "health-path",
    "rehearsePaths": "rehearse-path",
    "sleepAfter": "sleep-after",
    "volume.storageClass": "storage-class",
}


def deploy_image(cluster: Cluster, sender: ChangeSender, request: DeployRequest) -> None:
    image = request.application.image
    release = container_release(cluster, request, object_name(container_name_for(image)), _image_origin(image))
    release = replace(release, source=ApplicationSource(image=image))
    deploy_application(cluster, sender, release, None, request.deleted_data)


def container_release(
    cluster: Cluster, request: DeployRequest, default_name: str, origin: ApplicationOrigin | None
) -> ReleaseRequest:
    """Return the request for the leader, with the variables of the databases and of the env files."""
    given = request.application
    app = replace(
        given,
        name=given.name or default_name,
        is_name_implied=not given.name,
        namespace=cluster.namespace,
        databases=database_variables(cluster, request.databases),
        volume=given.volume and replace(given.volume, storage_class=request.storage_class),
        origin=origin,
    )
    if request.env_files is not None:
        app = with_env_files(app, request.env_files or [os.devnull])
    return replace(request.release, application=app)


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
    _check_options(request)
    deployment = read_objects(cluster, {"Deployment": app.name}).get("Deployment")
    if deployment and deployment["metadata"].get("labels", {}).get(APPLICATION_LABEL) != app.name:
        deployment = None
    application = find_application(cluster, app.namespace, app.name) if source or not deployment else None
    stored = None if deployment else application  # after a failed first release, only the Application has the options
    app = with_remembered_env_files(app, deployment or stored, source.directory if source else None)
    request = replace(request, application=replace(app, is_image_loaded=not app.image))
    _check_options(request)
    source = source and without_env_files(_for_same_nodes(source, deployment), app, deployment, application)
    source = source and without_former_secrets(source, application, source.directory)
    if release is run_release:
        warn_if_following(cluster, app.name)
    if sender.is_dry:
        request = replace(request, deleted_data="ignore" if deleted_data == IGNORE else "warn")
        _print_preview(cluster, sender, _with_build(cluster, request, source, dry_run=True) if source else request)
        return
    follows_project = release is not run_release and stored and LiveApplication.parse(stored).project_selector

    def check_and_release(cluster: Cluster, request: ReleaseRequest) -> None:
        if not follows_project:  # fail before a long upload, and leave no namespace or followed branch behind
            steps = preview_release(cluster, _before_build(request, deployment, stored)).steps
            if steps[0].object["kind"] == "Namespace":
                ensure_namespace(cluster, sender)
        if source is not None:
            request = _with_build(cluster, request, source, dry_run=False)
            if source.args:
                store_arguments(cluster, app.name, source.args)
        try:
            with keeping_stdout_for_objects(sender):
                release(cluster, request)
        except Failure:
            _show_objects(cluster, sender, app)
            raise
        _show_objects(cluster, sender, app)

    cluster.applied.append(ResourceRef(APPLICATIONS, app.name, app.namespace))
    release_asking_about_data(cluster, request, deleted_data, check_and_release)


def _image_origin(image: str) -> ApplicationOrigin:
    try:
        return ApplicationOrigin(repository=parse(image).name)
    except InvalidImageName as error:
        raise Failure(f"--image: {error.message}", exit_code=2) from error


def _before_build(request: ReleaseRequest, deployment: Document | None, failed: Document | None) -> ReleaseRequest:
    """Return the request with stand-ins for the image and the port that a build will supply.

    The options of a ``failed`` first release, which the master adds, may need the port too.
    """
    if (app := request.application).image:
        return request
    image = main_container(deployment)["image"] if deployment else f"localhost/{app.namespace}/{app.name}:unbuilt"
    details = ImageDetails(architecture="", ports=(_ANY_PORT,)) if app.host or app.health_path or failed else None
    return replace(request, application=replace(app, image=image), details=details)


def _with_build(cluster: Cluster, request: ReleaseRequest, source: BuildRequest, *, dry_run: bool) -> ReleaseRequest:
    from orchestr8.cli.applications.builds.images import build_image, prepare_image
    from orchestr8.cli.applications.deploy.public_variables import with_public_variables

    source = with_public_variables(cluster, request.application, source)
    built, pending = (build_image(cluster, source, dry_run=True), None) if dry_run else prepare_image(cluster, source)
    details = ImageDetails(
        architecture=built.architecture, ports=built.ports, volumes=built.volumes, health_check=built.health_check
    )
    app = replace(request.application, image=built.name, architecture=built.architecture)
    return replace(request, application=app, details=details, build=pending)


def _print_preview(cluster: Cluster, sender: ChangeSender, request: ReleaseRequest) -> None:
    preview = preview_release(cluster, request)
    for step in preview.steps:
        sender.show(reference(cluster, *object_key(step.object)), as_manifest(step.object), step.verb)
    printing.print_warnings(preview.warnings)
    if request.details is None:
        echo(
            "A dry run does not inspect the image, so it shows no newer digest and no claim for a new VOLUME.", err=True
        )


def _show_objects(cluster: Cluster, sender: ChangeSender, app: DeployOptions) -> None:
    """Print the application's objects if the user asked for an output format."""
    names = object_names(app.name, app.volume)
    for kind, each in read_objects(cluster, names if sender.has_format else {}).items():
        sender.show(reference(cluster, kind, names[kind]), as_manifest(each), "")


def _check_options(request: ReleaseRequest) -> None:
    try:
        check_request(request, is_built_later=not request.application.image)
    except Invalid as error:
        field, message = error.causes[0].field.partition("[")[0], error.causes[0].message
        flag = _FLAGS.get(field) or field.partition(".")[0]
        raise Failure(f"--{flag}: {message}", exit_code=2) from error


def _for_same_nodes(source: BuildRequest, deployment: Document | None) -> BuildRequest:
    """Build for the architecture in use, because a volume ties the pod to its node."""
    selector = deployment["spec"]["template"]["spec"].get("nodeSelector", {}) if deployment else {}
    return dataclasses.replace(source, architecture=selector.get(ARCHITECTURE_LABEL, ""))
