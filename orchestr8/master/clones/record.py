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
from orchestr8.master.state.record_keys import CLONE_PREFIX
from orchestr8.store.command import ABSENT, Compare, Key
from orchestr8.store.view import View

_RECORDS, _FIELD = "kube-system", "clone.json"


class PreviewOf(msgspec.Struct, frozen=True):
    application: str
    branch: str


class NamespaceCopy(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """``operation`` is in the namespace ``source``. It sets ``is_complete`` when it succeeds."""

    name: str
    uid: str
    source: str
    operation: str
    created_at: dt.datetime
    host: str = ""
    hosts: dict[str, str] = {}  # by production's host name
    urls: dict[str, str] = {}  # by application (applications/clone_urls.py)
    from_backup: bool = False
    at: dt.datetime | None = None
    is_complete: bool = False
    expires_at: dt.datetime | None = None
    preview: PreviewOf | None = None
    rehearsal: str = ""  # the release in ``source`` that is tried here


def all_copies(view: View) -> tuple[NamespaceCopy, ...]:
    """Return the copies whose namespaces exist and are not being deleted."""
    return view.derived(frozenset({"ConfigMap", "Namespace"}), _read_all)


def find_copy(view: View, name: str) -> NamespaceCopy | None:
    stored, namespace = view.get(ConfigMap, _RECORDS, CLONE_PREFIX + name), view.get(Namespace, "", name)
    if stored is None or namespace is None or namespace.metadata.deletion_timestamp is not None:
        return None
    try:
        copy = msgspec.json.decode(stored.data.get(_FIELD, ""), type=NamespaceCopy)
    except msgspec.MsgspecError:
        return None
    return copy if (copy.name, copy.uid) == (name, namespace.metadata.uid) else None


def find_production(view: View, namespace: str) -> str:
    """Return the namespace of which this one is a preview, or ""."""
    copy = find_copy(view, namespace)
    return copy.source if copy is not None and copy.preview is not None else ""


def write_step(view: View, copy: NamespaceCopy, uid: str) -> TransactionStep:
    """Return the step that stores the record. ``uid`` is for a new ConfigMap."""
    key = Key("ConfigMap", _RECORDS, CLONE_PREFIX + copy.name)
    stored = view.stored(*key)
    new = ObjectMeta(name=key.name, namespace=key.namespace, uid=uid, creation_timestamp=copy.created_at)
    owner = OwnerReference(api_version="v1", kind="Namespace", name=copy.name, uid=copy.uid)
    metadata = msgspec.structs.replace(stored.obj.metadata if stored else new, owner_references=(owner,))
    record = ConfigMap(metadata=metadata, data={_FIELD: msgspec.json.encode(copy).decode()})
    return TransactionStep((Compare(key, stored.revision if stored else ABSENT),), (put(record),))


def _read_all(view: View) -> tuple[NamespaceCopy, ...]:
    names = (each.name for each in view.stored_list("ConfigMap", _RECORDS) if each.name.startswith(CLONE_PREFIX))
    return tuple(filter(None, (find_copy(view, each.removeprefix(CLONE_PREFIX)) for each in names)))
