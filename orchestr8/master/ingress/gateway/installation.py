"""Install the standard channel's CRDs, the roles for their kinds and our GatewayClass, if they are missing.

A CRD that a user installed or modified is left unchanged, whatever its version. A CRD that an earlier orchestr8 release
installed is upgraded. Disabling Gateway API deletes none of these, because deleting a CRD deletes its objects.
"""

from __future__ import annotations

import lzma
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec

from orchestr8.api.access.rbac import AGGREGATE_TO, ClusterRole, PolicyRule
from orchestr8.api.custom.definition import CustomResourceDefinition, storage_version
from orchestr8.api.custom.definition_validation import default_definition
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.fields import change
from orchestr8.api.machinery.conditions import has_condition
from orchestr8.api.meta import ManagedFieldsEntry, ObjectMeta, with_metadata
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.cluster.default_roles import READ, WRITE
from orchestr8.master.ingress.gateway import CLASS, CONTROLLER, GROUP, objects
from orchestr8.master.ingress.gateway.conditions import Fault
from orchestr8.master.state import cluster_settings
from orchestr8.master.state.object_state import new_kinds_at
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, Update, Write
from orchestr8.store.view import Change, View

VERSION = "v1.6.1"
PACKED = Path(__file__).with_name("standard_channel") / "definitions.json.xz"
WATCHED_KINDS = ("ClusterSettings", "CustomResourceDefinition", "ClusterRole", objects.classes.stored_as)

_ALL = Key("CustomResourceDefinition", "", "")
_BUNDLE = f"{GROUP}/bundle-version"
_CHANNEL = f"{GROUP}/channel"
_INSTALLED = "orchestr8.io/installed-bundle"  # annotation: the bundle version that orchestr8 installed
# Own only the annotation. With no managedFields entry, server-side apply of another install manifest would conflict on
# every field.
_MANAGED = ManagedFieldsEntry(
    manager="orchestr8",
    operation="Update",
    api_version="apiextensions.k8s.io/v1",
    fields_type="FieldsV1",
    fields_v1=msgspec.Raw(msgspec.json.encode({"f:metadata": {"f:annotations": {f"f:{_INSTALLED}": {}}}})),
)
_EDITED = (
    *("backendtlspolicies", "grpcroutes", "httproutes", "listenersets"),
    *("referencegrants", "tcproutes", "tlsroutes", "udproutes"),
)
_PLURALS = ("gatewayclasses", "gateways", *_EDITED)
NAMES = tuple(f"{plural}.{GROUP}" for plural in _PLURALS)


def _role(to: str, plurals: tuple[str, ...], verbs: tuple[str, ...]) -> ClusterRole:
    meta = ObjectMeta(name=f"orchestr8:gateway-api-{to}", labels={f"{AGGREGATE_TO}{to}": "true"})
    return ClusterRole(metadata=meta, rules=(PolicyRule(api_groups=(GROUP,), resources=plurals, verbs=verbs),))


# A Gateway uses an address or the nodes' ports, so only namespace administrators can write Gateways.
_ROLES = (_role("view", _PLURALS, READ), _role("edit", _EDITED, WRITE), _role("admin", ("gateways",), WRITE))


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile the whole installation at once; ``key`` is constant."""
    if not cluster_settings.cluster_settings(view).spec.gateway.enabled:
        return NOTHING
    if (wake_at := new_kinds_at(view, now.wall)) is not None:
        return Plan(wake_at=wake_at)
    roles = [Create(role) for role in _ROLES if view.get(ClusterRole, "", role.metadata.name) is None]
    return Plan((*_definition_writes(view), *roles, *_class_writes(view)))


def affected(change: Change, view: View) -> Iterator[Key]:
    if change.key.kind == "ClusterSettings" or change.key.name in NAMES or change.after is None:
        yield _ALL


def all_keys(view: View) -> Iterable[Key]:
    return (_ALL,)


def definitions() -> list[CustomResourceDefinition]:
    """Return the bundled CRDs. They are large, so they are not cached."""
    return msgspec.json.decode(lzma.decompress(PACKED.read_bytes()), type=list[CustomResourceDefinition])


def version_fault(view: View) -> Fault | None:
    """Return a fault if an installed CRD has an unsupported bundle version, or None."""
    installed = filter(None, (view.get(CustomResourceDefinition, "", name) for name in NAMES))
    versions = {each.metadata.annotations.get(_BUNDLE, "none") for each in installed}
    unknown = sorted(each for each in versions if not (1, 0) <= _parse_version(each)[:2] <= _parse_version(VERSION)[:2])
    text = f"the installed CRDs have version {', '.join(unknown)}; only features of v1.0 to {VERSION} are supported"
    return Fault("UnsupportedVersion", text) if unknown else None


def _definition_writes(view: View) -> Iterator[Write]:
    stored = {name: view.get(CustomResourceDefinition, "", name) for name in NAMES}
    due = {name for name, each in stored.items() if each is None or _is_ours_and_older(each)}
    for shipped in definitions() if due else ():
        if shipped.metadata.name not in due:
            continue
        old = stored[shipped.metadata.name]
        new = shipped if old is None else change(old, spec=shipped.spec)
        annotations = {**new.metadata.annotations, **shipped.metadata.annotations, _INSTALLED: VERSION}
        new = default_definition(with_metadata(new, annotations=annotations))
        yield Create(with_metadata(new, managed_fields=(_MANAGED,))) if old is None else Update(new)


def _is_ours_and_older(definition: CustomResourceDefinition) -> bool:
    annotations = definition.metadata.annotations
    version = annotations.get(_BUNDLE, "")
    is_ours = annotations.get(_INSTALLED) == version and annotations.get(_CHANNEL) == "standard"
    return is_ours and _parse_version(version) < _parse_version(VERSION)


def _class_writes(view: View) -> Iterator[Write]:
    definition = view.get(CustomResourceDefinition, "", NAMES[0])
    if definition is None or definition.metadata.deletion_timestamp or not has_condition(definition, "Established"):
        return
    if view.stored(objects.classes.stored_as, "", CLASS) is None:
        version = storage_version(definition)
        content = {"spec": {"controllerName": CONTROLLER}}
        meta = ObjectMeta(name=CLASS)
        yield Create(
            CustomObject(api_version=f"{GROUP}/{version}", kind="GatewayClass", metadata=meta, content=content)
        )


def _parse_version(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"[0-9]{1,9}", version)))
