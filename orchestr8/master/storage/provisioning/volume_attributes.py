"""Remove the finalizer of a deleted VolumeAttributesClass once no claim or volume references it. Pure.

Source: Kubernetes, "Volume Attributes Classes".
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.meta import Object, without_finalizer
from orchestr8.api.storage.attachment import ATTRIBUTES_PROTECTION, VolumeAttributesClass
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.controllers import Moment
from orchestr8.master.state.batches import key_of
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, Update
from orchestr8.store.view import Change, View

WATCHED_KINDS = ("VolumeAttributesClass", "PersistentVolume", "PersistentVolumeClaim")


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile one VolumeAttributesClass."""
    attributes = view.get(VolumeAttributesClass, "", key.name)
    if attributes is None or attributes.metadata.deletion_timestamp is None:
        return NOTHING
    users = (*view.list(PersistentVolume), *view.list(PersistentVolumeClaim))
    if any(key.name in _referenced_classes(each) for each in users):
        return NOTHING
    return Plan((Update(without_finalizer(attributes, ATTRIBUTES_PROTECTION)),))


def affected(changed: Change, view: View) -> Iterator[Key]:
    if changed.key.kind == "VolumeAttributesClass":
        yield changed.key
    elif changed.before is not None:
        yield from (Key("VolumeAttributesClass", "", name) for name in _referenced_classes(changed.before.obj) if name)


def all_keys(view: View) -> Iterator[Key]:
    return (key_of(each) for each in view.list(VolumeAttributesClass) if each.metadata.deletion_timestamp is not None)


def _referenced_classes(obj: Object) -> tuple[str | None, ...]:
    """Return the object's class and, for a claim, the source and target classes of a pending modification."""
    if isinstance(obj, PersistentVolumeClaim):
        change = obj.status.modify_volume_status
        target = change.target_volume_attributes_class_name if change is not None else None
        return (obj.spec.volume_attributes_class_name, obj.status.current_volume_attributes_class_name, target)
    return (obj.spec.volume_attributes_class_name,) if isinstance(obj, PersistentVolume) else ()
