"""Record who has edited or deleted an Application, under a seal like that of operation_requests.py. Pure."""

from __future__ import annotations

import hmac
from collections.abc import Iterable

import msgspec

from orchestr8.api.application import Application
from orchestr8.applications.edited_fields import WHOLE_SPEC, FieldPath
from orchestr8.applications.unshown_options import UnshownOptions
from orchestr8.backup.key_sync import shared_key
from orchestr8.master.access.owners import Owner
from orchestr8.master.state.concealment import reveal
from orchestr8.store.view import View


class ApplicationWriter(msgspec.Struct, frozen=True, omit_defaults=True):
    """``revision`` is that of the store, which reveals a later restore of the cluster's state.

    ``fields`` are those of the spec that the owner has set. Version 0.3.0 does not record them. ``unshown``
    is the encrypted rest of a form.
    """

    owner: Owner
    revision: int
    is_revert: bool = False
    fields: list[FieldPath] | None = None
    unshown: str = ""

    def unshown_options(self, view: View) -> UnshownOptions:
        return reveal(view, self.unshown, UnshownOptions) if self.unshown else UnshownOptions()

    def own_fields(self, app: Application) -> list[FieldPath] | None:
        """Return None if they cannot be told from those of an earlier edit."""
        return [WHOLE_SPEC] if self.fields is None and not app.status.held_for else self.fields


def with_writer(
    view: View,
    app: Application,
    owner: Owner,
    fields: Iterable[FieldPath] = (),
    *,
    is_deletion: bool = False,
    is_revert: bool = False,
    unshown: str = "",
) -> Application:
    text = msgspec.json.encode(ApplicationWriter(owner, view.revision, is_revert, sorted(fields), unshown)).decode()
    sealed = f"{_seal(view, app, text, is_deletion=is_deletion)} {text}"
    return app.with_status(msgspec.structs.replace(app.status, writer=sealed))


def sealed_writer(view: View, app: Application) -> ApplicationWriter | None:
    """Return None if the latest edit or the deletion has no valid seal, because it did not pass our admission."""
    seal, _, text = app.status.writer.partition(" ")
    expected = _seal(view, app, text, is_deletion=app.obj.metadata.deletion_timestamp is not None)
    is_valid = shared_key(view) is not None and hmac.compare_digest(seal.encode(), expected.encode())
    return msgspec.json.decode(text, type=ApplicationWriter) if is_valid else None


def resealed(view: View, app: Application) -> Application:
    """Seal the writer under a new recovery key. The caller must have checked the old seal."""
    text = app.status.writer.partition(" ")[2]
    seal = _seal(view, app, text, is_deletion=app.obj.metadata.deletion_timestamp is not None)
    return app.with_status(msgspec.structs.replace(app.status, writer=f"{seal} {text}"))


def _seal(view: View, app: Application, writer: str, *, is_deletion: bool) -> str:
    key, request = shared_key(view), None if is_deletion else (app.generation, app.spec)
    message = msgspec.json.encode(("application", app.obj.metadata.uid, request, writer), order="sorted")
    return hmac.new(key.secret if key is not None else b"", message, "sha256").hexdigest()
