"""Faults during a node's backup, prune and restore: no good copy is lost, and a partial backup never counts."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path

import pytest
import trio

from orchestr8.backup.restic import process
from orchestr8.backup.restic.messages import Repository
from orchestr8.backup.restic.output import ResticFailed
from tests import ROOT
from tests.support.backup.minio_server import MinioServer
from tests.support.backup.node import VOLUME, BackupNode
from tests.support.backup.servers import RESTIC, Garage

MIB = 1 << 20


def restic_pids(directory: Path) -> list[int]:
    """Return the restic processes whose work directory is below ``directory``."""
    found = []
    for entry in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if (entry / "exe").samefile(RESTIC) and f"={directory}/".encode() in (entry / "environ").read_bytes():
                found.append(int(entry.name))
    return found


async def until(holds: Callable[[], object]) -> None:
    with trio.fail_after(120):
        while not holds():  # noqa: ASYNC110 - other processes offer no event
            await trio.sleep(0.02)


class Tripwire:
    """A relay to the S3 server that sets off a fault when a certain request arrives, before the server sees it."""

    def __init__(self, garage: Garage) -> None:
        self.address = ""
        self._garage = garage
        self._skip = 0
        self._armed: tuple[bytes, bytes, Callable[[], None]] | None = None

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with trio.open_nursery() as nursery:
            listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
            nursery.start_soon(trio.serve_listeners, self._relay, listeners)
            port = listeners[0].socket.getsockname()[1]
            self.address = self._garage.address.replace(f":{self._garage.port}", f":{port}")
            yield
            nursery.cancel_scope.cancel()

    async def fails(
        self, work: Callable[[], Awaitable[object]], at: str, fault: Callable[[], None], skip: int = 0
    ) -> str:
        """Run ``work`` with a fault at the request "METHOD DIRECTORY", after ``skip`` of them, and return its error."""
        self._skip = skip
        method, part = at.split()
        self._armed = (f"{method} ".encode(), f"/{part}/".encode(), fault)
        with pytest.raises(ResticFailed) as caught:
            await work()
        assert self._armed is None, caught.value
        self._garage.start()
        return caught.value.message

    async def _relay(self, client: trio.SocketStream) -> None:
        async def copy(source: trio.SocketStream, sink: trio.SocketStream) -> None:
            with contextlib.suppress(trio.BrokenResourceError):
                async for chunk in source:
                    armed = self._armed
                    if armed and chunk.startswith(armed[0]) and armed[1] in chunk.partition(b"\r\n")[0]:
                        self._skip -= 1
                        if self._skip < 0:
                            self._armed = None
                            armed[2]()
                            break
                    await sink.send_all(chunk)
            nursery.cancel_scope.cancel()

        with contextlib.suppress(OSError):
            async with await trio.open_tcp_stream("127.0.0.1", self._garage.port) as server:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(copy, client, server)
                    nursery.start_soon(copy, server, client)


@pytest.mark.parametrize("victim", ["restic", "server"])
async def test_kill_during_backup_restore_and_prune_loses_nothing(
    victim: str, garage: Garage, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def kill() -> None:
        if victim == "server":
            monkeypatch.setattr(process, "RETRY_SECONDS", 0.1)
            monkeypatch.setattr(process, "_STOP_SECONDS", 0.1)
            garage.kill()
            return
        for pid in restic_pids(tmp_path):
            assert Path(f"/proc/{pid}/oom_score_adj").read_text() == "1000\n"
            assert garage.credentials["AWS_SECRET_ACCESS_KEY"] not in Path(f"/proc/{pid}/cmdline").read_text()
            os.kill(pid, signal.SIGKILL)

    words = "killed by signal 9" if victim == "restic" else "Check that the backup target is up"
    wire = Tripwire(garage)
    async with wire.running():
        repository = Repository(address=wire.address, path="volumes/a/b", password="p4", credentials=garage.credentials)
        node = BackupNode(tmp_path, repository)
        table = await node.files() / "table"
        table.write_bytes(b"old")
        await node.back_up()
        table.write_bytes(b"good")
        good = await node.back_up()
        table.write_bytes(b"newer")

        # The snapshot of the files is saved, but not its receipt.
        assert words in await wire.fails(node.back_up, "PUT snapshots", kill, skip=1)
        assert words in await wire.fails(lambda: node.restore(good), "GET data", kill)
        assert table.read_bytes() == b"newer"
        assert {each.name for each in (node.root / VOLUME).iterdir()} == {"data", table.parent.name}
        # These runs must first get past the locks that the previous ones left behind.
        assert words in await wire.fails(lambda: node.prune(last=1), "DELETE index", kill)
        await node.prune(last=1)

        assert await node.backups() == [good]
        await node.restore(good)
        assert (await node.files() / "table").read_bytes() == b"good"


@contextlib.contextmanager
def small_disk(directory: Path) -> Iterator[Path]:
    directory.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", directory], check=True)
    try:
        yield directory
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)


async def test_full_target_and_full_node_lose_nothing(tmp_path: Path) -> None:
    with small_disk(tmp_path / "target") as target, small_disk(tmp_path / "node") as disk:
        node = BackupNode(disk, Repository(address=f"file://{target}", path="volumes/a/b", password="p4"))
        table, content = await node.files() / "table", os.urandom(3 * MIB)
        table.write_bytes(content)
        with pytest.raises(ResticFailed, match="cannot see the directory"):
            await node.back_up()
        assert not list(target.iterdir())
        (target / "cluster").mkdir()
        good = await node.back_up()

        table.write_bytes(os.urandom(3 * MIB))
        (target / "filler").write_bytes(bytes(12 * MIB))
        with pytest.raises(ResticFailed, match="no space left"):
            await node.back_up()
        assert await node.backups() == [good]

        (disk / "filler").write_bytes(bytes(11 * MIB))
        await node.verify(good)
        with pytest.raises(ResticFailed, match="no space left"):
            await node.restore(good)
        assert await node.files() == table.parent

        (disk / "filler").unlink()
        await node.verify(good)
        assert not (node.root / ".restic/trial").exists()
        await node.restore(good)
        assert (await node.files() / "table").read_bytes() == content

        for pack in (target / "volumes/a/b/data").glob("*/*"):
            if pack.stat().st_size > 10_000:
                pack.write_bytes(bytes(pack.stat().st_size))
        with pytest.raises(ResticFailed, match="restic restore failed"):
            await node.verify(good)
        (disk / "filler").write_bytes(bytes(8 * MIB))
        with pytest.raises(ResticFailed, match="restic dump failed"):
            await node.verify(good)


_BACK_UP = """
import pathlib, sys, trio
from orchestr8.backup.restic.messages import Repository
from tests.support.backup.node import BackupNode
keys = {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "hidden"}
node = BackupNode(pathlib.Path(sys.argv[1]), Repository(address=sys.argv[2], path="v", password="p4", credentials=keys))
trio.run(node.back_up)
"""


async def test_unreadable_file_fails_the_backup(tmp_path: Path) -> None:
    (tmp_path / "cluster").mkdir()
    node = BackupNode(tmp_path, Repository(address=f"file://{tmp_path}", path="v", password="p4"))
    files = await node.files()
    (files / "readable").write_text("a")
    (files / "unreadable").touch(0)
    unprivileged = ["setpriv", "--bounding-set", "-dac_override,-dac_read_search"]
    command = [*unprivileged, sys.executable, "-c", _BACK_UP, str(tmp_path), node.repository.address]

    done = await trio.run_process(command, cwd=ROOT, capture_stderr=True, check=False)

    assert b"is incomplete and does not count: " in done.stderr
    assert b"unreadable: permission denied" in done.stderr
    assert await node.backups() == []


async def test_restic_dies_with_the_worker(tmp_path: Path) -> None:
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")  # never answers
    address = f"s3://bucket?endpoint=http://127.0.0.1:{listener.socket.getsockname()[1]}"
    await BackupNode(tmp_path, Repository(address=address, path="v", password="p4")).files()
    async with listener:
        worker = await trio.lowlevel.open_process([sys.executable, "-c", _BACK_UP, str(tmp_path), address], cwd=ROOT)
        try:
            await until(lambda: len(restic_pids(tmp_path)) == 1)  # a backup first lists the snapshots
        finally:
            worker.kill()
            await worker.wait()
        await until(lambda: not restic_pids(tmp_path))


async def test_mistyped_bucket_is_named_as_the_cause(tmp_path: Path, garage: Garage) -> None:
    wire = Tripwire(garage)
    async with wire.running():
        repository = Repository(
            address=wire.address.replace("//backups", "//backup"),
            path="v",
            password="p4",
            credentials=garage.credentials,
        )
        node = BackupNode(tmp_path, repository)
        await node.files()
        with pytest.raises(ResticFailed, match="the bucket does not exist, so check its name"):
            await node.back_up()


async def test_mistyped_bucket_is_not_retried_if_the_address_has_no_region(tmp_path: Path) -> None:
    with MinioServer(tmp_path / "minio") as minio:
        address = minio.address_of("home", "mistyped")
        node = BackupNode(tmp_path, Repository(address=address, path="v", password="p4", credentials=minio.credentials))
        await node.files()
        with pytest.raises(ResticFailed, match="the bucket does not exist, so check its name"):
            await node.back_up()


@pytest.mark.parametrize("wrong", ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"])
async def test_rejected_keys_are_named_as_the_cause(tmp_path: Path, garage: Garage, wrong: str) -> None:
    credentials = garage.credentials | {wrong: garage.credentials[wrong][:-4] + "0000"}
    wire = Tripwire(garage)
    async with wire.running():
        node = BackupNode(tmp_path, Repository(address=wire.address, path="v", password="p4", credentials=credentials))
        await node.files()
        with pytest.raises(ResticFailed, match="Check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"):
            await node.back_up()
