"""Tests that each release accepts our bearer tokens, and that we accept the release's, as an upgrade requires."""

from __future__ import annotations

import datetime as dt
import json
import subprocess
import sys
from pathlib import Path

import pytest

from orchestr8.pki import bearer_tokens, ca
from orchestr8.pki.bearer_tokens import BearerToken, ServiceAccountToken, TokenObject
from tests.cluster.faults import previous
from tests.support.pki.identities import NOW

AUTHORITY = ca.create(NOW)
IDENTITIES = [
    BearerToken("jö", ("orchestr8:viewers",)),
    bearer_tokens.service_account(
        ServiceAccountToken("prod", TokenObject("web", "uid-web"), pod=TokenObject("web-1", "uid-pod")), ("vault",), "1"
    ),
]
# The release verifies each token, and issues a new one for the identity that it found.
_REISSUE = """
import datetime as dt, importlib, json, os, sys
from orchestr8.pki import ca

module, certificate, key, now, texts = json.load(sys.stdin)
tokens, now = importlib.import_module(f"orchestr8.pki.{module}"), dt.datetime.fromisoformat(now)
assert tokens.__file__.startswith(os.getcwd())
authority = ca.load(certificate.encode(), key.encode())
trusted = authority.certificate if module == "bearer" else (authority.certificate,)
for text in texts:
    print(tokens.sign(authority, tokens.verify(trusted, text, now), now, dt.timedelta(hours=1)))
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("archive", "module"),
    [(previous.ARCHIVE, "bearer"), (previous.LATEST_ARCHIVE, "bearer_tokens")],
    ids=["baseline", "latest"],
)
def test_tokens_verify_in_both_directions(tmp_path: Path, archive: Path, module: str) -> None:
    previous.extract_source(tmp_path, archive)
    ours = [bearer_tokens.sign(AUTHORITY, each, NOW, dt.timedelta(hours=1)) for each in IDENTITIES]
    given = [module, AUTHORITY.certificate_pem.decode(), ca.key_to_pem(AUTHORITY.key).decode(), NOW.isoformat(), ours]
    command = [sys.executable, "-c", _REISSUE]
    theirs = subprocess.check_output(command, input=json.dumps(given), cwd=tmp_path, text=True).split()
    assert [bearer_tokens.verify((AUTHORITY.certificate,), text, NOW) for text in theirs] == IDENTITIES
    key_id = bearer_tokens.key_id(AUTHORITY.key.public_key())
    assert {bearer_tokens.named_key_id(text.encode()) for text in ours + theirs} == {key_id}
