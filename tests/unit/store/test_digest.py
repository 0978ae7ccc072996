"""Tests that masters of all versions compute the same digest."""

from __future__ import annotations

import hashlib

import msgspec
import pytest

from orchestr8 import limits
from orchestr8.store.command import Result
from orchestr8.store.results import RecentResults
from orchestr8.store.snapshot import state_digest


@pytest.mark.parametrize("count", [0, 1, 15, 16, 65_535, 65_536])
def test_digest_hashes_remembered_requests_one_by_one(count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "REQUEST_IDS_KEPT", 65_536)
    results = RecentResults()
    requests = [(f"r{number}", Result(number)) for number in range(count)]
    expected = hashlib.blake2b(msgspec.msgpack.encode((7, 2, "m1", "ff")), digest_size=16)
    for request in requests:
        expected.update(msgspec.msgpack.encode(request))
        results.add(*request)
    assert state_digest(7, 2, "m1", 255, [results.encoded]) == expected.hexdigest()
