"""The copies that real servers make of their own data, and the conditions under which such a copy does not count."""

from __future__ import annotations

import contextlib
import datetime as dt
import os
import signal
import subprocess
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path

import msgspec
import pytest

from orchestr8.applications.databases.backup_mode import COPY_SCRIPTS
from orchestr8.applications.databases.engines import ENGINES
from orchestr8.backup.restic.consistency import Guard
from orchestr8.backup.restic.messages import BackupMode, BackupRecord, Repository
from orchestr8.backup.restic.runner import open_restic
from orchestr8.util.async_programs import RunningProgram, open_program
from orchestr8.util.trees import remove_tree
from orchestr8.worker.agent.storage.server_copy import ModeUnusable, ServerContainer, save_copy
from orchestr8.worker.runtime.base import ExecSpec
from tests.cluster.api import until
from tests.cluster.data.database_images import NEW_POSTGRES
from tests.integration.applications.databases.containers import Container, Image, escapes, new_volume
from tests.support.backup.servers import RESTIC

_MARIADB_SCHEMA = """
create table aria (n int) engine aria; create table myisam (n int) engine myisam; create table innodb (n int);
insert into aria values (1); insert into myisam values (2); insert into innodb values (3);
delimiter //
create function trap() returns int deterministic sql security invoker begin
  declare continue handler for sqlexception begin end;
  select 1 into outfile '/data/escaped-view';
  return 1;
end //
create sql security invoker view bait as select round(1.55, trap()) as a //
"""
_REPLACE_TABLE = "create table new as select 4 as n; rename table busy to old, new to busy; drop table old;"


class _Session:
    """A command in a ``Container``. tests/cluster/plugins/test_database_backups.py uses Podman's sessions."""

    def __init__(self, program: RunningProgram) -> None:
        self.send, self.send_eof, self._program = program.send, program.close_input, program

    async def receive(self) -> tuple[str, bytes] | None:
        return ("stdout", data) if (data := await self._program.receive()) else None


class Server:
    """A server's container and its repository."""

    def __init__(self, image: Image, engine: str, directory: Path) -> None:
        self.image, self.data, self._directory = image, new_volume(directory), directory
        self.container = Container(image, data=self.data)
        self.mode = BackupMode("", "", *COPY_SCRIPTS[engine])
        self.copies = self.container.tmp / "orchestr8-backup"
        (directory / "cluster").mkdir()
        self._repository = Repository(address=f"file://{directory}", path="v", password="p4")

    async def back_up(
        self, kept_bytes: int = 0, before_saving: Callable[[Path], object] = str, **changes: object
    ) -> BackupRecord:
        async def save(copy: Path, guard: Guard, taken_at: dt.datetime) -> BackupRecord:
            before_saving(copy)
            async with open_restic(self._repository, self._directory / "work") as restic:
                return await restic.back_up(copy, volume_uid="uid", guard=guard, taken_at=taken_at)

        container = ServerContainer(self.container.tmp.parent, lambda _: kept_bytes, self._execute)
        mode = msgspec.structs.replace(self.mode, **changes)
        return await save_copy(container, mode, self.data, save)

    async def assert_refused(self, why: str, **options: object) -> None:
        with pytest.raises(ModeUnusable, match=why):
            await self.back_up(**options)
        async with open_restic(self._repository, self._directory / "work") as restic:
            assert await restic.list_backups() == []
        assert list(self.copies.glob("*")) == []

    async def restore(self, backup: BackupRecord) -> Container:
        async with open_restic(self._repository, self._directory / "work") as restic:
            await restic.restore(backup.id, data := new_volume(self._directory))
        return Container(self.image, data=data)

    @contextlib.asynccontextmanager
    async def _execute(self, spec: ExecSpec) -> AsyncIterator[_Session]:
        _, _, script, _, *arguments = spec.command
        async with open_program(self.container.command(script, *arguments), seconds=300, stdin=subprocess.PIPE) as it:
            self.session = it
            yield _Session(it)


@pytest.fixture(autouse=True)
def _restic(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", f"{RESTIC.parent}:{os.environ['PATH']}")


@pytest.fixture
def postgres(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    server = Server(Image(f"postgres:{NEW_POSTGRES}", tmp_path_factory.mktemp("image")), "postgres", tmp_path)
    with server.container.serving():
        yield server


async def test_postgres_ignores_the_settings_of_the_application(postgres: Server) -> None:
    client = ENGINES["postgres"].client
    postgres.container.output(client, "-c", "create table notes as select 'kept' as note")
    postgres.container.output(
        client, "-c", "alter database app set statement_timeout = 1; alter database app set role = app"
    )
    postgres.data.chmod(0o2770)
    restored = await postgres.restore(await postgres.back_up())
    assert list(postgres.copies.glob("*")) == []
    assert restored.output("stat -c %a /data; ls -A /data").split() == ["2770", "postgres"]
    with restored.serving():
        assert restored.output(client, "-Atc", "table notes", PGOPTIONS="-c statement_timeout=0") == "kept"


async def test_backup_has_the_time_of_its_data(postgres: Server) -> None:
    times: list[float] = []
    slow = f"{postgres.mode.script}sleep 1"  # as when MariaDB prepares its copy
    backup = await postgres.back_up(0, lambda copy: times.append((copy / "../instant").stat().st_mtime), script=slow)
    assert backup.at == dt.datetime.fromtimestamp(int(times[0]), dt.UTC)


async def test_copy_that_may_be_incomplete_does_not_count(postgres: Server) -> None:
    def kill_script(_: Path) -> None:
        pid = postgres.session.process.pid
        os.kill(int(Path(f"/proc/{pid}/task/{pid}/children").read_text()), signal.SIGKILL)

    await postgres.assert_refused("the server stopped", before_saving=kill_script)
    await postgres.assert_refused("the copy changed", before_saving=lambda copy: remove_tree(copy / "postgres"))
    await postgres.assert_refused("lacks one of the programs absent", programs=("absent",))
    await postgres.assert_refused("did not finish", script=f"{postgres.mode.script}false")
    await postgres.assert_refused("other files of the volume changed", script="date >/data/dump")
    os.chown(postgres.data / "dump", 0, 0)
    await postgres.assert_refused("another owner", directories=("dump",))


async def test_copy_never_fills_the_disk(postgres: Server) -> None:
    subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=400m", "layer", layer := postgres.container.tmp.parent], check=True
    )
    try:
        (layer / "tmp").mkdir()
        os.chown(layer / "tmp", 999, 999)
        await postgres.assert_refused("has too little free space", kept_bytes=390 << 20)
        grow = 'for n in $(seq 30); do head -c 10000000 /dev/zero >"$COPY/$n"; done; sleep 3600'
        await postgres.assert_refused("ran short of space", kept_bytes=200 << 20, script=grow)
    finally:
        subprocess.run(["umount", layer], check=True)


@pytest.mark.slow
async def test_mariadb_copies_every_kind_of_table_and_opens_no_view(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    server = Server(Image("mariadb:1", tmp_path_factory.mktemp("image")), "mariadb", tmp_path)
    client = ENGINES["mariadb"].client
    with server.container.serving():
        server.container.output(client, stdin=f"create table busy as select 4 as n; {_MARIADB_SCHEMA}")
        loop = f"trap exit TERM; while :; do echo '{_REPLACE_TABLE}' | ({client}); touch /tmp/busy; done"
        with server.container.running(loop):
            until("tables are being replaced", (server.container.tmp / "busy").exists, holds=bool)
            backup = await server.back_up()
    restored = await server.restore(backup)
    with restored.serving():
        query = "select * from aria, myisam, innodb, busy"
        assert restored.output(client, "-Ne", query).split() == ["1", "2", "3", "4"]
        assert escapes(tmp_path) == []
        restored.output(ENGINES["mariadb"].admin_client, "-e", "show columns from bait")
        assert escapes(tmp_path) == ["view"]
