"""The worker follows no symlink that a pod has put into the kubelet directory."""

from __future__ import annotations

import os
import socket

import pytest

from orchestr8.util import pid_files
from orchestr8.util.trees import list_tree, remove_tree
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.plugins import directory
from orchestr8.worker.agent.plugins.csi.files import CsiFiles
from orchestr8.worker.agent.plugins.devices.checkpoint import DeviceCheckpoint
from orchestr8.worker.agent.plugins.devices.endpoints import DeviceEndpoints

TARGET = "pods/uid/volumes/kubernetes.io~csi/data/mount"


@pytest.fixture
def root(tmp_path):
    directory.create_subdirectories(tmp_path / "kubelet")
    return tmp_path / "kubelet"


@pytest.fixture
def outside(tmp_path, monkeypatch):
    """Yield a directory of the host, which must not change."""
    (host := tmp_path / "host").mkdir()
    (host / "uid/volumes/kubernetes.io~csi/data/mount").mkdir(parents=True)
    for name in ("lock", "devices.json"):
        (host / name).write_text('{"precious": 1}')
    monkeypatch.chdir(host)
    socket.create_server("daemon.sock", family=socket.AF_UNIX).close()
    before = sorted(list_tree(host))
    yield host
    assert sorted(list_tree(host)) == before
    assert {(host / name).read_text() for name in ("lock", "devices.json")} == {'{"precious": 1}'}


def redirect(path, target):
    remove_tree(path)
    path.symlink_to(target)


@pytest.mark.parametrize("name", ["orchestr8", "pods", "plugins", "plugins/kubernetes.io", "device-plugins"])
def test_start_names_the_symlink(root, outside, name):
    redirect(root / name, outside)
    with pytest.raises(NotADirectoryError, match="remove this symlink") as raised, directory.claimed(root):
        pass
    assert raised.value.filename == str(root / name)


@pytest.mark.parametrize(
    "plant", [lambda lock, outside: lock.symlink_to(outside / "lock"), lambda lock, _: os.mkfifo(lock)]
)
def test_lock_is_neither_a_symlink_nor_a_pipe(root, outside, plant):
    plant(lock := root / "orchestr8/lock", outside)
    with pytest.raises(OSError, match="lock"), pid_files.holding(lock, VolumeFailed("taken")):
        pass


@pytest.mark.parametrize("linked", ["orchestr8", "orchestr8/devices.json"])
async def test_checkpoint_stays_inside(root, outside, linked):
    checkpoint = DeviceCheckpoint(str(root), "devices.json")
    await checkpoint.save({"own": 1})
    assert await checkpoint.load(dict[str, int]) == {"own": 1}
    (root / "orchestr8/devices.json").unlink()
    if linked == "orchestr8":
        redirect(root / linked, outside)
        with pytest.raises(VolumeFailed):
            await checkpoint.save({})
    else:
        (root / linked).symlink_to(outside / "devices.json")
    with pytest.raises(VolumeFailed):
        await checkpoint.load(dict[str, int])


def test_mount_points_stay_inside(root, outside):
    files = CsiFiles(str(root))
    files.prepare(f"{root}/{TARGET}", {"driverName": "x"}, is_staging=True)
    assert (root / TARGET).is_dir()
    files.remove(f"{root}/{TARGET}")
    assert list_tree(root / "pods") == []
    redirect(root / "pods", outside)
    with pytest.raises(NotADirectoryError):
        files.prepare(f"{root}/{TARGET}", {"driverName": "x"}, is_staging=True)
    files.remove(f"{root}/{TARGET}")
    for recorded in (f"{outside}/uid", f"{root}/../host/uid"):
        with pytest.raises(VolumeFailed, match="is outside"):
            files.remove(recorded)


def test_only_the_plugins_sockets_are_removed(root, outside):
    redirect(root / directory.DEVICE_PLUGINS, outside)
    with pytest.raises(NotADirectoryError):
        DeviceEndpoints(root / directory.DEVICE_PLUGINS, bool, None).listen()
