"""Track when each node was last seen, and by which master.

This is kept only in memory, so an idle cluster writes nothing. A worker sends heartbeats to the one master that it is
connected to. Once per period, each pair of masters exchanges the ages of their nodes' last heartbeats (ages rather than
timestamps, because host clocks differ). Every master, including a newly elected leader, therefore knows the last
heartbeat of every node. The masters also name the nodes that have fallen silent, so that a restarted master can
distinguish a lost node from one that is still booting after a blackout.

A master that could not receive heartbeats (because it just started, was suspended or was partitioned) must not conclude
that the nodes are down. ``restart_leases`` treats every node as last seen no earlier than now.

A worker announces a planned restart, such as for an upgrade. Its missing heartbeats are then ignored until it returns
or the grace period expires. Masters share this with each other as a negative age.

In a large cluster, a worker may announce that it will skip some heartbeats. It counts as seen until the last of those,
so every timeout starts later and keeps its length.

Pure: the time is passed in, in monotonic seconds.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping

from orchestr8 import limits
from orchestr8.raft.core.quorum import is_majority

# A report older than this no longer shows where nodes are connected.
REPORT_SECONDS = limits.NODE_LEASE_SECONDS
_FORGET_SECONDS = 600.0
_RECONNECT_INTERVALS = 6  # one until a node notices that its master is gone, and the rest for all handshakes


def heartbeat_interval(nodes: int) -> float:
    """Return the seconds between the heartbeats of a node in a cluster of this size."""
    return min(max(limits.HEARTBEAT_SECONDS, nodes // limits.HEARTBEATS_PER_SECOND), limits.HEARTBEAT_SECONDS_MAX)


class Heartbeats:
    """Heartbeats received by this master, merged with the reports of the other masters.

    ``me`` is this master's name. ``members`` holds the names of all masters, including this one; ``set_members``
    updates it.
    """

    def __init__(self, me: str, members: Iterable[str], now: float, count_nodes: Callable[[], int] = lambda: 0) -> None:
        self._me = me
        self._count_nodes = count_nodes
        self.interval_seconds = heartbeat_interval(count_nodes())
        self.set_members(members)
        self._last_seen: dict[str, float] = {}
        self._connected: set[str] = set()
        self._expected_until: dict[str, float] = {}  # end of the grace period of each node that announced a restart
        self._seen_by: dict[str, dict[str, float]] = {}
        self._restarts_by: dict[str, set[str]] = {}  # the announced restarts in each master's last report
        self._silent_by: dict[str, frozenset[str]] = {}  # the silent nodes in each master's last report
        self._reported_at: dict[str, float] = {}
        self._listening_since = now
        self._last_tick = now
        self._had_majority = True

    def set_members(self, members: Iterable[str], voters: Iterable[str] | None = None) -> None:
        """Set the masters. ``voters`` are those that count towards a majority; the default is all of them."""
        all_members = frozenset(members)
        self._others = all_members - {self._me}
        self._voters = frozenset(voters) if voters is not None else all_members

    # -- queries --------------------------------------------------------------------------------------

    def last_seen(self, node: str) -> float:
        """Return the monotonic time of the last heartbeat, or the time this master started listening if later.

        In a large cluster the result can lie in the future, because nodes skip heartbeats and take long to reconnect.
        """
        seen_at = self._last_seen.get(node, -math.inf)
        if seen_at > self._listening_since:
            return seen_at
        return self._listening_since + _RECONNECT_INTERVALS * (self.interval_seconds - limits.HEARTBEAT_SECONDS)

    def expected_until(self, node: str) -> float:
        """Return when the grace period of the node's announced restart ends, or minus infinity if there is none."""
        return self._expected_until.get(node, -math.inf)

    def has_heard(self, node: str) -> bool:
        """Return whether any master has seen the node since that master started."""
        return node in self._last_seen or any(node in nodes for nodes in self._silent_by.values())

    def silent_nodes(self, now: float) -> list[str]:
        """Return the nodes whose heartbeats have stopped.

        Nodes that only another master has reported as silent are left out, or the masters would never forget them.
        """
        return sorted(node for node, at in self._last_seen.items() if now - at > limits.PING_AFTER_SECONDS)

    def master_of(self, node: str, now: float) -> str | None:
        """Return the other master that most recently reported the node as connected, or None.

        Every master repeats an announced restart, even without a connection to the node, so such reports rank last.
        """
        candidates = [
            (node not in self._restarts_by[master], nodes[node], master)
            for master, nodes in self._seen_by.items()
            if node in nodes and now - self._reported_at[master] <= REPORT_SECONDS
        ]
        return max(candidates)[2] if candidates else None

    def is_linked(self, master: str, now: float) -> bool:
        """Return whether this master has exchanged reports with ``master`` in the last two periods."""
        return now - self._reported_at.get(master, -math.inf) <= 2 * limits.HEARTBEAT_SECONDS

    def may_reach_majority(self, now: float) -> bool:
        """Return whether this master has recently reached a majority of masters, or has only just started.

        Heartbeats sent to a master without a majority are useless.
        """
        return self.reaches_majority(now) or now - self._listening_since <= limits.NODE_LEASE_SECONDS / 2

    def reaches_majority(self, now: float) -> bool:
        """Return whether a majority of masters, counting this one, was reached recently."""
        fresh = {self._me} | {
            name for name, at in self._reported_at.items() if now - at <= limits.NODE_LEASE_SECONDS / 2
        }
        return is_majority(len(fresh & self._voters), len(self._voters))

    def report(self, now: float) -> dict[str, float]:
        """Return the age in seconds of each connected node's last heartbeat; negative for an announced restart."""
        ages = {node: max(0.0, now - self._last_seen.get(node, now)) for node in self._connected}
        ages |= {node: now - until for node, until in self._expected_until.items() if until > now}
        return {node: round(age, 3) for node, age in sorted(ages.items())}

    def skipping(self, now: float) -> dict[str, float]:
        """Return for how many more seconds each connected node skips heartbeats, in case this master fails."""
        return {node: round(ahead, 3) for node in self._connected if (ahead := self._last_seen[node] - now) > 0}

    # -- updates --------------------------------------------------------------------------------------

    def connected(self, node: str, now: float) -> None:
        self._connected.add(node)
        self._last_seen[node] = now
        self._expected_until.pop(node, None)

    def disconnected(self, node: str) -> None:
        self._connected.discard(node)

    def record_heartbeat(self, node: str, now: float, next_seconds: float = limits.HEARTBEAT_SECONDS) -> None:
        skipped_seconds = min(next_seconds, limits.HEARTBEAT_SECONDS_MAX) - limits.HEARTBEAT_SECONDS
        self._last_seen[node] = now + max(0.0, skipped_seconds)

    def expect_restart(self, node: str, now: float) -> None:
        """Start the grace period of a node that has announced a worker restart."""
        self._expected_until[node] = now + limits.NODE_RESTART_SECONDS

    def merge_report(
        self,
        master: str,
        ages: Mapping[str, float],
        now: float,
        silent: Iterable[str] = (),
        skipping: Mapping[str, float] | None = None,
    ) -> None:
        """Merge another master's report, received as a request or as the response to ours."""
        if master not in self._others:
            return
        last_seen = {node: now - max(0.0, age) for node, age in ages.items()}
        self._seen_by[master] = last_seen
        self._restarts_by[master] = {node for node, age in ages.items() if age < 0}
        self._silent_by[master] = frozenset(silent)
        self._reported_at[master] = now
        for node, at in last_seen.items():
            self._last_seen[node] = max(at + (skipping or {}).get(node, 0), self._last_seen.get(node, at))
            if ages[node] >= 0:
                self._expected_until.pop(node, None)
            elif node not in self._connected:
                self._expected_until[node] = now + min(-ages[node], limits.NODE_RESTART_SECONDS)

    def tick(self, now: float) -> None:
        """Detect whether this master was suspended or partitioned, and forget long-absent nodes. Call once per
        period.
        """
        self.interval_seconds = heartbeat_interval(self._count_nodes())
        has_majority = self.may_reach_majority(now)
        if has_majority and not self._had_majority:
            self.restart_leases(now)
        self.notice_stall(now)
        self._last_tick, self._had_majority = now, has_majority
        for node in [
            node for node, at in self._last_seen.items() if now - at > _FORGET_SECONDS and node not in self._connected
        ]:
            del self._last_seen[node]
            self._expected_until.pop(node, None)

    def notice_stall(self, now: float) -> None:
        """Restart the leases if the periodic ``tick`` is overdue, because this master could not receive heartbeats."""
        if now - self._last_tick > limits.NODE_LEASE_SECONDS / 2:
            self.restart_leases(now)

    def restart_leases(self, now: float) -> None:
        """Restart every node's lease, so that earlier missed heartbeats are ignored."""
        self._listening_since = now


class StallAwareHeartbeats:
    """The heartbeats as controllers read them. After a stall, a controller may run before the next ``tick``."""

    def __init__(self, heartbeats: Heartbeats, current_time: Callable[[], float]) -> None:
        self._heartbeats = heartbeats
        self._current_time = current_time

    def last_seen(self, node: str) -> float:
        self._heartbeats.notice_stall(self._current_time())
        return self._heartbeats.last_seen(node)

    def expected_until(self, node: str) -> float:
        return self._heartbeats.expected_until(node)
