"""Export an application with its images and data to a directory."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from urllib.parse import quote

import msgspec

from orchestr8.api.application import RELEASING
from orchestr8.api.cluster.upgrade_gate import Feature
from orchestr8.api.machinery import quantity
from orchestr8.applications.databases.objects import Database
from orchestr8.applications.held_data import HeldData, HoldRequest
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.applications.objects import Document
from orchestr8.applications.update import CLAIM
from orchestr8.cli.applications.databases.dumps import DumpTransfer
from orchestr8.cli.data.image_distribution import IMAGES_PATH
from orchestr8.cli.data.volumes.backups import save_to_file
from orchestr8.cli.data.volumes.common import IDLE_TIMEOUT_SECONDS
from orchestr8.cli.exports import for_kubernetes, images, portable
from orchestr8.cli.exports.directory import (
    CONFLICT,
    FORMAT,
    OBJECTS,
    README,
    ExportIndex,
    NewExport,
    dump_file,
    volume_file,
)
from orchestr8.cli.exports.manifest_file import render_export, sort_key
from orchestr8.cli.exports.omissions import without_own_credentials, without_replaced_values
from orchestr8.cli.exports.stopping import stop_application
from orchestr8.cli.objects.workloads.applications import APPLICATIONS, LiveApplication, read_application
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import DENIED, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef, split_lines
from orchestr8.client.failures import from_status
from orchestr8.errors import Forbidden, Unavailable
from orchestr8.manifests import yaml_values
from orchestr8.util.terminal_text import sanitized

_EXPORTS_PATH = "/orchestr8/v1/exports"
_BYTES_PER_DUMP_BYTE = 3  # for indexes and the WAL


def require_administrator(cluster: Cluster, action: str) -> None:
    """Raises Failure, or Conflict if the cluster is too old."""
    cluster.require_upgraded(Feature.APPLICATION_EXPORTS)
    try:
        cluster.api.get(f"{IMAGES_PATH}/nodes")
    except Forbidden as error:
        raise Failure(f"only an administrator may {action} an application with its data", exit_code=DENIED) from error


def export_directory(
    cluster: Cluster,
    app: LiveApplication,
    manifests: list[Document],
    path: Path,
    *,
    stop: bool,
    include_shared: bool,
) -> None:
    """``manifests`` are those of the whole namespace."""
    directory = NewExport(path)
    _check_no_release(app, app)
    objects, warnings = portable.select_objects(app.name, manifests)
    if (shared := list(portable.shared_claims(app.name, manifests))) and not include_shared:
        hint = "if the recipient may have that data too, add --include-shared"
        raise Failure(f"the export would contain the data of other applications: {'; '.join(shared)}", hint, CONFLICT)
    objects = sorted(without_own_credentials(cluster, without_replaced_values(objects)), key=sort_key)
    directory.begin()
    loaded = list(images.find_loaded(cluster, objects))
    for image, stored in {each.file: (each, stored) for each, stored in loaded}.values():
        echo(f"saving image {image.name}", err=True)
        images.save_image(cluster, image, stored, directory.add(image.file))
    if stop:  # only now, because the images would add to the downtime
        stop_application(cluster, [portable.detach(each, {}) for each in objects])
    data = _SavedData(cluster, directory, objects)
    exported_at = cluster.clock.now().replace(microsecond=0)
    with _holding(cluster, HoldRequest(app.name, data.claims, stop)) as held:
        _check_no_release(app, read_application(cluster, ResourceRef(APPLICATIONS, app.name)))
        data.save(held, is_stopped=stop)
    objects = [portable.detach(each, data.least_bytes) for each in objects]
    labels = (each["metadata"].get("labels", {}) for each in objects if app.spec.source.compose)
    index = ExportIndex(
        format=FORMAT,
        id=cluster.random_bytes(8).hex(),
        application=app.name,
        namespace=app.namespace,
        project=next((each[PROJECT_LABEL] for each in labels if PROJECT_LABEL in each), ""),
        exported_at=exported_at,
        is_stopped=stop,
        images=tuple(image for image, _ in loaded),
        volumes=tuple(data.volumes),
        databases=tuple(data.databases),
        git=app.spec.source.git and msgspec.structs.replace(app.spec.source.git, secret=""),
        warnings=(*warnings, *shared, *data.warnings, *_describe_stopped(objects)),
    )
    files = for_kubernetes.kubernetes_files(index, objects)
    texts = {name: "".join(f"---\n{yaml_values.dump(it)}" for it in each) for name, each in files.items()}
    texts[OBJECTS] = "".join(render_export(objects, has_secrets=any(each["kind"] == "Secret" for each in objects)))
    directory.finish(index, texts | {README: for_kubernetes.readme(index, objects)})
    _print_summary(index, path, len(objects))


class _SavedData:
    """Writes the tar files and dumps. ``least_bytes`` has the size that each claim needs elsewhere."""

    def __init__(self, cluster: Cluster, directory: NewExport, objects: Sequence[Document]) -> None:
        self._cluster, self._directory = cluster, directory
        servers = filter(None, (Database.of(each) for each in objects if each["kind"] == "Deployment"))
        self._servers = {each.claim: each for each in servers}
        self.claims = tuple(each["metadata"]["name"] for each in objects if each["kind"] == CLAIM)
        self.least_bytes = {
            each["metadata"]["name"]: quantity.memory_bytes(each["status"].get("capacity", {}).get("storage", "0"))
            for each in cluster.list(cluster.find("persistentvolumeclaims"), cluster.namespace)
        }
        self.volumes: list[str] = []
        self.databases: list[str] = []
        self.warnings: list[str] = []

    def save(self, held: HeldData, *, is_stopped: bool) -> None:
        for claim, state in held.claims.items():
            if state.pod:
                database = self._servers[claim]
                path = self._directory.add(name := dump_file(database.name))
                echo(f"dumping database {database.name}", err=True)
                DumpTransfer(self._cluster, database).export_dump(path, state.pod)
                self._record(claim, _BYTES_PER_DUMP_BYTE * self._directory.size_of(name))
                self.databases.append(database.name)
            if state.has_other_databases:
                self._check_can_copy_files(claim, state.snapshot)
            if not state.pod or state.has_other_databases:
                path = self._directory.add(name := volume_file(claim))
                self._directory.known_checksums[name] = save_to_file(self._cluster, claim, path, state.snapshot)
                self._record(claim, self._directory.size_of(name))
                self.volumes.append(claim)
        live = [claim for claim, state in held.claims.items() if not state.snapshot]
        problem = f"there are no snapshots of {', '.join(live)}" if live else held.problem
        if problem and not is_stopped and (len(held.claims) > 1 or self.volumes):
            self.warnings.append(f"the data is not of one instant, because {problem}: --stop avoids that")

    def _check_can_copy_files(self, claim: str, snapshot: str) -> None:
        name = self._servers[claim].name
        if not snapshot:
            raise Failure(
                f"the server {name} has more databases than `app`, and its files cannot be copied without snapshots",
                f"orchestr8 volume move {shlex.quote(claim)} -n {self._cluster.namespace} --class disk --stop-pods",
            )
        self.warnings.append(f"the dump of {name} has only the database `app`, so its files are loaded instead")

    def _record(self, claim: str, data_bytes: int) -> None:
        if data_bytes + data_bytes // 4 > self.least_bytes.get(claim, 0):
            self.least_bytes[claim] = portable.size_for(data_bytes)


def _check_no_release(before: LiveApplication, now: LiveApplication) -> None:
    """A migration may have changed the data for a version that is not the exported one."""
    releases = {each.status.current_release and each.status.current_release.operation for each in (before, now)}
    if now.status.health == RELEASING or len(releases) > 1:
        hint = f"wait for it, and export again: orchestr8 rollout status {now.argument}"
        raise Failure(f"a release is changing app/{now.name}, so its data may not suit its version", hint, CONFLICT)


@contextmanager
def _holding(cluster: Cluster, request: HoldRequest) -> Iterator[HeldData]:
    """The cluster keeps the data of this instant for as long as the second connection is open."""
    path, body = f"{_EXPORTS_PATH}/{quote(cluster.namespace)}", msgspec.to_builtins(request)
    with closing(cluster.new_api_client()) as api:
        lines = split_lines(api.stream(path, silent_seconds=IDLE_TIMEOUT_SECONDS, method="POST", body=body))
        yield _read_result(lines)


def _read_result(lines: Iterator[bytes]) -> HeldData:
    with printing.ProgressLine() as progress:
        for message in map(json.loads, lines):
            if "error" in message:
                raise from_status(message["error"])
            if "result" in message:
                return msgspec.convert(message["result"], HeldData)
            if step := message.get("step"):
                progress.update(sanitized(step))
    raise Unavailable("the master closed the connection before the data was ready: export again")


def _describe_stopped(objects: Sequence[Document]) -> Iterator[str]:
    for each in (each for each in objects if each.get("spec", {}).get("replicas") == 0):
        yield f"{portable.ref_of(each)} is scaled to zero, so it will not run after an import either"


def _print_summary(index: ExportIndex, path: Path, object_count: int) -> None:
    counts = {"object": object_count, "image": len(index.images), "volume": len(index.volumes)}
    counts["database"] = len(index.databases)
    printing.print_warnings(index.warnings)
    echo(f"exported {', '.join(printing.format_count(n, noun) for noun, n in counts.items() if n)} to {path}")
    printing.print_warnings([f"{path} contains passwords and data in plain text: keep it private"])
    if not index.is_stopped and (index.volumes or index.databases):
        echo("note: the export lacks all later writes. For the final export of a move, add --stop", err=True)
