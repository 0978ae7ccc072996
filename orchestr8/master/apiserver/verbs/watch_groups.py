"""Write each change to all watches of the same objects from one task.

To wake a task for every watch and change costs several times as much as the write to its socket. So watches that want
the same events and are up to date form a group. The task of one member, the one that holds the group's lock, reads the
changes, encodes them once and hands them to every member's connection. When it leaves, the next member takes the lock.

A group never waits for a client. A member whose connection does not take its lines at once is released with the
revision that it has reached. Its own task waits for the client, catches up in a group of one, and joins again.
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import NoReturn, Protocol

import trio

from orchestr8 import limits
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.deps import ApiStore
from orchestr8.master.apiserver.messages import EagerSend, Send
from orchestr8.store.command import Key
from orchestr8.store.view import Change

_STEP_MEMBERS = 256  # so many are written to before other tasks may run,
_STEP_BYTES = limits.MIB  # or fewer if they get more than this together


class WatchEncoder(Protocol):
    """Encode the events of one watch.

    Encoders with equal ``group_key`` make the same lines; None means that no other does. ``topic`` is the key whose
    changes may concern the watch.
    """

    @property
    def group_key(self) -> Hashable | None: ...
    @property
    def topic(self) -> Key | None: ...
    async def changed(self, batch: list[Change]) -> bytes: ...
    def bookmark(self, revision: int, annotations: dict[str, str]) -> bytes: ...


@dataclass(slots=True, eq=False)
class _Member:
    """Hold a watch during one stay in a group.

    It has all changes up to ``revision``, once its own task has sent what is ``unsent``.
    """

    revision: int
    send: Send
    wants_bookmarks: bool
    unsent: bytes | None = None
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)


@dataclass(slots=True, eq=False)
class _Group:
    """Hold watches of the same events. Changes up to ``revision`` have been read for them."""

    revision: int
    bookmark_at: float
    members: dict[_Member, None] = field(default_factory=dict)
    lock: trio.Lock = field(default_factory=trio.Lock)

    def release(self, member: _Member) -> None:
        del self.members[member]
        member.scope.cancel()

    async def deliver(self, lines: bytes, first: int, last: int, *, is_bookmark: bool) -> None:
        """Hand the lines for the revisions ``first`` to ``last`` to all members, even if this task is cancelled."""
        self.revision = last
        step = max(1, min(_STEP_MEMBERS, _STEP_BYTES // len(lines)))
        for count, member in enumerate(list(self.members), start=1):
            if count % step == 0:
                await trio.lowlevel.cancel_shielded_checkpoint()
            if member not in self.members or (is_bookmark and not member.wants_bookmarks):
                continue
            if member.revision < first:
                member.revision = last
                member.unsent = member.send.offer(lines) if isinstance(member.send, EagerSend) else lines
                if member.unsent is not None:
                    self.release(member)
            elif member.revision < last:  # it has some of these changes already
                self.release(member)


class WatchGroups:
    """Keep the groups of one master."""

    def __init__(self, store: ApiStore) -> None:
        self._store = store
        self._shared: dict[Hashable, _Group] = {}

    async def follow(self, revision: int, encoder: WatchEncoder, send: Send, *, bookmarks: bool) -> NoReturn:
        """Send the changes after ``revision`` until cancelled. Raises Expired, and what the encoder raises."""
        key = encoder.group_key
        while True:
            member, group = _Member(revision, send, bookmarks), self._group_for(key, revision)
            group.members[member] = None
            try:
                with member.scope:
                    async with group.lock:
                        await self._write_for_all(group, member, encoder)
            finally:
                group.members.pop(member, None)
                if not group.members and self._shared.get(key) is group:
                    del self._shared[key]
            if member.unsent is not None:
                await send(member.unsent)
            revision = member.revision

    def _group_for(self, key: Hashable | None, revision: int) -> _Group:
        """Return the shared group unless it has gone past ``revision``.

        Only a watch that is up to date begins a shared group: the others would have to wait until it has caught up.
        """
        shared = self._shared.get(key)
        if shared is not None and shared.revision <= revision:
            return shared
        group = _Group(revision, trio.current_time() + limits.WATCH_BOOKMARK_SECONDS)
        if key is not None and shared is None and revision == self._store.revision:
            self._shared[key] = group
        return group

    async def _write_for_all(self, group: _Group, writer: _Member, encoder: WatchEncoder) -> None:
        """Write until ``writer`` is released.

        An error dissolves a shared group, because it may be about changes that some members do not need.
        """
        try:
            await self._write_changes(group, writer, encoder)
        except Orchestr8Error:
            if self._shared.get(encoder.group_key) is not group:
                raise
            del self._shared[encoder.group_key]
            for member in list(group.members):
                member.revision = max(member.revision, group.revision)
                group.release(member)

    async def _write_changes(self, group: _Group, writer: _Member, encoder: WatchEncoder) -> None:
        is_catching_up = encoder.group_key is not None and self._shared.get(encoder.group_key) is not group
        async with self._store.watch(group.revision, encoder.topic) as changes:
            while writer in group.members:
                batch: list[Change] = []
                try:
                    with trio.move_on_at(group.bookmark_at):
                        batch = await anext(changes)
                finally:
                    # What was skipped concerns no member, and the history may no longer have it for the next writer.
                    group.revision = batch[0].revision - 1 if batch else changes.revision
                lines = await encoder.changed(batch) if batch else encoder.bookmark(group.revision, {})
                if lines:
                    group.bookmark_at = trio.current_time() + limits.WATCH_BOOKMARK_SECONDS
                    await group.deliver(lines, group.revision + 1, changes.revision, is_bookmark=not batch)
                group.revision = changes.revision
                if is_catching_up:
                    writer.revision = group.revision
                    return
