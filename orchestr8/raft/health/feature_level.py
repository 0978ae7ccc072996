"""Raises the feature level, which limits the state to the kinds of objects that every master supports.

A master rejects a write of a kind that it does not know, while a newer master applies it, so their states would diverge
permanently. Each kind therefore belongs to a level (api/kinds.py), the state records the current level, and no kind
above that level enters the log.

A leader first raises a new or old state to the base level, so only this release's new kinds ever have to wait. Once all
masters support those, it raises the level again. A new cluster does so immediately. An existing cluster waits for
limits.LEVEL_SETTLE_SECONDS, during which the upgrade can still be rolled back, or until a user writes a kind that needs
the new level. From then on, a master that is downgraded is rejected with an explanation (orchestr8/raft/transport.py).
The design follows etcd's cluster version.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable

import structlog
import trio

from orchestr8 import limits
from orchestr8.api import kinds
from orchestr8.errors import NotLeader, OutcomeUnknown
from orchestr8.raft.driver import Driver
from orchestr8.raft.transport import LEVEL, PeerTransport
from orchestr8.store.command import RaiseLevel

_RESPONSE_TIMEOUT_SECONDS = 3.0
_CHECK_SECONDS = 5.0
_FOUNDING_CHECK_SECONDS = 1.0  # a new cluster is used as soon as its last master has joined

_log = structlog.get_logger("orchestr8.raft")


class FeatureLevel:
    """Polls the masters for the level that they support, and raises the level once all support the newest."""

    def __init__(
        self, me: str, driver: Driver, transport: PeerTransport, commit: Callable[[RaiseLevel], Awaitable[object]]
    ) -> None:
        self._me = me
        self._driver = driver
        self._transport = transport
        self._commit = commit
        self._is_needed = False
        self._requested = trio.Event()
        self._unready: set[str] = set()
        self._all_ready_since: float | None = None

    @property
    def blocked_by(self) -> str:
        """Return a message that names the masters that blocked the new level at this leader's last check."""
        if self._unready:
            return (
                f"an older version is running on {', '.join(sorted(self._unready))}, or they are unreachable: "
                "upgrade and start them first"
            )
        return "the masters' versions are not confirmed yet: try again in a few seconds"

    @property
    def _is_founding(self) -> bool:
        return self._driver.replica.state.claim <= 1

    async def raise_to_base(self) -> None:
        """Raise the level to the one that every admitted master supports. Raises NotLeader or OutcomeUnknown."""
        if self._driver.replica.state.level < kinds.BASE_LEVEL:
            await self._commit(RaiseLevel(f"level-{kinds.BASE_LEVEL}", kinds.BASE_LEVEL))

    def request_raise(self) -> None:
        """Raise the level as soon as possible, because a user needs one of its kinds."""
        self._is_needed = True
        self._requested.set()

    async def run(self) -> None:
        while True:
            replica = self._driver.replica
            while replica.leads_with_full_state and kinds.BASE_LEVEL <= replica.state.level < kinds.LEVEL:
                self._requested = trio.Event()  # reset before the check, so that a request during it is not lost
                await self._raise_if_supported()
                with trio.move_on_after(_FOUNDING_CHECK_SECONDS if self._is_founding else _CHECK_SECONDS):
                    await self._requested.wait()
            self._all_ready_since, self._is_needed = None, False
            await self._driver.changed.wait()

    async def _raise_if_supported(self) -> None:
        ready = {self._me}

        def answered(peer: str, level: int) -> None:
            if level >= kinds.LEVEL:
                ready.add(peer)

        await self._transport.call_all(LEVEL, None, _RESPONSE_TIMEOUT_SECONDS, answered)
        replica, now = self._driver.replica, trio.current_time()
        self._unready = set(replica.members.members) - ready
        if self._unready:
            self._all_ready_since = None
        elif self._all_ready_since is None:
            self._all_ready_since = now
        since = self._all_ready_since
        has_waited = since is not None and now - since >= limits.LEVEL_SETTLE_SECONDS
        settled = self._is_founding or self._is_needed or has_waited
        if replica.leads_with_full_state and settled and not self._unready:
            with contextlib.suppress(NotLeader, OutcomeUnknown):  # the next leader checks again
                await self._commit(RaiseLevel(f"level-{kinds.LEVEL}", kinds.LEVEL))
                _log.info("all masters support the kinds of this version; raised the feature level", level=kinds.LEVEL)
