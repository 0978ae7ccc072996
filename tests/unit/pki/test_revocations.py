"""Tests that a revocation applies to certificates issued before it and not after it, to the second."""

from __future__ import annotations

import datetime as dt

import pytest

from orchestr8.pki import ca, certificates, revocations, signers
from orchestr8.pki.authorities import Authorities
from orchestr8.pki.trust import Trust

NOW = dt.datetime(2030, 1, 1, 12, 0, 0, 900_000, tzinfo=dt.UTC)
AUTHORITY = ca.create(NOW)


@pytest.mark.parametrize("requested_seconds", [None, 600, 3_599, 3_601])
@pytest.mark.parametrize("clock_behind_seconds", [0, 90])
def test_only_certificates_issued_before_the_revocation_are_rejected(
    requested_seconds: int | None, clock_behind_seconds: int
) -> None:
    """``requested_seconds`` is None for a kubeconfig's certificate, and set for one from a signing request."""
    trust, key = Trust(Authorities(AUTHORITY), {"jo": int(NOW.timestamp())}), ca.new_key()

    def is_revoked(name: str, at: dt.datetime) -> bool:
        subject = certificates.person(name)
        if requested_seconds is None:
            pem = certificates.issue(AUTHORITY, key.public_key(), subject, at)
        else:
            request = certificates.signing_request(key, subject)
            pem = signers.issue(AUTHORITY, request, (), requested_seconds, at)
        return trust.is_revoked(certificates.as_peer(pem))

    assert is_revoked("jo", NOW) and not is_revoked("ann", NOW)
    assert not is_revoked("jo", trust.issue_time("jo", NOW - dt.timedelta(seconds=clock_behind_seconds)))


def test_latest_revocation_is_kept_until_its_certificates_expire() -> None:
    at = int(NOW.timestamp())
    assert revocations.merged({"jo": at, "ann": 1}, {"jo": at - 5, "sam": at}, NOW) == {"jo": at, "sam": at}
