"""Hide the errors of a source that decrypts from users who may not read its keys. Pure.

Helm, Kustomize, validation and webhooks quote values in their errors, often reformatted, encoded or shortened, so no
search can find them all. Every error about a commit's content is therefore stored encrypted with the source's age keys.
Problems, alerts and readers of the record itself see only that the sync failed.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

import msgspec

from orchestr8.api.core.configuration import Secret
from orchestr8.master.sources.record import Source, SourceStatus
from orchestr8.pki import sealed_text
from orchestr8.store.view import View

_ABOUT_CONTENT = re.compile(r"commit [0-9a-f]{7}")  # how every error that can quote the repository begins


def age_keys(data: Mapping[str, bytes]) -> bytes:
    """Return the keys in the data of a decryption Secret, as one key file."""
    return b"\n".join(text for name, text in sorted(data.items()) if name.endswith(".agekey") and text)


def with_sealed_error(view: View, source: Source, status: SourceStatus) -> SourceStatus:
    """Return the result of a sync in the form in which it may be stored."""
    name, commit = source.spec.decryption_secret, _ABOUT_CONTENT.match(status.error)
    if not name or commit is None:
        return msgspec.structs.replace(status, sealed_error=b"")
    keys = _current_keys(view, source)
    return msgspec.structs.replace(
        status,
        error=f"{commit[0]}: the sync failed; the details are hidden because they may contain decrypted values",
        remedy=f"orchestr8 source list -n {source.namespace}  # as a user who may read Secret {name}",
        sealed_error=sealed_text.seal(keys, msgspec.json.encode((status.error, status.remedy))) if keys else b"",
    )


def with_unsealed_error(view: View, source: Source) -> Source:
    """Return the source for a user who may read its decryption Secret."""
    message = sealed_text.unseal(_current_keys(view, source), source.status.sealed_error)
    if message is None:  # the keys have changed, and the next sync seals its error with the new ones
        return source
    error, remedy = msgspec.json.decode(message, type=tuple[str, str])
    return msgspec.structs.replace(source, status=msgspec.structs.replace(source.status, error=error, remedy=remedy))


def _current_keys(view: View, source: Source) -> bytes:
    secret = view.get(Secret, source.namespace, source.spec.decryption_secret)
    return age_keys(secret.data) if secret is not None else b""
