"""Tests of unpacking a build context and pruning the caches."""

from __future__ import annotations

import os
import tarfile
import time
from pathlib import Path

import pytest

from orchestr8.errors import BadRequest
from orchestr8.worker.agent.node.builds.files import BuildFiles, unpack_context

FILE, LINK = tarfile.REGTYPE, tarfile.SYMTYPE


@pytest.mark.parametrize(
    "members",
    [
        [("../outside", FILE, "")],
        [("{root}/outside", FILE, "")],
        [("..", tarfile.DIRTYPE, ""), ("../outside", FILE, "")],
        [("link", LINK, ".."), ("link/outside", FILE, "")],
        [("link", LINK, "../outside"), ("link", FILE, "")],
        [("hard", tarfile.LNKTYPE, "../archive")],
        [("device", tarfile.CHRTYPE, "")],
    ],
)
def test_unpacking_stays_inside_the_context(tmp_path: Path, members: list[tuple[str, bytes, str]]) -> None:
    with tarfile.open(tmp_path / "archive", "w:gz") as tar:
        for name, kind, target in members:
            member = tarfile.TarInfo(name.format(root=tmp_path))
            member.type, member.linkname = kind, target
            tar.addfile(member)
    with pytest.raises(BadRequest, match="cannot unpack"):
        unpack_context(tmp_path / "archive", tmp_path / "context")
    assert {each.name for each in tmp_path.iterdir()} == {"archive", "context"}


def test_stale_and_least_recently_used_caches_are_removed(tmp_path: Path) -> None:
    files = BuildFiles(tmp_path / "state")
    files.workspace.mkdir(parents=True)
    for name, days in {"new": 0, "older": 1, "stale": 15}.items():
        cache = files.open_cache(str(tmp_path), name)
        cache.mkdir()
        (cache / "layer").write_bytes(os.urandom(100_000))
        os.utime(cache, (0, time.time() - days * 86_400))
    for keep_bytes, kept in ((10**9, {"new", "older"}), (150_000, {"new"})):
        assert files.prune(keep_bytes) >= 100_000
        assert {each.name for each in cache.parent.iterdir()} == kept
    files.remove_caches()
    assert not cache.parent.exists()
