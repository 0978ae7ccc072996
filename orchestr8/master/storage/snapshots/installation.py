"""Install the VolumeSnapshot CRDs, the roles for them and our VolumeSnapshotClass, if they are missing.

An existing CRD or class is never changed, whoever installed it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

from orchestr8.api.access.rbac import ClusterRole
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.storage.volume import DISK_CLASS, DISK_PROVISIONER
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.cluster.bundled_definitions import aggregated_role, class_writes, definition_writes
from orchestr8.master.controllers.cluster.default_roles import READ, WRITE
from orchestr8.master.storage.snapshots.objects import CLASS_KIND, DEFAULT_CLASS, GROUP
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Plan
from orchestr8.store.view import Change, View

VERSION = "v8.6.0"
PACKED = Path(__file__).with_name("definitions") / "definitions.json.xz"
WATCHED_KINDS = ("CustomResourceDefinition", "ClusterRole", CLASS_KIND)
NAMES = tuple(f"{plural}.{GROUP}" for plural in ("volumesnapshotclasses", "volumesnapshotcontents", "volumesnapshots"))

_ALL = Key("CustomResourceDefinition", "", "")
# A VolumeSnapshotContent can name any namespace's data, so only cluster administrators may write contents.
_ROLES = (
    aggregated_role("volume-snapshots", "view", GROUP, ("volumesnapshots",), READ),
    aggregated_role("volume-snapshots", "edit", GROUP, ("volumesnapshots",), WRITE),
    aggregated_role("volume-snapshots", "viewer", GROUP, ("volumesnapshotclasses", "volumesnapshotcontents"), READ),
)


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile the whole installation at once; ``key`` is constant."""
    roles = [Create(role) for role in _ROLES if view.get(ClusterRole, "", role.metadata.name) is None]
    metadata = ObjectMeta(name=DISK_CLASS, annotations={DEFAULT_CLASS: "true"})
    default_class = class_writes(view, NAMES[0], metadata, {"driver": DISK_PROVISIONER, "deletionPolicy": "Delete"})
    return Plan((*definition_writes(view, PACKED, NAMES, VERSION), *roles, *default_class))


def affected(change: Change, view: View) -> Iterator[Key]:
    if change.key.name in NAMES or change.after is None:
        yield _ALL


def all_keys(view: View) -> Iterable[Key]:
    return (_ALL,)
