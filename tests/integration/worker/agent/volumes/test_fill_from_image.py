"""Tests that an empty volume is filled with the image's files, and that nothing else is read or overwritten."""

from __future__ import annotations

import os
import stat
from pathlib import Path

import pytest
import trio

from orchestr8.api.encoding import codec
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from orchestr8.worker.agent.volumes.pod_volumes import mounts_to_fill


@pytest.fixture
def image(tmp_path: Path) -> Path:
    data = tmp_path / "image" / "srv" / "data"
    (data / "sub").mkdir(parents=True)
    (data / "sub" / ".file").write_text("of the image")
    (data / "link").symlink_to("/etc/passwd")
    (tmp_path / "image" / "absolute").symlink_to("/srv/data")
    (tmp_path / "image" / "outside").symlink_to(tmp_path / "image" / "srv")
    for each in (data, data / "sub" / ".file"):
        os.chown(each, 999, 998)
    data.chmod(0o750)
    return tmp_path / "image"


@pytest.fixture
def volumes(tmp_path: Path) -> LinuxVolumes:
    linux_volumes = LinuxVolumes(tmp_path / "state", tmp_path / "run")
    linux_volumes.prepare()
    return linux_volumes


@pytest.mark.parametrize("place", ["/srv/data", "/absolute"])
async def test_concurrent_pods_fill_once_and_preserve_owners_and_links(volumes, image, place: str) -> None:
    volume = Path(await volumes.ensure_directory("data", make=True))
    assert await volumes.may_fill(str(volume))
    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(volumes.fill, str(volume), str(image), place)
    file = volume / "sub" / ".file"
    assert [(each.stat().st_uid, each.stat().st_gid) for each in (volume, file)] == [(999, 998)] * 2
    assert stat.S_IMODE(volume.stat().st_mode) == 0o750 and os.readlink(volume / "link") == "/etc/passwd"
    assert file.read_text() == "of the image" and sorted(os.listdir(volume.parent)) == ["data", volume.name]
    file.write_text("of the pod")
    await volumes.fill(str(volume), str(image), place)
    assert file.read_text() == "of the pod" and not await volumes.may_fill(str(volume))


@pytest.mark.parametrize("place", ["/missing", "/srv/data/sub/.file", "/outside", "/../image/srv"])
async def test_path_that_is_not_a_directory_in_the_image_fills_nothing(volumes, image, place: str) -> None:
    volume = await volumes.ensure_directory("data", make=True)
    await volumes.fill(volume, str(image), place)
    assert os.listdir(volume) == [] and stat.S_IMODE(os.stat(volume).st_mode) == 0o777


@pytest.mark.parametrize("sub_path", ["data", "deep/data"])
async def test_missing_sub_path_gets_the_images_directory_once(volumes, image, tmp_path: Path, sub_path: str) -> None:
    volume = Path(await volumes.ensure_directory("data", make=True))
    (volume / "out").symlink_to(tmp_path)
    for place in (sub_path, "out/escaped"):
        await volumes.fill_sub_path(str(volume), place, str(image), "/srv/data")
    await volumes.fill_sub_path(str(volume), "absent", str(image), "/missing")
    status, file = (volume / sub_path).stat(), volume / sub_path / "sub" / ".file"
    assert (status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode)) == (999, 998, 0o750)
    assert file.read_text() == "of the image" and not (tmp_path / "escaped").exists()
    file.write_text("of the pod")
    await volumes.fill_sub_path(str(volume), sub_path, str(image), "/srv/data")
    assert file.read_text() == "of the pod" and sorted(os.listdir(volume)) == [sub_path[:4], "out"]


async def test_directory_not_created_by_the_node_is_not_filled(volumes, tmp_path: Path) -> None:
    (tmp_path / "disk").mkdir()
    assert not await volumes.may_fill(str(tmp_path / "disk"))


def test_only_annotated_whole_claims_and_empty_dirs_are_filled() -> None:
    sources = {
        **{name: {"persistentVolumeClaim": {"claimName": name}} for name in ("claim", "part", "not-named")},
        "read-only": {"persistentVolumeClaim": {"claimName": "a", "readOnly": True}},
        "disk": {"emptyDir": {}},
        "memory": {"emptyDir": {"medium": "Memory"}},
        "host": {"hostPath": {"path": "/srv"}},
    }
    mounts = [{"name": name, "mountPath": f"/{name}", "subPath": "a" * (name == "part")} for name in sources]
    spec = {
        "containers": [{"name": "a", "volumeMounts": mounts}],
        "volumes": [{"name": n, **s} for n, s in sources.items()],
    }
    metadata = {"name": "a", "annotations": {"orchestr8.io/fill-from-image": ",".join(set(sources) - {"not-named"})}}
    for more, names in (({}, ["claim", "disk"]), ({"hostUsers": False}, [])):
        pod, _ = codec.read("Pod", {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec | more})
        assert [each.name for each in mounts_to_fill(pod, pod.spec.containers[0])] == names
