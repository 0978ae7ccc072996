"""Check a whole file of `orchestr8 export` and then apply it, for `orchestr8 import`. The cluster may be Kubernetes.

A server's dry run cannot try an object whose namespace or definition comes only with the file. Such an object is tried
in the namespace ``default``, or is checked here against the file's definition.
"""

from __future__ import annotations

import re
from collections import Counter
from contextlib import suppress

import click

from orchestr8 import limits, text_files
from orchestr8.api import codec, portable
from orchestr8.api.cluster.settings import GROUP
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.api.custom.definition_rules import default_definition
from orchestr8.api.custom.kind import CustomKind, kinds_of
from orchestr8.api.custom.rules import validate_custom
from orchestr8.api.fields import change
from orchestr8.api.manifest_text import Manifest, ManifestError, parse
from orchestr8.cli import files, output
from orchestr8.cli.cluster import Cluster, with_cluster
from orchestr8.cli.failures import Failure
from orchestr8.cli.verbs.apply import apply_manifest, wait_until_served
from orchestr8.cli.verbs.export import FIRST_LINE, LAST_LINE
from orchestr8.errors import AlreadyExists, BadRequest, Conflict, Forbidden, Invalid, NotFound, Orchestr8Error
from orchestr8.master.apiserver.versions.local_conversion import decode_object
from orchestr8.master.controllers.gateway import installation

_FILE_BYTES = 4 * limits.STORE_BYTES  # YAML is longer than the JSON that a full store holds
_SHOWN_MISTAKES = 20
_REFUSALS = (AlreadyExists, BadRequest, Conflict, Forbidden, Invalid, ManifestError, NotFound)
_NEEDED_KINDS = ("ClusterRole", "PriorityClass", "Role", "RuntimeClass", "ServiceAccount")  # at admission of others
_STAND_IN = "default"


@click.command(
    "import",
    epilog="""\b
Examples:
  orchestr8 import cluster.yaml                     a file of `orchestr8 export`; again, it changes nothing
  orchestr8 import cluster.yaml --dry-run           only check it
  orchestr8 import cluster.yaml --context k8s       into a cluster of Kubernetes
""",
)
@click.argument("file", metavar="FILE")
@click.option("--dry-run", is_flag=True, help="Check the file and change nothing.")
@with_cluster
def import_(cluster: Cluster, file: str, dry_run: bool) -> None:
    """Create or update the objects of an exported cluster. FILE may be -.

    All objects are checked first: a file with a mistake changes nothing. Nothing is deleted.
    """
    cluster.catalogue(fresh=True)
    with click.open_file(file, "rb") as opened:
        data = opened.read(_FILE_BYTES + 1)
    manifests = _fitting(cluster, _read(data, "standard input" if file == "-" else file))
    if mistakes := _Check(cluster).mistakes(manifests):
        for mistake in mistakes[:_SHOWN_MISTAKES]:
            mistake.show()
        count = output.format_count(len(mistakes), "object")
        raise Failure(f"{count} of {len(manifests)} would be refused", "nothing was changed", mistakes[0].exit_code)
    if dry_run:
        click.echo(f"{output.format_count(len(manifests), 'object')} checked, nothing changed (dry run)")
        return
    done: Counter[str] = Counter()
    refused = _apply(cluster, manifests, done)
    refused = _apply(cluster, [manifest for manifest, _ in refused], done)  # what they need may be ready now
    for _, failure in refused:
        failure.show()
    click.echo(", ".join(f"{done[verb]} {verb}" for verb in ("created", "configured", "unchanged")))
    if refused:
        count = output.format_count(len(refused), "object")
        raise Failure(f"{count} could not be applied", "mend the cause and import again", refused[0][1].exit_code)


def _read(data: bytes, source: str) -> list[Manifest]:
    """Return the file's objects in the order in which they apply. Raises ManifestError."""
    manifests = parse(data, source, _FILE_BYTES)
    text = text_files.decode(data)
    if text.startswith(FIRST_LINE) and f"\n{LAST_LINE}" not in text:
        raise ManifestError(source, f"it was cut short: its last line, {LAST_LINE!r}, is missing; export again")
    if not manifests:
        raise ManifestError(source, "there is no object in it")
    first: dict[tuple[str, ...], Manifest] = {}
    for each in manifests:
        if not each.name:
            raise ManifestError(each.where, "metadata.name is missing")
        earlier = first.setdefault((each.api_version.rpartition("/")[0], each.kind, each.namespace, each.name), each)
        if earlier is not each:
            raise ManifestError(each.where, f"{each.kind} {each.name} stands at {earlier.where} already")
    return sorted(manifests, key=lambda each: portable.apply_order(each.document))


def _fitting(cluster: Cluster, manifests: list[Manifest]) -> list[Manifest]:
    """Leave out orchestr8's own kinds if the cluster is none of ours."""
    if any(resource.group == GROUP for resource in cluster.catalogue().resources):
        return manifests
    own = [each for each in manifests if each.api_version.startswith(f"{GROUP}/")]
    output.print_warnings(f"left out: {each.kind} {each.name}, which only orchestr8 knows" for each in own)
    return [each for each in manifests if not each.api_version.startswith(f"{GROUP}/")]


def _apply(cluster: Cluster, manifests: list[Manifest], done: Counter[str]) -> list[tuple[Manifest, Failure]]:
    """Apply each object, count what became of it in ``done``, and return those that were refused."""
    refused, awaited = [], set()
    for manifest in manifests:
        try:
            if (kind := (manifest.api_version, manifest.kind)) not in awaited:
                awaited.add(kind)
                wait_until_served(cluster, manifest)
            placed = files.place(cluster, manifest)
            result = apply_manifest(cluster.api, placed, dry_run=False)
        except _REFUSALS as error:
            refused.append((manifest, files.manifest_failure(manifest, error)))
            continue
        output.print_warnings(result.warnings)
        done[result.verb] += 1
        click.echo(f"{placed.item.text} {result.verb}" + (f" in {placed.namespace}" if placed.namespace else ""))
    return refused


class _Check:
    """Try objects in their order without writing any, and remember what the earlier ones would create."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._new_namespaces: set[str] = set()
        self._new_names: set[str] = set()
        self._kinds: dict[tuple[str, str], CustomKind] = {}

    def mistakes(self, manifests: list[Manifest]) -> list[Failure]:
        found = []
        with output.ProgressLine() as progress:
            for number, manifest in enumerate(manifests):
                progress.update(f"checking {len(manifests)} objects: {10 * (10 * number // len(manifests))} %")
                try:
                    self._try(manifest)
                except _REFUSALS as error:
                    if not self._lacks_only_an_earlier_object(error):
                        found.append(files.manifest_failure(manifest, error))
        return found

    def _try(self, manifest: Manifest) -> None:
        if (custom := self._kinds.get((manifest.api_version, manifest.kind))) is not None:
            self._check_custom(custom, manifest)
            return
        kind, placed = portable.built_in_kind(manifest.document), files.place(self._cluster, manifest)
        if placed.namespace in self._new_namespaces:
            document = {**placed.document, "metadata": {**placed.document["metadata"], "namespace": _STAND_IN}}
            path = f"{placed.item.resource.path(_STAND_IN)}?dryRun=All&fieldValidation=Strict"
            with suppress(AlreadyExists, Forbidden, NotFound):  # these speak of the namespace that stands in
                self._cluster.api.request("POST", path, document)
            return
        result = apply_manifest(self._cluster.api, placed, dry_run=True)
        if result.verb == "created" and kind == "Namespace":
            self._new_namespaces.add(manifest.name)
        elif result.verb == "created" and kind in _NEEDED_KINDS:
            self._new_names.add(manifest.name)
        elif kind == "CustomResourceDefinition":
            self._define(codec.from_builtins(kind, result.value))
        elif kind == "ClusterSettings" and result.value["spec"].get("gateway", {}).get("enabled"):
            for definition in installation.definitions():  # the cluster installs them when it gets this setting
                self._define(default_definition(definition))

    def _define(self, definition: CustomResourceDefinition) -> None:
        accepted = change(definition, status=change(definition.status, accepted_names=definition.spec.names))
        self._kinds |= {(each.api_version, each.kind): each for each in kinds_of(accepted)}

    def _check_custom(self, kind: CustomKind, manifest: Manifest) -> None:
        namespace = (manifest.namespace or self._cluster.namespace) if kind.namespaced else ""
        document = {**manifest.document, "metadata": {**manifest.document["metadata"], "namespace": namespace}}
        obj, unknown = decode_object(kind, document)
        causes = [f"{cause.field}: {cause.message}" for cause in validate_custom(kind, None, obj, lambda: None)]
        if problems := [*(f'unknown field "{path}"' for path in unknown), *causes]:
            raise ManifestError(manifest.where, "; ".join(problems))
        if namespace and namespace not in self._new_namespaces:
            self._cluster.api.get(self._cluster.find("namespaces").path(name=namespace))

    def _lacks_only_an_earlier_object(self, error: Orchestr8Error) -> bool:
        is_missing = isinstance(error, Forbidden | NotFound) and " found" in error.message
        return is_missing and not self._new_names.isdisjoint(re.split(r'[\s"]', error.message))
