"""Decides when the leader sends AppendEntries to each follower. This module does no I/O.

A write needs only a majority. While entries arrive in quick succession, the leader therefore sends each entry
immediately only to the voters that formed the last majority. The other followers receive the accumulated entries in one
message, which costs them one fsync. If one of them acknowledges first, it joins the fast group. The first entry after
an idle period is sent to all followers immediately.

A new commit index is delayed briefly, so that it can be sent together with the next entry. Otherwise every write would
cost each follower two messages and two responses. A follower with a waiting client is sent the commit index
immediately, and so are the other followers unless the leader is busy.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence

from orchestr8 import limits
from orchestr8.raft.core.pysyncobj_core import RaftCore

# Entries that are further apart than this would rarely be batched, so delaying them gains nothing.
_BUSY_INTERVAL_SECONDS = 0.8 * limits.FOLLOWER_LAG_SECONDS


class Pacing:
    """Sends the leader's new entries and commit index. All followers must have been sent both by ``due_at``.

    ``waiting`` lists a follower once for each of its calls in which a client waits for the follower to apply the
    committed entries.
    """

    def __init__(self, core: RaftCore) -> None:
        self.due_at = math.inf
        self.waiting: list[str] = []
        self._core = core
        self._ranked: list[str] = []  # the other voters, fastest first
        self._needed = 0
        self._seen = (0, 0)  # last index and commit index at the previous call
        self._commit_sent_to: set[str] = set()  # followers that were sent that commit index early
        self._entry_at = self._broadcast_at = -math.inf
        self._is_busy = False

    def set_voters(self, others: Sequence[str], needed: int) -> None:
        """Set the other voters, of which ``needed`` must acknowledge an entry."""
        self._ranked, self._needed = list(others), needed

    def send(self, connected: Collection[str], now: float, *, to_all: bool) -> None:
        """Send one message to each follower that is due. The leader calls this at the end of each tick."""
        core = self._core
        (last_before, commit_before), (last, commit) = self._seen, (core.last_index(), core.commit_index)
        self._seen = last, commit
        if commit != commit_before:
            self._ranked.sort(key=core.match_index, reverse=True)  # stable, so ties keep their order
            self._commit_sent_to.clear()
        if core.last_sent == self._seen:
            self.due_at = math.inf
            return
        receivers: set[str] = set()
        if last != last_before:
            self._is_busy, self._entry_at = now < self._entry_at + _BUSY_INTERVAL_SECONDS, now
            to_all = to_all or not self._is_busy or now >= self._broadcast_at + limits.FOLLOWER_LAG_SECONDS
            receivers.update([peer for peer in self._ranked if peer in connected][: self._needed])
        is_awaited = bool(self.waiting) and commit > core.last_sent[1]
        if to_all or now >= self.due_at or (is_awaited and not self._is_busy):
            core.send_append()
            self.due_at, self._broadcast_at = math.inf, now
            return
        if is_awaited:
            receivers.update(peer for peer in self.waiting if peer in connected and peer not in self._commit_sent_to)
        if receivers:
            core.send_append_to(receivers)
            self._commit_sent_to |= receivers
        if self.due_at == math.inf:
            since = max(now, self._broadcast_at + limits.FOLLOWER_LAG_SECONDS) if self._is_busy else now
            self.due_at = since + limits.COMMIT_NOTICE_DELAY_SECONDS
