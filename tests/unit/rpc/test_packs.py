"""Tests of reading damaged packs of assignments."""

from __future__ import annotations

import zlib

import pytest

from orchestr8.errors import BadRequest
from orchestr8.rpc.packs import pack, unpack

DAMAGED = {
    "no checksum": pack({"revision": 1})[:-4],
    "not UTF-8": zlib.compress(b"\x81\xa4gone\x91\x93\xa1\xff\xa0\xa0"),
    "nested": zlib.compress(b"\x81\xa1x" + b"\x91" * 100_000),
}


@pytest.mark.parametrize("name", DAMAGED)
def test_a_damaged_pack_is_rejected(name):
    with pytest.raises(BadRequest, match="cannot read a pack"):
        unpack(DAMAGED[name])
