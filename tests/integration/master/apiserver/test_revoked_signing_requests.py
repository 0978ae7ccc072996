"""Tests that revocation finds the issue time of a signed request's certificate on a real TLS connection."""

from __future__ import annotations

import datetime as dt
from pathlib import Path

from orchestr8.pki import ca, certificates, signers
from tests.support.apiserver.kubectl import kubectl_for
from tests.support.apiserver.local_api import Api


async def test_certificate_is_rejected_only_if_it_was_signed_before_the_revocation(api: Api, tmp_path: Path) -> None:
    now, key = dt.datetime.now(dt.UTC), ca.new_key()
    request = certificates.signing_request(key, certificates.person("jo"))
    api.deps.trust.revoked = {"jo": int(now.timestamp())}
    (tmp_path / "key").write_bytes(ca.key_to_pem(key))
    async with kubectl_for(api, tmp_path) as kubectl:
        for seconds_later, code in ((0, 1), (1, 0)):
            issued_at = now + dt.timedelta(seconds=seconds_later)
            (tmp_path / "certificate").write_bytes(signers.issue(kubectl.authority, request, (), 3_600, issued_at))
            files = (f"--client-certificate={tmp_path}/certificate", f"--client-key={tmp_path}/key")
            done = await kubectl("get", "--raw=/version", *files, code=code)
            assert ("was revoked" in done.stderr) == bool(code)
