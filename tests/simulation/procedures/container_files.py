"""The files that simulated containers have in anonymous volumes."""

from __future__ import annotations

from orchestr8.rpc.methods.volumes import AnonymousVolume
from orchestr8.worker.agent.pods import anonymous_volumes
from tests.fakes.volumes import FakeVolumes


def with_files(cluster, monkeypatch):
    """Let the agents compare and copy the fake runtime's files."""
    fill = FakeVolumes.fill

    def lines(directory):
        stores = (each.runtime.anonymous_volumes.files for each in cluster.world.workers.values())
        return [line for each in stores for line in each.get(directory, ())]

    async def fill_with_lines(volumes, path, source, path_in_source):
        await fill(volumes, path, source, path_in_source)
        for line in lines(source):
            cluster.world.workers["w1"].runtime.append_to_mount(path, line)

    def describe(image_root, path, directory):
        return AnonymousVolume(path, bool(lines(directory)), 0)

    monkeypatch.setattr(FakeVolumes, "fill", fill_with_lines)
    monkeypatch.setattr(anonymous_volumes, "_describe", describe)
