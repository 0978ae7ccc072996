"""Let a git source own the keys of a Secret's ``data``. It used to own those of ``stringData``, which is never stored.

Without this, a key that is removed from the repository would stay in the Secret.
"""

from __future__ import annotations

import msgspec

from orchestr8.api.apply.field_sets import Fields, union
from orchestr8.api.core.configuration import Secret
from orchestr8.api.encoding import canonical
from orchestr8.api.meta import ManagedFieldsEntry, with_metadata
from orchestr8.master.migrations.migration import Migration
from orchestr8.store.view import View

_STRING_DATA = "f:stringData"


def _convert(secret: Secret, _view: View) -> Secret:
    return with_metadata(secret, managed_fields=tuple(map(_convert_entry, secret.metadata.managed_fields)))


def _convert_entry(entry: ManagedFieldsEntry) -> ManagedFieldsEntry:
    fields: Fields = msgspec.json.decode(entry.fields_v1 or b"{}")
    if (entry.manager or "").startswith("orchestr8-source/") and (keys := fields.pop(_STRING_DATA, None)):
        return msgspec.structs.replace(entry, fields_v1=msgspec.Raw(canonical.encode(union(fields, {"f:data": keys}))))
    return entry


MIGRATION = Migration(kinds=("Secret",), marker=_STRING_DATA, convert=_convert)
