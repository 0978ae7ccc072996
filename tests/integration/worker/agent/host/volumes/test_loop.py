"""Tests of the search for an image's loop device. They need root."""

from __future__ import annotations

from pathlib import Path

from orchestr8.worker.agent.host.volumes.disks import loop


def create_image(path: Path) -> Path:
    path.parent.mkdir()
    path.write_bytes(bytes(1 << 20))
    return path


def test_an_image_gets_its_own_device_whichever_one_is_remembered(tmp_path: Path) -> None:
    first, namesake = (create_image(tmp_path / each / "volume.img") for each in ("first", "second"))
    with loop.attached(first) as device, loop.attached(namesake) as other:
        assert device != other
        for _ in range(2):  # the first time, the namesake's device is remembered
            with loop.attached(first) as again:
                assert again == device
