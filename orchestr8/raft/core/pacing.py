"""Decide when a leader tells whom about its log. This module does no I/O.

A write waits for a majority, not for all. So while entries follow each other closely, each goes at once only to the
voters that made the last majority, and the other followers get what has gathered in one message, for one fsync. If one
of those acknowledges first, it is among the quickest from then on. An entry after a pause goes to everybody at once.

A new commit index alone waits a moment for an entry to travel with. Otherwise every write would cost each follower two
messages and two answers. A follower whose own client waits is told of a commit at once, and with it
the others, unless the leader is busy.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence

from orchestr8 import limits
from orchestr8.raft.core.pysyncobj_core import RaftCore

_CLOSELY_SECONDS = 0.8 * limits.FOLLOWER_LAG_SECONDS  # of entries that are further apart, hardly two would gather


class Pacing:
    """Send what a leader has appended or committed. By ``due_at`` all followers must have been told everything.

    ``waiting`` names a follower once for each of its calls whose client waits until it has applied what is committed.
    """

    def __init__(self, core: RaftCore) -> None:
        self.due_at = math.inf
        self.waiting: list[str] = []
        self._core = core
        self._ranked: list[str] = []  # the other voters, the quickest first
        self._needed = 0
        self._seen = (0, 0)  # the last index and the commit index at the call before
        self._told_commit: set[str] = set()  # who has been sent that commit index ahead of the others
        self._entry_at = self._all_told_at = -math.inf
        self._is_busy = False

    def set_voters(self, others: Sequence[str], needed: int) -> None:
        """Name the other voters, of whom ``needed`` must acknowledge an entry."""
        self._ranked, self._needed = list(others), needed

    def send(self, connected: Collection[str], now: float, *, to_all: bool) -> None:
        """Send one message to each follower whose turn it is. Call this at the end of each tick of a leader."""
        core = self._core
        (last_before, commit_before), (last, commit) = self._seen, (core.last_index(), core.commit_index)
        self._seen = last, commit
        if commit != commit_before:
            self._ranked.sort(key=core.match_index, reverse=True)  # equals keep their places
            self._told_commit.clear()
        if core.last_sent == self._seen:
            self.due_at = math.inf
            return
        receivers: set[str] = set()
        if last != last_before:
            self._is_busy, self._entry_at = now < self._entry_at + _CLOSELY_SECONDS, now
            to_all = to_all or not self._is_busy or now >= self._all_told_at + limits.FOLLOWER_LAG_SECONDS
            receivers.update([peer for peer in self._ranked if peer in connected][: self._needed])
        is_awaited = bool(self.waiting) and commit > core.last_sent[1]
        if to_all or now >= self.due_at or (is_awaited and not self._is_busy):
            core.send_append()
            self.due_at, self._all_told_at = math.inf, now
            return
        if is_awaited:
            receivers.update(peer for peer in self.waiting if peer in connected and peer not in self._told_commit)
        if receivers:
            core.send_append_to(receivers)
            self._told_commit |= receivers
        if self.due_at == math.inf:
            since = max(now, self._all_told_at + limits.FOLLOWER_LAG_SECONDS) if self._is_busy else now
            self.due_at = since + limits.COMMIT_NOTICE_DELAY_SECONDS
