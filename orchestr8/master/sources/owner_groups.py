"""Keep the groups of a source's owner equal to those in the owner's newest ID token.

A provider tells the cluster about a user's groups only in tokens, and a user can present those to any master. Every
master therefore compares the logins that it has seen with the sources. The newest token wins, so the masters agree.
"""

from __future__ import annotations

import msgspec
import trio

from orchestr8.api.cluster.authentication_validation import RESERVED_PREFIX
from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.access.oidc.newest_logins import NewestLogins, SeenGroups
from orchestr8.master.apiserver.authentication import AUTHENTICATED
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.sources import record
from orchestr8.master.sources.changes import wait_sources_changed
from orchestr8.master.sources.record import Owner
from orchestr8.store.command import Key

_RETRY_SECONDS = 2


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


async def follow_owner_groups(deps: ApiDeps, logins: NewestLogins) -> None:
    """Update the owners of all sources until cancelled."""

    async def watch_sources() -> None:
        while True:
            revision = deps.store.revision
            logins.changed.set()
            await wait_sources_changed(deps.store, revision)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch_sources)
        while True:
            await logins.changed.wait()
            stored = [await _store_owner(deps, logins, each.key) for each in record.all_sources(deps.store.view())]
            if not all(stored):
                await trio.sleep(_RETRY_SECONDS)
                logins.changed.set()


async def _store_owner(deps: ApiDeps, logins: NewestLogins, key: Key) -> bool:
    """Return whether the source's owner is up to date."""
    view = deps.store.view()
    if (source := record.read(view, key)) is None:
        return True
    try:
        owner = source.owner
        for seen in logins.find(owner.user):
            owner = updated_owner(owner, seen)
        if owner != source.owner:
            await deps.store.propose(record.write(view, msgspec.structs.replace(source, owner=owner), deps.names.uid()))
    except Orchestr8Error:  # a concurrent write, or no quorum
        return False
    except Exception as error:  # noqa: BLE001 - one source must not stop the master
        get_logger().error("updating the owner of a source failed", source=source.full_name, exc_info=error)
        return False
    return True
