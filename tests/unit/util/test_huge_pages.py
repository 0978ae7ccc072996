"""Tests of which memory is moved into huge pages."""

import ctypes
import mmap
from pathlib import Path

import pytest

from orchestr8.util import huge_pages

_MIB = 1024 * 1024


def _mapping(mib, resident_mib, rest="rw-p 00000000 00:00 0 "):
    return f"10000000-{0x10000000 + mib * _MIB:x} {rest}\nSize: {mib * 1024} kB\nRss:  {resident_mib * 1024} kB\n"


@pytest.mark.parametrize(
    ("smaps", "sizes_mib"),
    [
        (_mapping(10, 9), [10]),
        (_mapping(10, 10, "rw-p 00000000 00:00 0      [heap]"), [10]),
        (_mapping(10, 8) + _mapping(20, 20), [20]),
        (_mapping(1, 1), []),
        (_mapping(10, 10, "rw-p 00000000 fe:00 7      /usr/bin/python3"), []),
        (_mapping(10, 10, "rw-p 00000000 00:00 0      [stack]"), []),
    ],
)
def test_only_large_resident_anonymous_ranges_are_chosen(smaps, sizes_mib):
    assert [len(each) // _MIB for each in huge_pages.find_dense_ranges(smaps.encode())] == sizes_mib


def test_real_mapping_is_chosen_once_it_is_resident():
    with mmap.mmap(-1, 8 * _MIB, flags=mmap.MAP_PRIVATE) as memory:
        memory.madvise(mmap.MADV_DONTFORK)  # keeps the kernel from merging it with its neighbours
        address = ctypes.addressof(ctypes.c_char.from_buffer(memory))

        def is_chosen():
            return any(address in each for each in huge_pages.find_dense_ranges(Path("/proc/self/smaps").read_bytes()))

        assert not is_chosen()
        memory.write(b"x" * len(memory))
        assert is_chosen()


@pytest.mark.parametrize(("policy", "searches"), [("always [madvise] never", 1), ("madvise [never]", 0), (None, 0)])
def test_the_hosts_policy_is_respected(policy, searches, tmp_path, monkeypatch):
    searched = []
    if policy is not None:
        (tmp_path / "enabled").write_text(policy)
    monkeypatch.setattr(huge_pages, "_POLICY", tmp_path / "enabled")
    monkeypatch.setattr(huge_pages, "find_dense_ranges", lambda smaps: searched.append(smaps) or [])
    huge_pages.collapse_resident_memory()
    assert len(searched) == searches
