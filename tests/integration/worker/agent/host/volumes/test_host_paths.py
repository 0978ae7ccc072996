"""Tests of hostPath volumes on a real disk. Confined paths use real mounts, which need root."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestr8.worker.agent.host.volumes import host_paths
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes


@pytest.mark.parametrize(
    ("kind", "exists", "allowed"),
    [
        ("", False, True),
        ("Directory", False, False),
        ("Directory", True, True),
        ("DirectoryOrCreate", False, True),
        ("DirectoryOrCreate", True, True),
        ("File", True, False),
        ("FileOrCreate", False, True),
        ("FileOrCreate", True, False),
        ("Socket", True, False),
        ("CharDevice", True, False),
        ("BlockDevice", False, False),
    ],
)
def test_paths_are_checked_by_their_type(kind: str, exists: bool, allowed: bool, tmp_path: Path) -> None:
    path = tmp_path / "there"
    if exists:
        path.mkdir()
    if allowed:
        host_paths.ensure(str(path), kind)
        assert path.is_file() if kind == "FileOrCreate" else path.is_dir()
    else:
        with pytest.raises(VolumeFailed):
            host_paths.ensure(str(path), kind)


@pytest.fixture
def volumes(tmp_path: Path) -> Iterator[LinuxVolumes]:
    made = LinuxVolumes(tmp_path / "state", tmp_path / "run")
    made.prepare()
    yield made
    made._mounts.unmount("uid")


@pytest.fixture
def srv(tmp_path: Path) -> Path:
    (tmp_path / "outside").mkdir()
    (tmp_path / "srv").mkdir()
    return tmp_path / "srv"


@pytest.mark.parametrize(
    ("kind", "path"), [("", "a/b"), ("DirectoryOrCreate", "a/b"), ("FileOrCreate", "file"), ("Directory", ".")]
)
async def test_what_is_there_or_may_be_made_is_mounted(kind: str, path: str, volumes: LinuxVolumes, srv: Path) -> None:
    mounted = Path(await volumes.host_path("uid", "v", str(srv), str(srv / path), kind))
    assert (srv / path).exists() and mounted.samefile(srv / path)
    assert await volumes.host_path("uid", "v", str(srv), str(srv / path), kind) == str(mounted)


@pytest.mark.parametrize(
    ("kind", "path"), [("Directory", "none"), ("File", "a-folder"), ("Socket", "none"), ("FileOrCreate", "none/file")]
)
async def test_what_is_not_as_the_type_says_is_refused(kind: str, path: str, volumes: LinuxVolumes, srv: Path) -> None:
    (srv / "a-folder").mkdir()
    with pytest.raises(VolumeFailed, match="type check failed"):
        await volumes.host_path("uid", "v", str(srv), str(srv / path), kind)
    assert not (srv / "none").exists()


@pytest.mark.parametrize("kind", ["", "DirectoryOrCreate", "Directory", "FileOrCreate", "File"])
@pytest.mark.parametrize("path", ["evil", "evil/new", "up/outside/new"])
async def test_no_symlink_leads_out_and_nothing_is_made_there(
    kind: str, path: str, volumes: LinuxVolumes, srv: Path
) -> None:
    outside = srv.parent / "outside"
    (srv / "evil").symlink_to(outside)
    (srv / "up").symlink_to("..")
    with pytest.raises(VolumeFailed, match="resolves outside the allowed directory"):
        await volumes.host_path("uid", "v", str(srv), str(srv / path), kind)
    assert not list(outside.iterdir())


async def test_letting_go_leaves_the_hosts_own_mounts_and_new_ones_of_the_host_appear(
    volumes: LinuxVolumes, srv: Path
) -> None:
    """Use a directory with shared mount propagation, which is the default under systemd."""
    for command in (["--bind", str(srv), str(srv)], ["--make-rshared", str(srv)]):
        subprocess.run(["mount", *command], check=True)
    try:
        for name in ("early", "late"):
            (srv / name).mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "early", str(srv / "early")], check=True)
        mounted = Path(await volumes.host_path("uid", "v", str(srv), str(srv), "Directory"))
        subprocess.run(["mount", "-t", "tmpfs", "late", str(srv / "late")], check=True)
        for name in ("early", "late"):
            (srv / name / "seen").touch()
            assert (mounted / name / "seen").exists()
        await volumes.unmount("uid")
        assert not mounted.exists()
        assert (srv / "early/seen").exists() and (srv / "late/seen").exists()
    finally:
        subprocess.run(["umount", "--recursive", str(srv)], check=True)
