"""A node's list of volumes is complete, or an error."""

from __future__ import annotations

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
import trio

from orchestr8.api.storage.layout import VolumeLayout
from orchestr8.backup.restic.messages import BACKUP_LIST, ListRequest, Repository
from orchestr8.errors import Unavailable
from orchestr8.master.storage.access.streams import call_node, call_restic, has_volume_data, read_space
from orchestr8.rpc.methods.volumes import VOLUME_CLONE, VOLUME_GROW, CloneRequest, GrowRequest
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from orchestr8.worker.agent.storage.transfer import VolumeTransferService
from tests.support.volumes.streams import LocalSessions

NAMES = [f"pvc-{number:04}" for number in range(1_001)]


@pytest.fixture
def streams(tmp_path):
    for name in NAMES:
        (tmp_path / "volumes" / name).mkdir(parents=True)
    return VolumeTransferService(LinuxVolumes(tmp_path, tmp_path), replacer=None).service.streams


@pytest.fixture
def send_page(streams):
    return streams["volume.usage"]


async def test_space_is_read_from_all_pages(streams):
    report = await read_space(LocalSessions(w1=streams), "w1")
    assert list(report.volumes) == NAMES and report.free_bytes > 0


async def test_volume_beyond_the_first_page_is_found(send_page):
    sessions = LocalSessions(w1={"volume.usage": send_page})
    assert [await has_volume_data(sessions, "w1", name) for name in (NAMES[-1], "pvc-x")] == [True, False]


async def test_repeated_page_does_not_prove_that_data_is_missing(send_page):
    sessions = LocalSessions(w1={"volume.usage": lambda peer, params, stream: send_page(peer, {}, stream)})
    with pytest.raises(Unavailable, match="reports more than 1000 volumes"):
        await has_volume_data(sessions, "w1", NAMES[-1])
    assert len(sessions.calls) == 2


async def test_progress_is_reported_until_the_result_even_with_keys_of_a_newer_worker():
    reported = []

    async def list_backups(peer, params, stream):
        for message in ({"bytes": 0, "total": 0}, {"bytes": 1, "total": 2, "files": 3}, {"result": []}):
            await stream.send(message)

    async def report(done_bytes, total_bytes):
        reported.append((done_bytes, total_bytes))

    request = ListRequest(repository=Repository(address="file:///backups", path="a", password="secret"))
    sessions = LocalSessions(w1={"backup.list": list_backups})
    assert await call_restic(sessions, "w1", BACKUP_LIST, request, report) == []
    assert reported == [(0, 0), (1, 2)]


async def test_only_a_clone_may_be_silent_for_an_hour(autojump_clock):
    async def receive():
        await trio.sleep(3_600)
        return {}

    sessions = SimpleNamespace(open_stream=lambda *_: nullcontext(SimpleNamespace(receive=receive)))
    layout = VolumeLayout()
    assert not await call_node(sessions, "w1", VOLUME_CLONE, CloneRequest(name="copy", layout=layout, source="pvc-1"))
    with pytest.raises(Unavailable, match="has not responded for 600 s"):
        await call_node(sessions, "w1", VOLUME_GROW, GrowRequest(name="copy", layout=layout))
