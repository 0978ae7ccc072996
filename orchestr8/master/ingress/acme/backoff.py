"""Backoff for failed ACME orders. Pure.

The delay grows exponentially, because CAs rate-limit failures. Most orders fail because a name does not resolve to the
cluster yet, so the backoff resets when a name gets a new address, which suggests that DNS was fixed.
"""

from __future__ import annotations

import msgspec

from orchestr8.util.retries import Backoff

_BACKOFF = Backoff(60.0, 6 * 3600.0)
_RESTARTS_MAX = 5  # some names change their addresses constantly


class Failures(msgspec.Struct, frozen=True):
    """The consecutive failures of one order. Times are monotonic seconds.

    ``not_before`` comes from the CA's Retry-After. ``addresses`` are the (host, address) pairs seen so far.
    """

    count: int = 0
    retry_at: float = 0.0
    not_before: float = 0.0
    addresses: frozenset[tuple[str, str]] = frozenset()
    restarts: int = 0


def after_failure(before: Failures, now: float, retry_after_seconds: float) -> Failures:
    seconds = max(retry_after_seconds, _BACKOFF.after(before.count + 1))
    return msgspec.structs.replace(
        before, count=before.count + 1, retry_at=now + seconds, not_before=now + retry_after_seconds
    )


def after_lookup(before: Failures, addresses: frozenset[tuple[str, str]]) -> Failures:
    """Reset the backoff if the order's hosts resolve to a new address."""
    if addresses <= before.addresses or before.restarts >= _RESTARTS_MAX:
        return before
    return Failures(
        retry_at=before.not_before,
        not_before=before.not_before,
        addresses=before.addresses | addresses,
        restarts=before.restarts + 1,
    )
