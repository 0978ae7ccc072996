"""Certificate revocation by name: all certificates of that name issued up to a certain time are revoked.

Masters sign kubeconfigs without keeping a record, so serial numbers are not known, but every certificate shows when it
was issued. A later certificate for the same name is always dated after the revocation, regardless of the issuing
master's clock.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from pathlib import Path

import msgspec

from orchestr8.errors import CorruptState
from orchestr8.pki import files
from orchestr8.pki.ca import BACKDATED
from orchestr8.rpc.service import PeerCertificate

Revocations = Mapping[str, int]  # by common name: certificates issued up to this Unix time are rejected
_RETENTION = dt.timedelta(days=2 * 365)  # longer than any certificate is accepted, even for a renewal


def is_revoked(revocations: Revocations, certificate: PeerCertificate) -> bool:
    # Without an issue time in its serial number, a certificate is backdated by an hour, or by its lifetime if shorter.
    name, not_before = certificate.common_name, certificate.not_before
    backdated = min(BACKDATED.total_seconds(), (certificate.not_after - not_before) / 2)
    issued_at = certificate.issued_at or not_before + backdated
    return name in revocations and issued_at <= revocations[name]


def issue_time(revocations: Revocations, name: str, now: dt.datetime) -> dt.datetime:
    """Return the issue time to use for a new certificate of ``name``, so that it does not count as revoked."""
    return max(now, dt.datetime.fromtimestamp(revocations.get(name, 0) + 1, dt.UTC))


def merged(one: Revocations, other: Revocations, now: dt.datetime) -> dict[str, int]:
    """Return the later revocation of each name, omitting those whose certificates have all expired."""
    latest = {name: max(one.get(name, 0), other.get(name, 0)) for name in sorted({*one, *other})}
    return {name: at for name, at in latest.items() if at > (now - _RETENTION).timestamp()}


def load(directory: Path) -> dict[str, int]:
    """Return the revocations stored on this master. Raises CorruptState. This call blocks."""
    path = directory / files.REVOCATIONS
    try:
        return msgspec.json.decode(path.read_bytes(), type=dict[str, int])
    except FileNotFoundError:
        return {}
    except ValueError as error:
        raise CorruptState(f"{path} cannot be read ({error}): delete it, and the master will re-create it") from error


def save(directory: Path, revocations: Revocations) -> None:
    files.write_private(directory / files.REVOCATIONS, msgspec.json.encode(revocations))
