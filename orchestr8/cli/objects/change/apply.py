"""The `apply` command, which creates or updates objects from manifests and is idempotent.

The server merges each object (docs/development/design/api-server.md).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

import click

from orchestr8.api.apply import server_side
from orchestr8.api.apply.last_applied import KUBECTL, LAST_APPLIED, with_last_applied
from orchestr8.cli.objects import files
from orchestr8.cli.objects.change.earlier_data import warn_of_earlier_data
from orchestr8.cli.objects.files import PlacedManifest
from orchestr8.cli.objects.workloads import rollouts
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.transport.cluster import Cluster, ResourceRef, duration_seconds
from orchestr8.cli.transport.http import APPLY, JSON, MERGE, ApiClient, ApiResponse
from orchestr8.client import manifests
from orchestr8.client.manifests import Manifest, ManifestError
from orchestr8.client.resources import with_query
from orchestr8.errors import AlreadyExists, Cause, Conflict, Forbidden, Invalid, NotFound, Orchestr8Error
from orchestr8.util.retries import Attempts

_SERVED_SECONDS, _POLL_SECONDS = 10, 0.1
_MAX_ATTEMPTS = 5
_BY_SCALE = 'with subresource "scale"'
_INTERACTIVE_MANAGERS = (
    '"kubectl',
    '"orchestr8',
    '"before-first-apply"',
)  # field managers of interactive commands; a later apply overrides their fields without a warning
Object = dict[str, Any]


@click.command(
    epilog="""\b
Examples:
  orchestr8 apply -f web.yaml            # Apply the objects in a file
  orchestr8 apply -f manifests/ -R       # Apply all .yaml, .yml and .json files in a tree
  cat web.yaml | orchestr8 apply -f -    # Read from standard input
  orchestr8 apply -f web.yaml --dry-run  # Show what would change
  orchestr8 apply -f web.yaml --wait     # Wait until the rollout is complete

To get a first manifest, run `orchestr8 example > web.yaml`.
"""
)
@files.with_file_options(required=True)
@click.option(
    "-o", "--output", "output_format", type=click.Choice(("json", "yaml", "name")), help="Print the resulting objects."
)
@click.option(
    "--dry-run",
    type=click.Choice(("none", "client", "server")),
    is_flag=False,
    flag_value="server",
    default="none",
    callback=lambda _, __, value: value != "none",
    help="Validate the objects on the server without changing anything.",
)
@files.ignore_apply_flags
@click.option("--wait", is_flag=True, help="Wait for releases, rollouts and Jobs to finish, and pods to be ready.")
@click.option("--timeout", default="5m", show_default=True, metavar="TIME", help="Timeout for --wait.")
@with_cluster
def apply(
    cluster: Cluster,
    sources: tuple[str, ...],
    recursive: bool,
    output_format: str | None,
    dry_run: bool,
    wait: bool,
    timeout: str,
) -> None:
    """Create or update objects from manifest files.

    Fields in the manifest are set, and fields that were removed from it since the last apply are deleted. All other
    fields are left unchanged. You can alternate between this command and `kubectl apply`.
    """
    wait_seconds = duration_seconds(timeout)
    applied: list[tuple[ResourceRef, dict[str, Any]]] = []
    failed: list[Failure] = []
    defined: set[tuple[str, str]] = set()
    for manifest in manifests.read(sources, recursive=recursive):
        try:
            if (manifest.api_version, manifest.kind) in defined:
                wait_until_served(cluster, manifest)
            placed = files.place(cluster, manifest)
            item = placed.item
            if not item.name:
                raise ManifestError(
                    manifest.where, "metadata.name is missing: apply requires a name to identify the object"
                )
            with printing.ProgressLine() as progress:
                progress.update(f"applying {item.text}")
                result = apply_manifest(cluster.api, placed, dry_run=dry_run)
        except Orchestr8Error as error:
            failed.append(files.manifest_failure(manifest, error))
            failed[-1].show()
            continue
        printing.print_warnings(result.warnings)
        if (item.resource.kind, result.verb) == ("PersistentVolumeClaim", "created"):
            warn_of_earlier_data(cluster, result.value)
        if item.resource.kind == "CustomResourceDefinition" and not dry_run:
            defined |= _defined_kinds(result.value["spec"])
        applied.append((item, result.value))
        cluster.applied.append(ResourceRef(item.resource, item.name, placed.namespace))
        if output_format == "name":
            click.echo(item.text)
        elif output_format is None:
            click.echo(f"{item.text} {result.verb}" + (" (dry run)" if dry_run else ""))
    if output_format in ("json", "yaml") and applied:
        documents = [result for _, result in applied]
        output_document = (
            documents[0] if len(documents) == 1 else {"apiVersion": "v1", "kind": "List", "items": documents}
        )
        printing.show_object(output_document, output_format)
    if failed:
        raise SystemExit(failed[0].exit_code)
    if wait and not dry_run:
        _wait_for_workloads(cluster, applied, wait_seconds)


def _defined_kinds(definition: dict[str, Any]) -> set[tuple[str, str]]:
    versions = [version["name"] for version in definition["versions"] if version["served"]]
    return {(f"{definition['group']}/{version}", definition["names"]["kind"]) for version in versions}


def wait_until_served(cluster: Cluster, manifest: Manifest) -> None:
    """Wait a few seconds at most for the API to serve a kind that an earlier manifest defined."""
    deadline = cluster.clock.monotonic_seconds() + _SERVED_SECONDS
    while (
        cluster.catalogue().by_kind(manifest.api_version, manifest.kind) is None
        and cluster.clock.monotonic_seconds() < deadline
    ):
        cluster.clock.sleep(_POLL_SECONDS)
        cluster.catalogue(fresh=True)


def _wait_for_workloads(
    cluster: Cluster, applied: list[tuple[ResourceRef, dict[str, Any]]], wait_seconds: float
) -> None:
    from orchestr8.cli.objects.operations.rollout_waits import wait_for_application, wait_rolled_out

    for item, result in applied:
        if item.resource.is_application:
            placed = item._replace(namespace=result["metadata"]["namespace"])
            wait_for_application(cluster, placed, result["metadata"]["generation"], wait_seconds)
        elif item.resource.kind in (*rollouts.KINDS, "Job", "Pod"):
            wait_rolled_out(cluster, item, result["metadata"]["namespace"], wait_seconds)


@dataclass(frozen=True, slots=True)
class ApplyResult:
    """The result of applying an object. ``verb`` is created, configured or unchanged."""

    verb: str
    value: Object
    warnings: tuple[str, ...] = ()


def apply_manifest(api: ApiClient, placed: PlacedManifest, *, dry_run: bool, is_import: bool = False) -> ApplyResult:
    """Apply one manifest. The replica count is left alone if an autoscaler manages it.

    ``is_import`` asks the server to tolerate errors that the release that exported the object did not detect.
    """
    if placed.document["metadata"].get("resourceVersion"):  # if it is out of date, a retry cannot succeed
        return _Attempt(api, placed, dry_run, is_import).run()
    attempts = Attempts(_MAX_ATTEMPTS, (AlreadyExists, Conflict))
    while True:
        with attempts:
            return _Attempt(api, placed, dry_run, is_import).run()


class _Attempt:
    def __init__(self, api: ApiClient, placed: PlacedManifest, dry_run: bool, is_import: bool) -> None:
        self._api, self._placed, self._dry_run, self._is_import = api, placed, dry_run, is_import
        metadata = {name: item for name, item in placed.document["metadata"].items() if name != "managedFields"}
        self._document = {**placed.document, "metadata": metadata}
        self._layout = server_side.layout_for(self._document)
        self._warnings: list[str] = []

    def run(self) -> ApplyResult:
        deduplicated = server_side.without_repeated_keys(self._layout, self._document)
        has_duplicates = deduplicated != self._document
        merge = partial(self._merge, dry_run=self._dry_run)
        try:
            live = self._api.get(self._placed.path)
        except NotFound:
            return self._result(
                self._send_with_annotation(self._create if has_duplicates else merge, self._document), None
            )
        entries = server_side.take_over_dropped(live, self._document)
        if entries and not self._dry_run:
            metadata = {"managedFields": entries, "resourceVersion": live["metadata"]["resourceVersion"]}
            self._write("PATCH", self._placed.path, {"metadata": metadata}, MERGE)
        if not has_duplicates and not (entries and self._dry_run):
            return self._result(self._send_with_annotation(merge, self._document), live)
        value = self._send_with_annotation(partial(self._merge, dry_run=True), deduplicated).json()
        if entries and self._dry_run:
            value = server_side.without_dropped(value, self._document, entries)
        value = server_side.with_repeated_keys(self._layout, value, self._document)
        annotations = value["metadata"].get("annotations") or {}
        if LAST_APPLIED in annotations:
            annotations[LAST_APPLIED] = with_last_applied(self._document)["metadata"]["annotations"][LAST_APPLIED]
        return self._result(self._write("PUT", self._placed.path, value), live)

    def _result(self, response: ApiResponse, live: Object | None) -> ApplyResult:
        value = response.json()
        verb = "unchanged" if server_side.user_content(value) == server_side.user_content(live) else "configured"
        if response.code == 201:
            verb = "created"
        return ApplyResult(verb, value, (*response.warnings, *self._warnings))

    def _create(self, document: Object) -> ApiResponse:
        """Create the object exactly as written, including list items with duplicate keys."""
        return self._write("POST", self._placed.item.resource.path(self._placed.namespace or None), document)

    def _send_with_annotation(self, send: Callable[[Object], ApiResponse], document: Object) -> ApiResponse:
        """Send the document with its last-applied annotation, or without it if that would make the object too large."""
        try:
            return send(with_last_applied(document))
        except Invalid as error:
            if all(cause.reason != "FieldValueTooLong" for cause in error.causes):
                raise
        return send(document)

    def _merge(self, config: Object, *, dry_run: bool) -> ApiResponse:
        try:
            return self._write("PATCH", self._placed.path, config, APPLY, dry_run=dry_run)
        except Conflict as error:
            if not error.causes:
                raise
            config = self._without_autoscaled(config, error.causes)
        return self._write("PATCH", self._placed.path, config, APPLY, dry_run=dry_run, force=True)

    def _without_autoscaled(self, config: Object, causes: tuple[Cause, ...]) -> Object:
        """Return ``config`` without the fields that an autoscaler manages.

        The manifest wins every other conflict, as with `kubectl apply`.
        """
        for cause in causes:
            scaler = self._autoscaler() if _BY_SCALE in cause.message and cause.field == ".spec.replicas" else ""
            if scaler:
                config = {**config, "spec": {name: item for name, item in config["spec"].items() if name != "replicas"}}
                self._warnings.append(f"spec.replicas was ignored because {scaler} manages it: remove it from the file")
            elif not any(f"conflict with {prefix}" in cause.message for prefix in _INTERACTIVE_MANAGERS):
                manager = cause.message.removeprefix("conflict with ")
                self._warnings.append(f"{cause.field.removeprefix('.')} was set by {manager} and has been overwritten")
        return config

    def _autoscaler(self) -> str:
        """Return a description of the workload's autoscaler, or "" if it has none.

        If the user may not list autoscalers, assume that there is one.
        """
        try:
            autoscalers = self._api.get(
                f"/apis/autoscaling/v2/namespaces/{self._placed.namespace}/horizontalpodautoscalers"
            )
        except (Forbidden, NotFound):
            return "its autoscaler"
        named = self._placed.manifest.kind, self._placed.manifest.name
        for each in autoscalers.get("items") or ():
            target = each["spec"]["scaleTargetRef"]
            if (target["kind"], target["name"]) == named:
                return f"HorizontalPodAutoscaler {each['metadata']['name']}"
        return ""

    def _write(
        self,
        method: str,
        path: str,
        body: Object,
        content_type: str = JSON,
        *,
        dry_run: bool | None = None,
        force: bool = False,
    ) -> ApiResponse:
        dry_run = self._dry_run if dry_run is None else dry_run
        query = {
            "fieldManager": KUBECTL,
            "fieldValidation": "Strict",
            "dryRun": "All" if dry_run else "",
            "force": force,
            "import": self._is_import,
        }
        return self._api.request(method, with_query(path, query), body, content_type=content_type)
