"""Tests of the WAL archive with PostgreSQL's start script, a node's backup service and restic, without a cluster."""

from __future__ import annotations

import datetime as dt
import functools
import os
import struct
import threading
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

import msgspec
import pytest
import trio

from orchestr8.applications.databases.postgres_scripts import RECOVER_POSTGRES
from orchestr8.backup.restic.messages import (
    BackupRecord,
    Repository,
    WalPruneRequest,
    WalState,
    WalUploadRequest,
    wal_repository,
)
from orchestr8.backup.restic.runner import open_restic
from orchestr8.backup.wal.archive import list_uploads
from orchestr8.backup.wal.files import WalFiles
from orchestr8.master.storage.recovery.points import ClaimArchive, DataHistory
from orchestr8.worker.agent.storage import wal
from tests.cluster.api import until
from tests.cluster.data.database_images import NEW_POSTGRES, OLD_POSTGRES
from tests.integration.applications.databases.containers import Container, Image, new_volume
from tests.support.backup.node import VOLUME, BackupNode
from tests.support.backup.servers import RESTIC

pytestmark = pytest.mark.slow


class Server:
    def __init__(self, image: Image, directory: Path) -> None:
        (directory / "target/cluster").mkdir(parents=True)
        self.repository = Repository(address=f"file://{directory}/target", path="volumes/ns/db", password="test")
        self.node, self.image, self.directory = BackupNode(directory, self.repository), image, directory

    async def attach(self) -> None:
        self.files = await self.node.files()
        os.chown(self.files, 999, 999)
        self.container = Container(self.image, data=self.files)

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[None]:
        await self.attach()
        with ExitStack() as stack:
            stack.enter_context(self.container.serving())
            yield
            async with trio.open_nursery() as nursery:
                nursery.start_soon(trio.to_thread.run_sync, stack.close)
                await trio.to_thread.run_sync(
                    lambda: until("it has stopped", (self.files / "wal/flush").exists, holds=bool)
                )
                await self.upload()

    def sql(self, text: str, database: str = "app") -> str:
        return self.container.output(f"psql -XqAt -v ON_ERROR_STOP=1 -U postgres {database}", stdin=text)

    async def upload(self, *, is_stopping: bool = False) -> WalState:
        request = WalUploadRequest(VOLUME, self.repository, is_stopping)
        return msgspec.convert(await self.node.call("wal.upload", request), WalState)

    async def back_up(self) -> BackupRecord:
        """A copy of the idle server stands in for a btrfs snapshot."""
        await trio.run_process(["cp", "-aT", self.files, copy := new_volume(self.directory)])
        async with open_restic(self.repository, self.directory / "work") as restic:
            return await restic.back_up(copy, volume_uid="uid", base=WalFiles(copy).read_base())

    async def archive(self, *backups: BackupRecord) -> ClaimArchive:
        async with open_restic(wal_repository(self.repository), self.directory / "work") as restic:
            return ClaimArchive("db", backups, await list_uploads(restic))


def next_second() -> dt.datetime:
    second = dt.datetime.now(dt.UTC).replace(microsecond=0) + dt.timedelta(seconds=1)
    until("the second has begun", lambda: dt.datetime.now(dt.UTC) > second, holds=bool)
    return second


@pytest.mark.parametrize("version", [OLD_POSTGRES, NEW_POSTGRES])
async def test_every_branch_is_restored_to_the_second(version: int, tmp_path: Path, monkeypatch) -> None:
    async def restore(at: dt.datetime) -> None:
        await server.node.restore(DataHistory([await server.archive(base)], at).replay_until(at).backup)

    monkeypatch.setenv("PATH", f"{RESTIC.parent}:{os.environ['PATH']}")
    server = Server(Image(f"postgres:{version}", new_volume(tmp_path)), tmp_path)
    rows, switch = "select string_agg(n::text, '' order by n) from t", "select pg_switch_wal();"
    async with server.serving():
        server.sql("create table t (n int); insert into t values (1)")
        assert await server.upload() == await server.upload()  # nothing has changed, so the head is the same
        base = await server.back_up()
        server.sql(f"insert into t values (2); {switch} insert into t values (3); {switch} insert into t values (4)")
        before_drop = next_second()
        server.sql("drop database app", "postgres")  # this removes the files before it commits
    await restore(before_drop)
    async with server.serving():
        assert server.sql(rows) == "1234"
        server.sql("insert into t values (5)")
        on_second_branch = next_second()
        server.sql("insert into t values (6)")

    expired = (await server.archive(base)).expired_uploads(on_second_branch + dt.timedelta(days=1))
    assert expired
    await server.node.call("wal.prune", WalPruneRequest(repository=wal_repository(server.repository), uploads=expired))
    await restore(on_second_branch)
    newest = (await server.archive(base)).newest_point(base).backup
    async with server.serving():
        assert server.sql(rows) == "12345"

    await server.node.restore(newest)
    await server.attach()
    with min((server.files / "replay").glob("0*")).open("r+b") as segment:
        intact = os.pread(segment.fileno(), 64, 400)
        os.pwrite(segment.fileno(), b"?" * 64, 400)
        assert "WAL is damaged" in server.container.run(server.image.engine.check).stderr
        os.pwrite(segment.fileno(), intact, 400)
    assert server.container.output(f'{server.image.engine.check}psql -XAt -U postgres app -c "{rows}"').endswith(
        "123456"
    )


@pytest.mark.parametrize("version", [OLD_POSTGRES, NEW_POSTGRES])
async def test_replay_in_advance_gives_the_same_rows_and_the_archive_continues(
    version: int, tmp_path: Path, monkeypatch
) -> None:
    async def restore(at: dt.datetime) -> None:
        await server.node.restore(DataHistory([await server.archive(base)], at).replay_until(at).backup)

    async def rows_at(at: dt.datetime) -> str:
        await restore(at)
        async with server.serving():
            return server.sql(rows)

    monkeypatch.setenv("PATH", f"{RESTIC.parent}:{os.environ['PATH']}")
    server = Server(Image(f"postgres:{version}", new_volume(tmp_path)), tmp_path)
    rows, switch = "select string_agg(n::text, '' order by n) from t", "select pg_switch_wal();"
    async with server.serving():
        server.sql("create table t (n int); insert into t values (1)")
        await server.upload()
        base = await server.back_up()
        server.sql(f"insert into t values (2); {switch} insert into t values (3); {switch} insert into t values (4)")
        wanted = next_second()
        server.sql("insert into t values (9)")
        abandoned = next_second()
    ordinary = await rows_at(wanted)

    await restore(wanted)
    await server.attach()
    server.container.output(RECOVER_POSTGRES)
    (state,) = struct.unpack_from("=i", (server.files / "postgres/global/pg_control").read_bytes(), 16)
    assert state == 1, "it is not shut down cleanly, so the server would have to replay the WAL"
    async with server.serving():
        assert server.sql(rows) == ordinary == "1234"
        server.sql(f"insert into t values (5); {switch} insert into t values (6)")
        continued = next_second()
        server.sql("insert into t values (7)")

    ((start, end),) = DataHistory([await server.archive(base)], continued).ranges()
    assert start <= wanted and continued <= end
    assert [await rows_at(each) for each in (continued, abandoned)] == ["123456", "12349"]


def test_a_base_backup_leaves_only_segments_in_the_spool(tmp_path: Path, tmp_path_factory) -> None:
    container = Container(Image(f"postgres:{NEW_POSTGRES}", tmp_path), data=new_volume(tmp_path_factory.mktemp("v")))
    with container.serving():
        container.output("touch /data/wal/position; pg_basebackup -U postgres -c fast -X none -Ft -D - >/dev/null")
        spooled = container.output("ls /data/wal | grep ^0; rm /data/wal/position").split()
    assert spooled and all(len(each) == 24 for each in spooled), spooled


async def test_one_upload_has_the_end_of_a_stopping_server(tmp_path: Path, monkeypatch) -> None:
    def has_open_run(files: WalFiles) -> bool:
        is_waiting.set()
        return original(files)

    original, is_waiting = WalFiles.has_open_run, threading.Event()
    monkeypatch.setenv("PATH", f"{RESTIC.parent}:{os.environ['PATH']}")
    monkeypatch.setattr(wal, "_STOP_SECONDS", 120)
    monkeypatch.setattr(WalFiles, "has_open_run", has_open_run)
    server = Server(Image(f"postgres:{OLD_POSTGRES}", new_volume(tmp_path)), tmp_path)
    await server.attach()
    with ExitStack() as stack:
        stack.enter_context(server.container.serving())
        await server.upload()
        server.sql("create table t (n int)")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(functools.partial(server.upload, is_stopping=True))
            assert await trio.to_thread.run_sync(is_waiting.wait, 60)
            await trio.to_thread.run_sync(stack.close)
    assert [each.runs[-1].has_stopped for each in (await server.archive()).uploads] == [False, True]
