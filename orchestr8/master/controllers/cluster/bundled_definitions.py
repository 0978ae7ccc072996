"""Install CustomResourceDefinitions that ship with orchestr8, and the objects that accompany them. Pure."""

from __future__ import annotations

import lzma
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import msgspec

from orchestr8.api.access.rbac import AGGREGATE_TO, ClusterRole, PolicyRule
from orchestr8.api.custom.definition import CustomResourceDefinition, storage_version
from orchestr8.api.custom.definition_validation import default_definition
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.fields import change
from orchestr8.api.machinery.conditions import has_condition
from orchestr8.api.meta import ManagedFieldsEntry, ObjectMeta, with_metadata
from orchestr8.master.controllers.cluster.default_roles import AGGREGATE_TO_VIEWER
from orchestr8.store.plan import Create, Update, Write
from orchestr8.store.view import View

INSTALLED = "orchestr8.io/installed-bundle"  # annotation: the bundle version that orchestr8 installed
# Own only the annotation. With no managedFields entry, server-side apply of another install manifest would conflict on
# every field.
_MANAGED = ManagedFieldsEntry(
    manager="orchestr8",
    operation="Update",
    api_version="apiextensions.k8s.io/v1",
    fields_type="FieldsV1",
    fields_v1=msgspec.Raw(msgspec.json.encode({"f:metadata": {"f:annotations": {f"f:{INSTALLED}": {}}}})),
)


def load_definitions(packed: Path) -> list[CustomResourceDefinition]:
    """Return the CRDs of a bundle. They are large, so they are not cached."""
    return msgspec.json.decode(lzma.decompress(packed.read_bytes()), type=list[CustomResourceDefinition])


def definition_writes(
    view: View,
    packed: Path,
    names: Iterable[str],
    version: str,
    needs_upgrade: Callable[[CustomResourceDefinition], bool] = lambda definition: False,
) -> Iterator[Write]:
    """Create the missing CRDs and upgrade the selected ones. The bundle is read only if there is something to write."""
    stored = {name: view.get(CustomResourceDefinition, "", name) for name in names}
    due = {name for name, each in stored.items() if each is None or needs_upgrade(each)}
    for shipped in load_definitions(packed) if due else ():
        if shipped.metadata.name in due:
            yield definition_write(stored[shipped.metadata.name], shipped, version)


def definition_write(old: CustomResourceDefinition | None, shipped: CustomResourceDefinition, version: str) -> Write:
    """Return the write that creates or upgrades one CRD."""
    new = shipped if old is None else change(old, spec=shipped.spec)
    annotations = {**new.metadata.annotations, **shipped.metadata.annotations, INSTALLED: version}
    new = default_definition(with_metadata(new, annotations=annotations))
    return Create(with_metadata(new, managed_fields=(_MANAGED,))) if old is None else Update(new)


def class_writes(view: View, definition_name: str, metadata: ObjectMeta, content: dict[str, Any]) -> Iterator[Write]:
    """Create a cluster-scoped custom object if it is missing and its definition is established."""
    definition = view.get(CustomResourceDefinition, "", definition_name)
    if definition is None or definition.metadata.deletion_timestamp or not has_condition(definition, "Established"):
        return
    group, kind = definition.spec.group, definition.spec.names.kind
    if view.stored(f"{kind}.{group}", "", metadata.name) is None:
        api_version = f"{group}/{storage_version(definition)}"
        yield Create(CustomObject(api_version=api_version, kind=kind, metadata=metadata, content=content))


def aggregated_role(prefix: str, to: str, group: str, plurals: tuple[str, ...], verbs: tuple[str, ...]) -> ClusterRole:
    """Return the role that adds permissions to the default role ``to``."""
    label = AGGREGATE_TO_VIEWER if to == "viewer" else f"{AGGREGATE_TO}{to}"
    meta = ObjectMeta(name=f"orchestr8:{prefix}-{to}", labels={label: "true"})
    return ClusterRole(metadata=meta, rules=(PolicyRule(api_groups=(group,), resources=plurals, verbs=verbs),))
