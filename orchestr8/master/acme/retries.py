"""Decide when a failed order is tried again. Pure.

The waits grow, because authorities limit failures. Most orders fail because a name does not lead to the cluster yet, so
they begin anew when the names get an address that they did not have: somebody has mended DNS.
"""

from __future__ import annotations

import msgspec

_SECONDS_FIRST = 60.0
_SECONDS_MAX = 6 * 3600.0
_RESTARTS_MAX = 5  # the addresses of some names change all the time


class Failures(msgspec.Struct, frozen=True):
    """Describe the failures of one order in a row. Times are seconds of a monotonic clock.

    ``not_before`` is what the authority asked for, and ``addresses`` are the (host, address) seen so far.
    """

    count: int = 0
    again_at: float = 0.0
    not_before: float = 0.0
    addresses: frozenset[tuple[str, str]] = frozenset()
    restarts: int = 0


def after_failure(before: Failures, now: float, retry_after_seconds: float) -> Failures:
    seconds = max(retry_after_seconds, min(_SECONDS_MAX, _SECONDS_FIRST * 2 ** min(before.count, 20)))
    return msgspec.structs.replace(
        before, count=before.count + 1, again_at=now + seconds, not_before=now + retry_after_seconds
    )


def after_lookup(before: Failures, addresses: frozenset[tuple[str, str]]) -> Failures:
    """Return the failures given the addresses that the order's hosts have now."""
    if addresses <= before.addresses or before.restarts >= _RESTARTS_MAX:
        return before
    return Failures(
        again_at=before.not_before,
        not_before=before.not_before,
        addresses=before.addresses | addresses,
        restarts=before.restarts + 1,
    )
