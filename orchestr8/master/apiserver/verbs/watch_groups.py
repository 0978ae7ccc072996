"""Write each change to all equivalent watches from a single task.

Waking one task per watch for every change costs several times as much as the socket write. Watches that want the same
events and are up to date therefore form a group. The member that holds the group's lock reads the changes, encodes them
once and writes them to every member's connection. When that member leaves, the next one acquires the lock.

A group never waits for a client. If a member's connection cannot accept the data immediately, the member is released
with the revision that it has reached. Its own task then waits for the client, catches up in a private group, and
rejoins.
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

_STEP_MEMBERS = 256  # members to write to before yielding to other tasks
_STEP_BYTES = limits.MIB  # yield earlier if this many bytes have been written


class WatchEncoder(Protocol):
    """Encoder of one watch's events.

    Encoders with the same ``group_key`` produce the same lines; None means that the encoder cannot be shared. ``topic``
    is the key whose changes may affect the watch.
    """

    @property
    def group_key(self) -> Hashable | None: ...
    @property
    def topic(self) -> Key: ...
    async def changed(self, batch: list[Change]) -> bytes: ...
    def bookmark(self, revision: int, annotations: dict[str, str]) -> bytes: ...


@dataclass(slots=True, eq=False)
class _Member:
    """A watch's membership of one group.

    The client has all changes up to ``revision``, once the watch's own task has sent ``unsent``.
    """

    revision: int
    send: Send
    wants_bookmarks: bool
    unsent: bytes | None = None
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)


@dataclass(slots=True, eq=False)
class _Group:
    """Watches that receive the same events. Changes up to ``revision`` have been read for them."""

    revision: int
    bookmark_at: float
    members: dict[_Member, None] = field(default_factory=dict)
    lock: trio.Lock = field(default_factory=trio.Lock)

    def release(self, member: _Member) -> None:
        del self.members[member]
        member.scope.cancel()

    async def deliver(self, lines: bytes, first: int, last: int, *, is_bookmark: bool) -> None:
        """Send the lines for revisions ``first`` to ``last`` to all members, even if this task is cancelled."""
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
            elif member.revision < last:  # it already has some of these changes
                self.release(member)


class WatchGroups:
    """The watch groups of one master."""

    def __init__(self, store: ApiStore) -> None:
        self._store = store
        self._shared: dict[Hashable, _Group] = {}

    async def follow(self, revision: int, encoder: WatchEncoder, send: Send, *, bookmarks: bool) -> NoReturn:
        """Send the changes after ``revision`` until cancelled. Raises Expired or the encoder's errors."""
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
        """Return the shared group, or a new group if there is none or it is already past ``revision``.

        Only an up-to-date watch starts a shared group, because later members would have to wait for it to catch up.
        """
        shared = self._shared.get(key)
        if shared is not None and shared.revision <= revision:
            return shared
        group = _Group(revision, trio.current_time() + limits.WATCH_BOOKMARK_SECONDS)
        if key is not None and shared is None and revision == self._store.revision:
            self._shared[key] = group
        return group

    async def _write_for_all(self, group: _Group, writer: _Member, encoder: WatchEncoder) -> None:
        """Write to all members until ``writer`` is released.

        An error dissolves a shared group, because it may be caused by changes that some members do not need.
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
                    # Skipped changes affect no member, and may have left the history by the time the next writer
                    # starts.
                    group.revision = batch[0].revision - 1 if batch else changes.revision
                lines = await encoder.changed(batch) if batch else encoder.bookmark(group.revision, {})
                if lines:
                    group.bookmark_at = trio.current_time() + limits.WATCH_BOOKMARK_SECONDS
                    await group.deliver(lines, group.revision + 1, changes.revision, is_bookmark=not batch)
                group.revision = changes.revision
                if is_catching_up:
                    writer.revision = group.revision
                    return
