"""Record since when a user has owned an alert channel. The earliest possible time misses no revocation."""

from __future__ import annotations

from typing import Any

import msgspec

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.master.migrations.migration import Migration
from orchestr8.master.state.record_keys import CHANNEL_OWNER_PREFIX
from orchestr8.store.view import View

_FIELD = "owner.json"


def _convert(record: ConfigMap, _view: View) -> ConfigMap:
    if record.metadata.namespace != "kube-system" or not record.metadata.name.startswith(CHANNEL_OWNER_PREFIX):
        return record
    try:
        fields = msgspec.json.decode(record.data.get(_FIELD, ""), type=dict[str, Any])
    except msgspec.MsgspecError:  # a damaged record has no owner
        return record
    if not isinstance(owner := fields.get("owner"), dict) or "since" in owner:
        return record
    owner["since"] = record.metadata.creation_timestamp
    return msgspec.structs.replace(record, data={_FIELD: msgspec.json.encode(fields).decode()})


MIGRATION = Migration(kinds=("ConfigMap",), marker=CHANNEL_OWNER_PREFIX, convert=_convert)
