"""Tests of the retained logs of deleted pods, with real directories and log files."""

from __future__ import annotations

import contextlib
import json
import stat

import pytest
import trio

from orchestr8 import limits
from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.util.clock import Clock
from orchestr8.worker.agent.deleted_logs import DeletedLogs, KeptPart, LogRetention, excess_parts
from orchestr8.worker.agent.host.file_store import DiskFileStore
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.runtime.base import ContainerPhase, LogOptions, RuntimeContainer
from orchestr8.worker.runtime.logs import read_log
from tests.support.agent.world import pod

STAMP = "2026-01-01T00:00:00.000000001+00:00"
WEEK_SECONDS = 7 * 86_400
RUNS = [(RuntimeContainer(id="0.log", name="main", attempt=0, phase=ContainerPhase.EXITED, image=""), False)]
POD = {"uid": "u", "name": "web", "labels": {}, "default_container": "main"}


class FileRuntime:
    """A runtime that treats a container's ID as the name of its log file."""

    def __init__(self, directory):
        self._directory = directory

    def logs(self, container_id, options):
        return contextlib.aclosing(read_log(str(self._directory / container_id), options, trio.sleep_forever))


class StalledStore(DiskFileStore):
    """A directory in which the background copy gets no further than its first part."""

    async def write(self, name, data):
        if name.endswith(".1"):
            await trio.sleep_forever()
        await super().write(name, data)


@pytest.fixture(autouse=True)
def _patient(monkeypatch):
    for name in ("_READ_SECONDS", "_COPY_WAIT_SECONDS"):
        monkeypatch.setattr(f"orchestr8.worker.agent.deleted_logs.{name}", 60)


def write_rotated_log(directory):
    for name, numbers in {
        "0.log.2": range(3_000),
        "0.log.1": range(3_000, 6_000),
        "0.log": range(6_000, 7_000),
    }.items():
        (directory / name).write_text("".join(f"{STAMP} stdout F {number:0500}\n" for number in numbers))


def kept(namespace, at, size_bytes=1):
    run = {"container": "main", "run": str(at), "attempt": 0, "previous": False}
    return KeptPart(**POD, **run, namespace_uid=namespace, deleted_at=at, body_bytes=size_bytes)


@contextlib.asynccontextmanager
async def running(directory, at_seconds=0.0, store=DiskFileStore, **settings):
    clock, nodes = Clock(at_seconds - trio.current_time()), NodeSettings(**settings)
    logs = DeletedLogs(store(directory / "kept"), FileRuntime(directory), clock, lambda: nodes, lambda: False, 1 << 40)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(logs.run)
        yield logs
        nursery.cancel_scope.cancel()


async def numbers_in(logs, parts):
    text = b"".join([piece async for piece in logs.read(parts)]).decode()
    return [int(line.removeprefix(f"{STAMP} ")) for line in text.splitlines()]


async def test_rotated_files_are_kept_compressed_for_a_week(tmp_path):
    write_rotated_log(tmp_path)
    directory = tmp_path / "kept"
    async with running(tmp_path) as logs:
        await logs.keep(pod("unknown"), "", RUNS)
        await logs.keep(pod(), "ns", RUNS)
        for file in tmp_path.glob("0.log*"):  # the pod is removed while its log is being copied
            file.unlink()
        await logs.in_namespace("ns")
    files = sorted(directory.iterdir())
    assert sum(file.stat().st_size for file in files) < 7_000 * 500 / 10
    whole = files[0].read_bytes()
    for name, data in {"empty": b"", "cut": whole[:-1], "zeroed": bytes(100), "noise": b"\xff" * 100}.items():
        (directory / name).write_bytes(data)
    async with running(tmp_path, WEEK_SECONDS - 600) as logs:
        (parts,) = await logs.in_namespace("ns")
        assert await numbers_in(logs, parts) == list(range(7_000))
        assert [directory / part.file for part in parts] == files == sorted(directory.iterdir())
        files[0].write_bytes(whole[:-20] + bytes(20))
        with pytest.raises(VolumeFailed, match="damaged"):
            await numbers_in(logs, parts)
    assert stat.S_IMODE(directory.stat().st_mode) == 0o700
    async with running(tmp_path, WEEK_SECONDS + 600, deleted_pod_log_retention="200h") as logs:
        assert await logs.in_namespace("ns") == [parts]
    async with running(tmp_path, WEEK_SECONDS + 600) as logs:
        assert await logs.in_namespace("ns") == []
        with trio.fail_after(30):
            while any(directory.iterdir()):  # noqa: ASYNC110
                await trio.sleep(0.01)


async def test_removal_does_not_wait_for_the_copy_and_an_interrupted_copy_leaves_the_tail(tmp_path):
    write_rotated_log(tmp_path)
    async with running(tmp_path, store=StalledStore) as logs:
        with trio.fail_after(30):
            await logs.keep(pod(), "ns", RUNS)
    async with running(tmp_path) as logs:
        (parts,) = await logs.in_namespace("ns")
        numbers = await numbers_in(logs, parts)
    assert parts[0].index > 0
    assert len(numbers) > 1_800 and numbers == list(range(7_000 - len(numbers), 7_000))


async def test_retention_of_zero_keeps_nothing(tmp_path):
    write_rotated_log(tmp_path)
    async with running(tmp_path, deleted_pod_log_retention="0s") as logs:
        await logs.keep(pod(), "ns", RUNS)
    assert not (tmp_path / "kept").exists()


async def test_files_of_earlier_releases_are_converted(tmp_path):
    text = f"{STAMP} 7\n".encode()
    log = {"container": "main", "previous": False, "offset": 0, "size_bytes": len(text)}
    header = json.dumps({**POD, "namespace_uid": "ns", "deleted_at": 0, "logs": [log], "header_bytes": 0}).encode()
    (tmp_path / "kept").mkdir()
    (tmp_path / "kept/u").write_bytes(len(header).to_bytes(4) + header + text)
    for _ in range(2):
        async with running(tmp_path) as logs:
            (parts,) = await logs.in_namespace("ns")
            assert await numbers_in(logs, parts) == [7]


async def test_follower_gets_one_marker_at_the_end_of_existing_logs(tmp_path):
    (tmp_path / "0.log").write_text(f"{STAMP} stdout F a\n")
    options = LogOptions(follow=True, marks_end=True)
    assert [each async for each in read_log(str(tmp_path / "0.log"), options, trio.lowlevel.checkpoint)] == [
        b"a\n",
        b"",
    ]


def test_largest_namespace_loses_its_oldest_logs():
    retention, quiet = LogRetention(WEEK_SECONDS, 256 * limits.MIB), kept("a", 0, limits.MIB)
    large = [kept("b", 1 + number, limits.MIB) for number in range(257)]
    assert excess_parts([quiet, *large], retention, 300) == large[:2]
    many = [kept("b", 1 + number) for number in range(limits.DELETED_LOGS_FILES)]
    assert excess_parts([quiet, *many], retention, 30_000) == many[:1]
