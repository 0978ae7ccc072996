"""The leader's record that a namespace is a copy. Pure.

The leader deletes copies, so this cannot be an annotation, which an import could duplicate and which a user without the
right to delete the namespace could write. It is a ConfigMap in kube-system that the namespace owns by its UID.
"""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta, OwnerReference
from orchestr8.master.state.batches import TransactionStep, put
from orchestr8.master.state.copy_records import RECORD_FIELD, RECORDS_NAMESPACE, CopyOrigin, read_copy_record
from orchestr8.master.state.record_keys import CLONE_PREFIX
from orchestr8.store.command import ABSENT, Compare, Key
from orchestr8.store.view import View


class NamespaceCopy(CopyOrigin, frozen=True, kw_only=True):
    """``operation`` is in the namespace ``source``. It sets ``is_complete`` when it succeeds."""

    operation: str
    host: str = ""
    hosts: dict[str, str] = {}  # by production's host name
    urls: dict[str, str] = {}  # by application (applications/clone_urls.py)
    from_backup: bool = False
    at: dt.datetime | None = None
    is_complete: bool = False
    expires_at: dt.datetime | None = None


def all_copies(view: View) -> tuple[NamespaceCopy, ...]:
    """Return the copies whose namespaces exist and are not being deleted."""
    return view.derived(frozenset({"ConfigMap", "Namespace"}), _read_all)


def find_copy(view: View, name: str) -> NamespaceCopy | None:
    namespace = view.get(Namespace, "", name)
    is_live = namespace is not None and namespace.metadata.deletion_timestamp is None
    return read_copy_record(view, name, NamespaceCopy) if is_live else None


def find_production(view: View, namespace: str) -> str:
    """Return the namespace of which this one is a preview, or ""."""
    copy = find_copy(view, namespace)
    return copy.source if copy is not None and copy.preview is not None else ""


def write_step(view: View, copy: NamespaceCopy, uid: str) -> TransactionStep:
    """Return the step that stores the record. ``uid`` is for a new ConfigMap."""
    key = Key("ConfigMap", RECORDS_NAMESPACE, CLONE_PREFIX + copy.name)
    stored = view.stored(*key)
    new = ObjectMeta(name=key.name, namespace=key.namespace, uid=uid, creation_timestamp=copy.created_at)
    owner = OwnerReference(api_version="v1", kind="Namespace", name=copy.name, uid=copy.uid)
    metadata = msgspec.structs.replace(stored.obj.metadata if stored else new, owner_references=(owner,))
    record = ConfigMap(metadata=metadata, data={RECORD_FIELD: msgspec.json.encode(copy).decode()})
    return TransactionStep((Compare(key, stored.revision if stored else ABSENT),), (put(record),))


def _read_all(view: View) -> tuple[NamespaceCopy, ...]:
    records = view.stored_list("ConfigMap", RECORDS_NAMESPACE)
    names = (each.name for each in records if each.name.startswith(CLONE_PREFIX))
    return tuple(filter(None, (find_copy(view, each.removeprefix(CLONE_PREFIX)) for each in names)))
