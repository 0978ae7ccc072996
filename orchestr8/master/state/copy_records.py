"""Read the record that a namespace is a copy, which master/clones/record.py writes. Pure."""

from __future__ import annotations

import datetime as dt
from typing import TypeVar

import msgspec

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.core.namespace import Namespace
from orchestr8.master.state.record_keys import CLONE_PREFIX
from orchestr8.store.view import View

RECORDS_NAMESPACE, RECORD_FIELD = "kube-system", "clone.json"


class PreviewOf(msgspec.Struct, frozen=True):
    application: str
    branch: str


class CopyOrigin(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The part of the record on which access to the copy depends."""

    name: str
    uid: str
    source: str
    created_at: dt.datetime
    preview: PreviewOf | None = None
    rehearsal: str = ""  # the release in ``source`` that is tried here


R = TypeVar("R", bound=CopyOrigin)


def read_copy_record(view: View, name: str, cls: type[R]) -> R | None:
    """Return None unless the record is about the namespace that has this name now."""
    stored = view.get(ConfigMap, RECORDS_NAMESPACE, CLONE_PREFIX + name)
    if stored is None or (namespace := view.get(Namespace, "", name)) is None:
        return None
    try:
        copy = msgspec.json.decode(stored.data.get(RECORD_FIELD, ""), type=cls)
    except msgspec.MsgspecError:
        return None
    return copy if (copy.name, copy.uid) == (name, namespace.metadata.uid) else None


def find_original(view: View, name: str) -> str:
    """Return the namespace of which this one is a preview or a rehearsal, or ""."""
    copy = read_copy_record(view, name, CopyOrigin)
    if copy is None or not (copy.preview or copy.rehearsal):
        return ""
    source = view.get(Namespace, "", copy.source)  # a later namespace of that name may belong to other users
    return copy.source if source and source.metadata.created_seconds <= copy.created_at.timestamp() else ""
