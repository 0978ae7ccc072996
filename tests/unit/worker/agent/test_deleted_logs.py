"""Tests of the retained logs of deleted pods, with real directories and log files."""

from __future__ import annotations

import contextlib
import stat

import trio

from orchestr8 import limits
from orchestr8.util.clock import Clock
from orchestr8.worker.agent.deleted_logs import DeletedLogs, DeletedPod, KeptLog, excess_logs, last_lines
from orchestr8.worker.agent.host.file_store import DiskFileStore
from orchestr8.worker.runtime.base import ContainerPhase, LogOptions, RuntimeContainer
from orchestr8.worker.runtime.logs import read_log
from tests.support.agent.world import pod

STAMP = "2026-01-01T00:00:00.000000001+00:00"


class FileRuntime:
    """A runtime that treats a container's ID as the path of its log file."""

    def logs(self, container_id, options):
        return contextlib.aclosing(read_log(container_id, options, trio.sleep_forever))


def entries(numbers):
    return "".join(f"{STAMP} stdout F {number:0500}\n" for number in numbers)


def kept(name, namespace, at, size_bytes=1):
    logs = (KeptLog("main", False, 0, size_bytes),)
    return DeletedPod(
        uid=name, namespace_uid=namespace, name=name, labels={}, default_container="main", deleted_at=at, logs=logs
    )


@contextlib.asynccontextmanager
async def running(directory, at_seconds=0.0):
    logs = DeletedLogs(DiskFileStore(directory), FileRuntime(), Clock(at_seconds - trio.current_time()), lambda: False)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(logs.run)
        yield logs
        nursery.cancel_scope.cancel()


async def test_the_last_megabyte_is_kept_across_rotated_files_for_a_day(tmp_path):
    (tmp_path / "0.log.1").write_text(entries(range(4_000)))
    (tmp_path / "0.log").write_text(entries(range(4_000, 5_000)))
    state = RuntimeContainer(id=str(tmp_path / "0.log"), name="main", attempt=0, phase=ContainerPhase.EXITED, image="")
    directory = tmp_path / "kept"
    async with running(directory) as logs:
        await logs.keep(pod("unknown"), "", {"main": [state]})
        await logs.keep(pod(), "ns", {"main": [state]})
    whole = (directory / "uid-web").read_bytes()
    for name, data in {"empty": b"", "cut": whole[:-1], "zeroed": bytes(100), "noise": b"\xff" * 100}.items():
        (directory / name).write_bytes(data)
    async with running(directory, limits.DELETED_LOG_SECONDS - 60) as logs:
        (found,) = await logs.in_namespace("ns")
        text = b"".join([piece async for piece in logs.read(found, found.logs[0])]).decode()
    numbers = [int(line.removeprefix(f"{STAMP} ")) for line in text.splitlines()]
    assert numbers == list(range(5_000 - len(numbers), 5_000))
    assert 0.95 * limits.DELETED_LOG_BYTES < len(text) <= limits.DELETED_LOG_BYTES
    assert ([file.name for file in directory.iterdir()], stat.S_IMODE(directory.stat().st_mode)) == (["uid-web"], 0o700)
    async with running(directory, limits.DELETED_LOG_SECONDS + 60) as logs:
        assert await logs.in_namespace("ns") == []
        with trio.fail_after(30):
            while (directory / "uid-web").exists():  # noqa: ASYNC110
                await trio.sleep(0.01)


async def test_follower_gets_one_marker_at_the_end_of_existing_logs(tmp_path):
    (tmp_path / "0.log").write_text(f"{STAMP} stdout F a\n")
    options = LogOptions(follow=True, marks_end=True)
    assert [each async for each in read_log(str(tmp_path / "0.log"), options, trio.lowlevel.checkpoint)] == [
        b"a\n",
        b"",
    ]


def test_containers_share_the_byte_budget_and_lines_stay_whole():
    assert last_lines([b"aaa\n" * 10, b"b\n", b"cc\n" * 10], 20) == [b"aaa\n" * 2, b"b\n", b"cc\n" * 3]
    assert last_lines([b"one long line\n"], 5) == [b"line\n"]


def test_largest_namespace_loses_its_oldest_logs():
    quiet = kept("quiet", "a", 0, limits.MIB)
    large = [kept(f"large-{number}", "b", 1 + number, limits.MIB) for number in range(257)]
    assert excess_logs([quiet, *large], 300) == large[:2]
    many = [kept(f"many-{number}", "b", 1 + number) for number in range(limits.DELETED_LOGS_PODS)]
    assert excess_logs([quiet, *many], 2_000) == many[:1]
