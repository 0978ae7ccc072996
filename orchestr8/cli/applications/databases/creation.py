"""Request the release of a database, and follow or preview it."""

from __future__ import annotations

from functools import partial
from shlex import quote

from msgspec.structs import replace

from orchestr8.applications.databases.engines import ENGINES
from orchestr8.applications.databases.objects import DatabaseRequest, check_request
from orchestr8.applications.objects import DeployOptions
from orchestr8.applications.plan import object_key
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.cli.applications.app_releases import preview_release, run_release
from orchestr8.cli.applications.deploy.deleted_data import IGNORE, release_asking_about_data
from orchestr8.cli.applications.deploy.reporting import keeping_stdout_for_objects
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.objects.writing import ensure_namespace, read_objects, reference
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import Invalid
from orchestr8.manifests.export import as_manifest


def create_database(
    cluster: Cluster, sender: ChangeSender, database: DatabaseRequest, deleted_data: str | None, wait_seconds: float
) -> None:
    _check_options(database)
    name, engine = database.name, ENGINES[database.engine]
    options = DeployOptions(name=name, namespace=cluster.namespace, image="")
    request = ReleaseRequest(application=options, database=database, timeout_seconds=wait_seconds)
    if sender.is_dry:
        preview = preview_release(
            cluster, replace(request, deleted_data="ignore" if deleted_data == IGNORE else "warn")
        )
        for step in preview.steps:
            verb = {"create": "created", "keep": "unchanged"}.get(step.action, "configured")
            sender.show(reference(cluster, *object_key(step.object)), as_manifest(step.object), verb)
        printing.print_warnings(preview.warnings)
        return
    release_asking_about_data(cluster, request, deleted_data, partial(_release, sender))
    with keeping_stdout_for_objects(sender):
        echo(f"{engine.title} is ready. To give an application its {engine.variable}:")
        echo(f"  orchestr8 deploy . --database {quote(name)} -n {cluster.namespace}")


def _release(sender: ChangeSender, cluster: Cluster, request: ReleaseRequest) -> None:
    """Preview first, so that a refusal leaves no new namespace behind."""
    names = dict(object_key(step.object) for step in preview_release(cluster, request).steps)
    if names.pop("Namespace", None):
        ensure_namespace(cluster, sender)
    try:
        with keeping_stdout_for_objects(sender):
            run_release(cluster, request)
    finally:
        for kind, each in read_objects(cluster, names if sender.has_format else {}).items():
            sender.show(reference(cluster, kind, names[kind]), as_manifest(each), "")


def _check_options(request: DatabaseRequest) -> None:
    try:
        check_request(request)
    except Invalid as error:
        field, message = error.causes[0].field, error.causes[0].message
        option = {"name": "NAME", "storageClass": "--storage-class"}.get(field, f"--{field}")
        raise Failure(f"{option}: {message}", exit_code=2) from error
