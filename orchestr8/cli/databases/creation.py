"""Create a database, wait until it is ready, and say how well its data is protected."""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.storage.volume import LOCAL_CLASS
from orchestr8.applications.databases.engines import ENGINES, POSTGRES
from orchestr8.applications.databases.objects import (
    DATABASE_LABEL,
    OLDEST_POSTGRES,
    DatabaseRequest,
    check_no_claim,
    check_request,
    claim_name,
    database_objects,
    object_names,
)
from orchestr8.applications.update import CLAIM
from orchestr8.cli.cluster import Cluster
from orchestr8.cli.databases.lookup import DATABASES_PATH, workloads_using
from orchestr8.cli.deployment.deleted_data import IGNORE, choose_data, create_with_data, warn_if_not_restored
from orchestr8.cli.deployment.reporting import keeping_stdout_for_objects
from orchestr8.cli.deployment.writing import ensure_namespace, read_objects, reference, write_objects
from orchestr8.cli.display import output
from orchestr8.cli.display.wrapping import echo
from orchestr8.cli.failures import Failure
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.objects.earlier_data import find_earlier_data
from orchestr8.cli.verbs.rollout import wait_rolled_out
from orchestr8.errors import Invalid, Orchestr8Error


def create_database(
    cluster: Cluster, sender: ChangeSender, request: DatabaseRequest, deleted_data: str | None, wait_seconds: float
) -> None:
    _check_options(request)
    name, engine = request.name, ENGINES[request.engine]
    names = object_names(request, read_objects(cluster, {"Deployment": name}).get("Deployment"))
    live, password, claim = read_objects(cluster, names), cluster.random_bytes(24).hex(), names[CLAIM]
    claims = [each for each in database_objects(request, live, password) if each["kind"] == CLAIM]
    earlier = None
    if CLAIM in live:
        warn_if_not_restored(cluster, claim, deleted_data)
    else:
        resource, selector = cluster.find("persistentvolumeclaims"), f"{DATABASE_LABEL}={name}"
        check_no_claim(request.name, cluster.list(resource, cluster.namespace, labelSelector=selector))
        earlier = choose_data(cluster, claim, deleted_data, dry_run=sender.is_dry)
        if earlier is None and deleted_data != IGNORE and request.engine == POSTGRES:
            _check_no_other_version(cluster, request, claim)
    ensure_namespace(cluster, sender)
    if earlier is not None:
        create_with_data(cluster, claim, earlier, lambda: write_objects(cluster, sender, names, lambda _: claims))
    write_objects(cluster, sender, names, lambda current: database_objects(request, current, password))
    if sender.is_dry:
        return
    with keeping_stdout_for_objects(sender):
        wait_rolled_out(cluster, reference(cluster, "Deployment", name), cluster.namespace, wait_seconds)
        output.print_warnings(_backup_warnings(cluster, claim))
        if "Secret" not in live and (users := " ".join(workloads_using(cluster, name))):
            output.print_warnings([f"the password is new, so restart the workloads that have the old one: {users}"])
        echo(f"{engine.title} is ready. To give an application its {engine.variable}:")
        echo(f"  orchestr8 deploy . --database {name} -n {cluster.namespace}")


def _check_options(request: DatabaseRequest) -> None:
    try:
        check_request(request)
    except Invalid as error:
        field, message = error.causes[0].field, error.causes[0].message
        option = {"name": "NAME", "storageClass": "--storage-class"}.get(field, f"--{field}")
        raise Failure(f"{option}: {message}", exit_code=2) from error


def _check_no_other_version(cluster: Cluster, request: DatabaseRequest, claim: str) -> None:
    """Refuse to start empty while the trash has the data of another version, unless the user chose the version."""
    if request.version or request.image:
        return
    for version in range(int(ENGINES[POSTGRES].version) - 1, OLDEST_POSTGRES - 1, -1):
        other = claim_name(request.name, POSTGRES, str(version))
        for place in find_earlier_data(cluster, other, with_backups=False):
            raise Failure(
                f"nothing was created, because {claim} would start empty, and the data of an earlier database "
                f"{request.name} with PostgreSQL {version} is in {place['description']}",
                f"add `--version {version} --deleted-data restore` to use it, or `--deleted-data {IGNORE}`",
                exit_code=2,
            )


def _backup_warnings(cluster: Cluster, claim: str) -> Iterator[str]:
    try:
        if not cluster.api.get(f"{DATABASES_PATH}/{cluster.namespace}")["hasBackupTarget"]:
            yield (
                "the database is NOT backed up, because the cluster has no backup target. Its hourly backups start "
                "once you set one with `orchestr8 backup target set`"
            )
    except Orchestr8Error:  # a master of an earlier release
        yield "the hourly backups need a backup target: check that there is one with `orchestr8 backup target show`"
    if cluster.get(reference(cluster, CLAIM, claim))["spec"].get("storageClassName") == LOCAL_CLASS:
        yield (
            "the volume has no snapshots, so a backup that is made during writes may be unusable. To fix that: "
            f"orchestr8 volume move {claim} -n {cluster.namespace} --class disk --stop-pods"
        )
