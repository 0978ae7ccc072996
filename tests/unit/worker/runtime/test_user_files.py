"""Tests of checking and replacing the files in which Podman looks up a container's user."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from orchestr8.worker.runtime import translate
from orchestr8.worker.runtime.base import ContainerSpec, Mount, RuntimeFailed
from orchestr8.worker.runtime.isolation import ContainerSecurity
from orchestr8.worker.runtime.user_files import check_root, with_mounted_home


@pytest.fixture
def root(tmp_path: Path) -> Path:
    (tmp_path / "etc").mkdir()
    os.mkfifo(tmp_path / "fifo")
    (tmp_path / "regular").write_text("app:x:1000:1000::/home/app:\n")
    (tmp_path / "huge").touch()
    os.truncate(tmp_path / "huge", 1 << 30)
    return tmp_path


@pytest.mark.parametrize("name", ["passwd", "group"])
@pytest.mark.parametrize("target", ["/fifo", "../../../fifo", "/missing/../fifo", "mtab", "/huge", "/etc", "{name}"])
def test_file_that_could_block_podman_is_rejected(root: Path, name: str, target: str) -> None:
    (root / "etc" / name).symlink_to(target.format(name=name))
    with pytest.raises(RuntimeFailed, match=f"/etc/{name} is not a regular file"):
        check_root(root)


@pytest.mark.parametrize("target", ["/regular", "../regular", "/volume/passwd", "/dev/zero"])
def test_symlink_is_resolved_inside_the_image(root: Path, target: str) -> None:
    (root / "etc" / "passwd").symlink_to(target)
    check_root(root)


@pytest.mark.parametrize(
    ("source", "target", "home"),
    [("regular", "/etc/passwd", "/home/app"), ("fifo", "/etc/passwd", "/"), ("etc", "/etc", "/")],
)
def test_home_comes_only_from_a_regular_file_inside_the_volume(root: Path, source: str, target: str, home: str) -> None:
    (root / "etc" / "passwd").symlink_to(root / "regular")
    mounts, security = (Mount(source=str(root / source), target=target),), ContainerSecurity(user="1000:1")
    spec = ContainerSpec(name="main", attempt=0, image="image", mounts=mounts, security=security)
    assert with_mounted_home(spec).env == {"HOME": home}


def test_files_for_exec_describe_the_main_process() -> None:
    inspected = {"Config": {"User": "app"}, "HostConfig": {"GroupAdd": ["7"]}}
    process = {"user": {"uid": 1000, "gid": 100, "additionalGids": [7, 44]}, "env": ["HOME=/home/app"]}
    files = translate.exec_user_files(inspected, process)
    assert files == {"passwd": "app:x:1000:100::/home/app:\n", "group": "g44:x:44:app\n"}
