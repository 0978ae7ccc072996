"""Keep the groups of each stored owner equal to those in the owner's newest ID token, which also renews the login.

A provider reports the groups of a user only in tokens, and a user can present those to any master. Every
master therefore compares the logins that it has seen with the owners. The newest token wins, so the masters agree.
"""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import Callable, Iterable, Mapping

import msgspec
import trio

from orchestr8.api.cluster.authentication_validation import RESERVED_PREFIX
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.errors import Orchestr8Error
from orchestr8.master.access.oidc.newest_logins import NewestLogins, SeenGroups
from orchestr8.master.access.owners import Owner
from orchestr8.master.access.updaters import change_updater, updating_applications
from orchestr8.master.apiserver.authentication import AUTHENTICATED
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.record_changes import RECORDS, wait_records_changed
from orchestr8.master.state.batches import key_of
from orchestr8.store.command import Key, Txn
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds

# Applies a function to the owner in a record. Returns a conditional transaction with the given ID, or None.
ChangeOwner = Callable[[View, Key, Callable[[Owner], Owner], str], Txn | None]
_RETRY_SECONDS = 2
_RECHECK_SECONDS = 3_600  # for Applications, which change too often to be watched
_RENEWAL_STEP = dt.timedelta(days=1)  # tokens are refreshed every few minutes, which must not cause writes


def updated_owner(owner: Owner, seen: SeenGroups) -> Owner:
    """Return the owner after a login of a user with the same name. An unchanged owner needs no write."""
    if owner.login is None:
        is_local = any(each.startswith(RESERVED_PREFIX) and each != AUTHENTICATED for each in owner.groups)
        if owner.is_login_known or is_local:
            return owner
    elif seen.login.issuer != owner.login.issuer or seen.login.issued_at < owner.login.issued_at:
        return owner
    groups = (*seen.groups, AUTHENTICATED)
    # Groups are added only if the token is certainly newer, and certainly the owner's.
    if owner.login == seen.login or not owner.is_login_known:
        groups = tuple(each for each in owner.groups if each in groups)
    if owner.login is not None and set(groups) == set(owner.groups):
        return owner
    return msgspec.structs.replace(owner, groups=groups, login=seen.login)


def renewed_owner(owner: Owner, logins: Iterable[SeenGroups], now: dt.datetime) -> Owner:
    """A record of an earlier release gets the whole lifetime, so that an upgrade stops nothing without notice."""
    if owner.login is None:
        return owner
    if owner.renewed_at is None:
        return msgspec.structs.replace(owner, renewed_at=to_seconds(now))
    issued = (each.login.issued_at for each in logins if each.login.issuer == owner.login.issuer)
    newest = int(min(max(issued, default=0), now.timestamp()))
    if newest < (owner.renewed_at + _RENEWAL_STEP).timestamp():
        return owner
    return msgspec.structs.replace(owner, renewed_at=dt.datetime.fromtimestamp(newest, dt.UTC))


async def follow_owner_groups(deps: ApiDeps, logins: NewestLogins, records: Mapping[str, ChangeOwner]) -> None:
    """Update all owners until cancelled. ``records`` is keyed by the prefix of the records' names."""

    async def watch_records() -> None:
        while True:
            revision = deps.store.revision
            logins.changed.set()
            with trio.move_on_after(_RECHECK_SECONDS):
                await wait_records_changed(deps.store, revision, *records)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch_records)
        while True:
            await logins.changed.wait()
            stored = [
                await _store_owner(deps, logins, each.key, change_owner)
                for prefix, change_owner in records.items()
                for each in deps.store.view().stored_list(RECORDS.kind, RECORDS.namespace)
                if each.name.startswith(prefix)
            ]
            for app in updating_applications(deps.store.view()):
                stored.append(await _store_owner(deps, logins, key_of(app.obj), change_updater))
            if not all(stored):
                await trio.sleep(_RETRY_SECONDS)
                logins.changed.set()


async def _store_owner(deps: ApiDeps, logins: NewestLogins, key: Key, change_owner: ChangeOwner) -> bool:
    """Return whether the record's owner is up to date."""

    def apply_logins(owner: Owner) -> Owner:
        for seen in logins.find(owner.user):
            owner = updated_owner(owner, seen)
        return renewed_owner(owner, logins.find(owner.user), deps.clock.now())

    # An expected error means a concurrent write, or no quorum.
    with ErrorBoundary("updating an owner's groups", None, record=key.name), contextlib.suppress(Orchestr8Error):
        if txn := change_owner(deps.store.view(), key, apply_logins, deps.names.uid()):
            await deps.store.propose(txn)
        return True
    return False
