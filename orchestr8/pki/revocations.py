"""Decide which certificates are revoked: all of one name that were issued up to a certain second.

Masters sign kubeconfigs without keeping a list, so serial numbers are not known; but every certificate says when it was
made. A later certificate for that name is dated after the revocation, whatever the clock of its master says.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from pathlib import Path

import msgspec

from orchestr8.errors import CorruptState
from orchestr8.pki import files
from orchestr8.pki.ca import BACKDATED

Revocations = Mapping[str, int]  # by common name: the last second, since the epoch, whose certificates are refused
_KEPT = dt.timedelta(days=2 * 365)  # longer than any certificate is accepted, also for a renewal


def is_revoked(revocations: Revocations, name: str, not_before: float, not_after: float) -> bool:
    """Tell whether a certificate with these dates, in seconds since the epoch, is revoked."""
    # A short-lived certificate is backdated by no more than its life (signers.py).
    issued_at = not_before + min(BACKDATED.total_seconds(), (not_after - not_before) / 2)
    return name in revocations and issued_at <= revocations[name]


def issue_time(revocations: Revocations, name: str, now: dt.datetime) -> dt.datetime:
    """Return the time with which a new certificate for ``name`` is made, so that it is not revoked."""
    return max(now, dt.datetime.fromtimestamp(revocations.get(name, 0) + 1, dt.UTC))


def merged(one: Revocations, other: Revocations, now: dt.datetime) -> dict[str, int]:
    """Return the later revocation of each name, without those whose certificates have all ended."""
    latest = {name: max(one.get(name, 0), other.get(name, 0)) for name in sorted({*one, *other})}
    return {name: at for name, at in latest.items() if at > (now - _KEPT).timestamp()}


def load(directory: Path) -> dict[str, int]:
    """Return the revocations that this master knows. Raise CorruptState. This blocks."""
    path = directory / files.REVOCATIONS
    try:
        return msgspec.json.decode(path.read_bytes(), type=dict[str, int])
    except FileNotFoundError:
        return {}
    except ValueError as error:
        raise CorruptState(f"{path} cannot be read ({error}): delete it, the master writes it again") from error


def save(directory: Path, revocations: Revocations) -> None:
    files.write_private(directory / files.REVOCATIONS, msgspec.json.encode(revocations))
