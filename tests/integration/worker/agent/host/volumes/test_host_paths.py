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
    linux_volumes = LinuxVolumes(tmp_path / "state", tmp_path / "run")
    linux_volumes.prepare()
    yield linux_volumes
    linux_volumes._mounts.unmount("uid")


@pytest.fixture
def srv(tmp_path: Path) -> Path:
    (tmp_path / "outside").mkdir()
    (tmp_path / "srv").mkdir()
    return tmp_path / "srv"


@pytest.mark.parametrize(
    ("kind", "path"), [("", "a/b"), ("DirectoryOrCreate", "a/b"), ("FileOrCreate", "file"), ("Directory", ".")]
)
async def test_existing_or_creatable_path_is_mounted(kind: str, path: str, volumes: LinuxVolumes, srv: Path) -> None:
    mounted = Path(await volumes.host_path("uid", "v", str(srv), str(srv / path), kind))
    assert (srv / path).exists() and mounted.samefile(srv / path)
    assert await volumes.host_path("uid", "v", str(srv), str(srv / path), kind) == str(mounted)


@pytest.mark.parametrize(
    ("kind", "path"), [("Directory", "none"), ("File", "a-folder"), ("Socket", "none"), ("FileOrCreate", "none/file")]
)
async def test_path_of_the_wrong_type_is_rejected(kind: str, path: str, volumes: LinuxVolumes, srv: Path) -> None:
    (srv / "a-folder").mkdir()
    with pytest.raises(VolumeFailed, match="type check failed"):
        await volumes.host_path("uid", "v", str(srv), str(srv / path), kind)
    assert not (srv / "none").exists()


@pytest.mark.parametrize("kind", ["", "DirectoryOrCreate", "Directory", "FileOrCreate", "File"])
@pytest.mark.parametrize("path", ["evil", "evil/new", "up/outside/new"])
async def test_symlink_cannot_escape_or_create_files_outside(
    kind: str, path: str, volumes: LinuxVolumes, srv: Path
) -> None:
    outside = srv.parent / "outside"
    (srv / "evil").symlink_to(outside)
    (srv / "up").symlink_to("..")
    with pytest.raises(VolumeFailed, match="resolves outside the allowed directory"):
        await volumes.host_path("uid", "v", str(srv), str(srv / path), kind)
    assert not list(outside.iterdir())


async def test_host_mounts_propagate_in_and_survive_unmount(volumes: LinuxVolumes, srv: Path) -> None:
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
