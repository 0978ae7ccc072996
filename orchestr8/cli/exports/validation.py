"""Read and validate the objects of an import. The target may be a Kubernetes cluster.

A server-side dry run cannot validate an object whose namespace or CustomResourceDefinition is in the same file. Such an
object is validated in the ``default`` namespace, or locally against the definition in the file.
"""

from __future__ import annotations

import re
from contextlib import suppress

from orchestr8 import limits
from orchestr8.api.custom.cel_rules import validate_custom
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.api.custom.definition_validation import default_definition
from orchestr8.api.custom.kind import CustomKind, kinds_of
from orchestr8.api.encoding import codec
from orchestr8.api.fields import change
from orchestr8.api.validation.newer_rules import established_errors
from orchestr8.cli.exports.manifest_file import FIRST_LINE, LAST_LINE
from orchestr8.cli.objects import files
from orchestr8.cli.objects.change.apply import apply_manifest
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.client.resources import with_query
from orchestr8.errors import AlreadyExists, BadRequest, Conflict, Forbidden, Invalid, NotFound, Orchestr8Error
from orchestr8.manifests import export
from orchestr8.manifests.manifest_text import Manifest, ManifestError, parse
from orchestr8.master.apiserver.versions.local_conversion import decode_object
from orchestr8.master.ingress.gateway import installation
from orchestr8.util import text_files

FILE_BYTES = 4 * limits.STORE_BYTES  # YAML is larger than the JSON in a full store
_MAX_SHOWN_ERRORS = 20
REJECTIONS = (AlreadyExists, BadRequest, Conflict, Forbidden, Invalid, ManifestError, NotFound)
# admission of other objects may require these
_NEEDED_KINDS = ("ClusterRole", "PriorityClass", "Role", "RuntimeClass", "ServiceAccount")
_PLACEHOLDER_NAMESPACE = "default"


def read_manifests(data: bytes, source: str) -> tuple[list[Manifest], bool]:
    """Return the file's objects in apply order, and whether `export` wrote the file. Raises ManifestError."""
    manifests = parse(data, source, FILE_BYTES)
    text = text_files.decode(data)
    is_export = text.startswith(FIRST_LINE)
    if is_export and f"\n{LAST_LINE}" not in text:
        raise ManifestError(source, f"the file is truncated: its last line, {LAST_LINE!r}, is missing; export again")
    if not manifests:
        raise ManifestError(source, "the file contains no objects")
    first: dict[tuple[str, ...], Manifest] = {}
    for each in manifests:
        if not each.name:
            raise ManifestError(each.where, "metadata.name is missing")
        earlier = first.setdefault((each.api_version.rpartition("/")[0], each.kind, each.namespace, each.name), each)
        if earlier is not each:
            raise ManifestError(each.where, f"{each.kind} {each.name} is already defined at {earlier.where}")
    return sorted(manifests, key=lambda each: export.apply_order(each.document)), is_export


def check_manifests(cluster: Cluster, manifests: list[Manifest], is_export: bool) -> None:
    """Raise Failure if the cluster would reject any of the objects."""
    if failures := _DryRun(cluster, is_export).failures(manifests):
        for problem in failures[:_MAX_SHOWN_ERRORS]:
            problem.show()
        count = printing.format_count(len(failures), "object")
        raise Failure(f"{count} of {len(manifests)} would be rejected", "nothing was changed", failures[0].exit_code)


class _DryRun:
    """A dry run of the import, which tracks what earlier objects in the file would create."""

    def __init__(self, cluster: Cluster, is_export: bool) -> None:
        self._cluster = cluster
        self._is_export = is_export
        self._new_namespaces: set[str] = set()
        self._new_names: set[str] = set()
        self._kinds: dict[tuple[str, str], CustomKind] = {}

    def failures(self, manifests: list[Manifest]) -> list[Failure]:
        found = []
        with printing.ProgressLine() as progress:
            for number, manifest in enumerate(manifests):
                progress.update(f"checking {len(manifests)} objects: {10 * (10 * number // len(manifests))} %")
                try:
                    self._validate(manifest)
                except REJECTIONS as error:
                    if not self._lacks_only_an_earlier_object(error):
                        found.append(files.manifest_failure(manifest, error))
        return found

    def _validate(self, manifest: Manifest) -> None:
        if (custom := self._kinds.get((manifest.api_version, manifest.kind))) is not None:
            self._check_custom(custom, manifest)
            return
        kind, placed = export.built_in_kind(manifest.document), files.place(self._cluster, manifest)
        if placed.namespace in self._new_namespaces:
            document = {
                **placed.document,
                "metadata": {**placed.document["metadata"], "namespace": _PLACEHOLDER_NAMESPACE},
            }
            query = {"dryRun": "All", "fieldValidation": "Strict", "import": self._is_export}
            path = with_query(placed.item.resource.path(_PLACEHOLDER_NAMESPACE), query)
            with suppress(AlreadyExists, Forbidden, NotFound):  # these errors concern the placeholder namespace
                self._cluster.api.request("POST", path, document)
            return
        result = apply_manifest(self._cluster.api, placed, dry_run=True, is_import=self._is_export)
        if result.verb == "created" and kind == "Namespace":
            self._new_namespaces.add(manifest.name)
        elif result.verb == "created" and kind in _NEEDED_KINDS:
            self._new_names.add(manifest.name)
        elif kind == "CustomResourceDefinition":
            self._define(codec.from_builtins(kind, result.value))
        elif kind == "ClusterSettings" and result.value["spec"].get("gateway", {}).get("enabled"):
            for definition in installation.definitions():  # the cluster installs these when the setting is applied
                self._define(default_definition(definition))

    def _define(self, definition: CustomResourceDefinition) -> None:
        accepted = change(definition, status=change(definition.status, accepted_names=definition.spec.names))
        self._kinds |= {(each.api_version, each.kind): each for each in kinds_of(accepted)}

    def _check_custom(self, kind: CustomKind, manifest: Manifest) -> None:
        namespace = (manifest.namespace or self._cluster.namespace) if kind.namespaced else ""
        document = {**manifest.document, "metadata": {**manifest.document["metadata"], "namespace": namespace}}
        obj, unknown = decode_object(kind, document)
        errors = validate_custom(kind, None, obj, lambda: None)
        rejected = established_errors(kind, obj, errors) if self._is_export else errors
        causes = [f"{cause.field}: {cause.message}" for cause in rejected]
        if problems := [*(f'unknown field "{path}"' for path in unknown), *causes]:
            raise ManifestError(manifest.where, "; ".join(problems))
        if namespace and namespace not in self._new_namespaces:
            self._cluster.api.get(self._cluster.find("namespaces").path(name=namespace))

    def _lacks_only_an_earlier_object(self, error: Orchestr8Error) -> bool:
        is_missing = isinstance(error, Forbidden | NotFound) and " found" in error.message
        return is_missing and not self._new_names.isdisjoint(re.split(r'[\s"]', error.message))
