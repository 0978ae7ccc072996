"""The user in whose name an application's automatic updates run, who is stored encrypted in its status. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from msgspec.structs import replace

from orchestr8.api.application import STORED_KIND, Application
from orchestr8.api.custom.object import CustomObject
from orchestr8.master.access.owners import Owner
from orchestr8.master.state.batches import put, unchanged
from orchestr8.master.state.concealment import conceal, reveal
from orchestr8.store.command import Key, Txn
from orchestr8.store.view import View


def updating_applications(view: View) -> Iterator[Application]:
    found = (Application.of(each.obj) for each in view.stored_list(STORED_KIND) if isinstance(each.obj, CustomObject))
    return (each for each in found if each.updates.every_seconds)


def find_updater(view: View, app: Application) -> Owner | None:
    """A status that was copied from another Application names nobody."""
    uid, owner = reveal(view, app.status.updater, tuple[str, Owner]) if app.status.updater else ("", None)
    return owner if uid == app.obj.metadata.uid else None


def concealed_updater(view: View, app: Application, owner: Owner, nonce: str) -> str:
    return conceal(view, (app.obj.metadata.uid, owner), nonce)


def change_updater(view: View, key: Key, change: Callable[[Owner], Owner], uid: str) -> Txn | None:
    if (stored := view.stored(*key)) is None or not isinstance(stored.obj, CustomObject):
        return None
    if (old := find_updater(view, app := Application.of(stored.obj))) is None or (new := change(old)) == old:
        return None
    changed = app.with_status(replace(app.status, updater=concealed_updater(view, app, new, uid)))
    return Txn(uid, (unchanged(app.obj),), (put(changed.obj),))
