"""Limit the share of the leader's CPU that the expensive reconciles of one namespace can use. Pure.

Each namespace has a token bucket that all controllers share. Only expensive reconciles draw from it, and only their
keys wait for it, so a namespace's ordinary objects are never delayed. Each cluster-scoped key has its own bucket.
The scheduler has a separate set of buckets for its rounds.
"""

from __future__ import annotations

from orchestr8.store.command import Key

SHARE = 0.25  # of one CPU
EXPENSIVE_SECONDS = 0.02  # of CPU time for one reconcile
BURST_SECONDS = 1.0  # of CPU time that causes no delay, such as for one large rollout or a garbage collection
DELAY_SECONDS_MAX = 60.0


class CpuShares:
    """The buckets of all namespaces. Time is an argument, in monotonic seconds."""

    def __init__(self) -> None:
        self._full_at: dict[str | Key, float] = {}  # a missing bucket is full

    def charge(self, key: Key, cpu_seconds: float, now: float) -> float:
        """Record the CPU time of a reconcile, and return the seconds that the key must wait before its next one."""
        if cpu_seconds < EXPENSIVE_SECONDS:
            return 0.0
        self._full_at = {each: at for each, at in self._full_at.items() if at > now}
        account, credit_seconds = key.namespace or key, BURST_SECONDS / SHARE
        full_at = self._full_at.get(account, now) + cpu_seconds / SHARE
        self._full_at[account] = full_at = min(full_at, now + credit_seconds + DELAY_SECONDS_MAX)
        return max(0.0, full_at - credit_seconds - now)
