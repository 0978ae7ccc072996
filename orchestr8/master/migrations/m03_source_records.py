"""Make each git source's namespace the owner of its record.

The first records named the namespace only by its name. They are deleted if that namespace is gone, or has been created
again since, because the source would otherwise write into another user's namespace.
"""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import OwnerReference, with_metadata
from orchestr8.master.migrations.migration import Migration
from orchestr8.master.state.record_keys import SOURCE_PREFIX
from orchestr8.store.view import View

_NAMESPACE_DELETED = "the source's namespace was deleted"
_CLOCK_SKEW = dt.timedelta(minutes=1)


class _Owner(msgspec.Struct):
    since: dt.datetime


class _Status(msgspec.Struct, frozen=True):
    error: str = ""


class _Source(msgspec.Struct):
    namespace: str
    owner: _Owner
    status: _Status = _Status()


def _convert(record: ConfigMap, view: View) -> ConfigMap | None:
    meta = record.metadata
    if meta.namespace != "kube-system" or not meta.name.startswith(SOURCE_PREFIX) or meta.owner_references:
        return record
    try:
        source = msgspec.json.decode(next(iter(record.data.values()), ""), type=_Source)
    except msgspec.MsgspecError:  # a damaged record is no source
        return record
    namespace = view.get(Namespace, "", source.namespace)
    if namespace is None or source.status.error == _NAMESPACE_DELETED:
        return None
    if (created := namespace.metadata.creation_timestamp) and created > source.owner.since + _CLOCK_SKEW:
        return None
    owner = OwnerReference(api_version="v1", kind="Namespace", name=source.namespace, uid=namespace.metadata.uid)
    return with_metadata(record, owner_references=(owner,))


MIGRATION = Migration(kinds=("ConfigMap",), marker=SOURCE_PREFIX, convert=_convert)
