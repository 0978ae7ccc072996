"""Tests of unpacking a build context and pruning the caches."""

from __future__ import annotations

import os
import tarfile
import time
from pathlib import Path

import pytest

from orchestr8 import limits
from orchestr8.errors import BadRequest
from orchestr8.worker.agent.node.builds.contexts import BuildContexts, unpack_context
from orchestr8.worker.agent.node.builds.files import BuildFiles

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


def test_oversized_header_is_not_read_into_memory(tmp_path: Path) -> None:
    with tarfile.open(tmp_path / "archive", "w:gz") as tar:
        member = tarfile.TarInfo("file")
        member.pax_headers = {"comment": "x" * 100_000}
        tar.addfile(member)
    with pytest.raises(BadRequest, match="header is too large"):
        unpack_context(tmp_path / "archive", tmp_path / "context")


async def test_uploads_are_bounded_for_each_namespace_and_expire(tmp_path: Path) -> None:
    contexts = BuildContexts(tmp_path)
    *digests, extra = (f"sha256:{number:064x}" for number in range(limits.BUILD_UPLOADS + 1))
    with pytest.raises(BadRequest, match="at most"):
        await contexts.of("shop").append(extra, 0, b"x", limits.BUILD_UPLOAD_BYTES + 1)
    for digest in digests:
        await contexts.of("shop").append(digest, 0, b"x", 2)
    with pytest.raises(BadRequest, match="at most"):
        await contexts.of("shop").append(extra, 0, b"x", 2)
    assert (await contexts.of("other").append(digests[0], 0, b"y", 2)).here_bytes == 1
    os.utime(f"{contexts.of('shop').path(digests[0])}.part", (0, 0))
    contexts.remove_abandoned([])
    await contexts.of("shop").append(extra, 0, b"x", 2)


def test_leftover_secrets_are_removed_without_following_links(tmp_path: Path) -> None:
    files = BuildFiles(tmp_path)
    containers = files.open_cache(str(tmp_path), "shop") / "store/overlay-containers"
    for container in (containers / "real", tmp_path / "outside"):
        (container / "userdata/secrets").mkdir(parents=True)
    (containers / "link").symlink_to(tmp_path / "outside")
    files.remove_workspace("shop")
    assert not (containers / "real/userdata/secrets").exists() and (tmp_path / "outside/userdata/secrets").exists()


def test_stale_and_least_recently_used_caches_are_removed(tmp_path: Path) -> None:
    files = BuildFiles(tmp_path)
    for name, days in {"new": 0, "older": 1, "stale": 15}.items():
        cache = files.open_cache(str(tmp_path), name)
        (cache / "layer").write_bytes(os.urandom(100_000))
        os.utime(cache, (0, time.time() - days * 86_400))
    for keep_bytes, kept in ((10**9, {"new", "older"}), (150_000, {"new"})):
        assert files.prune(keep_bytes, ()) >= 100_000
        assert {each.name for each in cache.parent.iterdir()} == kept
    files.remove_caches()
    assert not cache.parent.exists()


def test_cleanup_leaves_the_files_of_a_running_build_alone(tmp_path: Path) -> None:
    def list_files(namespace: str) -> set[Path]:
        return {each for each in tmp_path.rglob("*") if namespace in str(each.relative_to(tmp_path))}

    files, archive = BuildFiles(tmp_path), tmp_path / "archive"
    tarfile.open(archive, "w:gz").close()
    for namespace in ("shop", "shop-next"):
        cache = files.open_cache(str(tmp_path), f"{namespace}_uid")
        (cache / "store/overlay-containers/step/userdata/secrets").mkdir(parents=True)
        files.prepare(namespace, str(tmp_path), archive, ())
    running = list_files("shop-next")
    assert files.list_workspaces() == {"shop", "shop-next"}
    files.remove_workspace("shop")
    files.prune(0, {"shop-next"})
    assert list_files("shop") == running and files.list_workspaces() == {"shop-next"}
    files.remove_caches()
    assert not list(tmp_path.glob("orchestr8-*"))
