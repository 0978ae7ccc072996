"""Holds back the response to a revocation until the backup target has it, so that a restore cannot undo it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from orchestr8.api.well_known import REVOCATION_NOT_COPIED
from orchestr8.backup.protocols import BackupStore
from orchestr8.errors import Expired
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.cluster_backups.state_changes import ACCESS_KINDS, SERVICE_ACCOUNT_PREFIX, is_revocation
from orchestr8.master.cluster_backups.target_copies import UploadAllowance
from orchestr8.master.volume_rules.backup_target import read_target

_BURST = 10
_CHANGES_MAX = 10_000


class RevocationGuard:
    """``copy_now`` uploads the state, and returns why it could not, or ""."""

    def __init__(self, store: BackupStore, copy_now: Callable[[], Awaitable[str]]) -> None:
        self._store = store
        self._copy_now = copy_now
        # Anyone who may edit a namespace can revoke in a loop, and operators do. Neither may delay the other.
        self._people, self._programs = UploadAllowance(_BURST), UploadAllowance(_BURST)

    def watch(self, identity: Identity, kind: str) -> Callable[[], Awaitable[str]] | None:
        """Call this before a write to ``kind``, or "" for a route. Afterwards, await the result for a warning or ""."""
        store = self._store
        if (kind and kind not in ACCESS_KINDS) or read_target(store.view()) is None:
            return None
        revision, masters = store.revision, set() if kind else set(store.status().members)
        is_program = identity.user.startswith(SERVICE_ACCOUNT_PREFIX)

        async def confirm() -> str:
            has_removed_master = bool(masters) and not masters <= set(store.status().members)
            if not has_removed_master and not self._has_revoked(revision, identity.user, kind):
                return ""
            allowance = self._programs if is_program else self._people
            if (is_program or not is_admin(identity, store.view())) and not allowance.take(trio.current_time()):
                return f"{REVOCATION_NOT_COPIED}: there are too many revocations, so it is copied within a minute"
            if not (problem := await self._copy_now()):
                return ""
            # Only administrators may see the target's address, which its errors contain.
            reason = problem if is_admin(identity, store.view()) else "the backup target has not confirmed the copy"
            return (
                f"{REVOCATION_NOT_COPIED}, so a restore would undo it: {reason}. The cluster keeps trying; check with "
                "`orchestr8 backup target show`"
            )

        return confirm

    def _has_revoked(self, revision: int, user: str, kind: str) -> bool:
        try:
            changes = self._store.view().changes_since(revision, _CHANGES_MAX)
        except Expired:
            return True
        # The routes write most of their records without an author.
        own = (each for each in changes if (each.key.kind == kind and each.author) or not kind)
        return any(user.startswith(each.author) and is_revocation(each) for each in own)
