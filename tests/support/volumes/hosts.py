"""The real and the fake volume host, for the tests that both must pass."""

from __future__ import annotations

from pathlib import Path

from orchestr8.worker.agent.host.volumes.base import VolumeHost
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from tests.fakes.volumes import FakeVolumes


def volume_host(kind: str, directory: Path) -> VolumeHost:
    if kind == "fake":
        return FakeVolumes()
    made = LinuxVolumes(directory / "state", directory / "run")
    made.prepare()
    return made


async def archived(volumes: VolumeHost, name: str) -> list[bytes]:
    async with volumes.read(name, lambda notes: None) as pieces:
        return [piece async for piece in pieces]
