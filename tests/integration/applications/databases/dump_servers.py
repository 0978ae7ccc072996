"""Real servers as the sources and targets of dumps, and the import command without a cluster.

`make dump-servers` runs this module, which installs the servers that only the slow tests need.
"""

from __future__ import annotations

import asyncio
import contextlib
import io
import queue
import subprocess
import tempfile
import threading
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio

from orchestr8.applications.databases.dumps.messages import Done, Failed
from orchestr8.applications.databases.engines import ENGINES
from orchestr8.cli.applications.databases import dumps
from orchestr8.master.apiserver.messages import ClientGone
from orchestr8.master.databases.dumps.connection import DumpConnection
from orchestr8.master.databases.dumps.importing import DumpImport, DumpOptions
from orchestr8.master.databases.dumps.route import export_dump
from orchestr8.master.databases.dumps.streams import ScriptFailed, Sink, Source, discard, run_beside
from orchestr8.util.async_programs import open_program
from tests import ROOT
from tests.cluster.api import until
from tests.cluster.data.database_images import NEW_POSTGRES, OLD_POSTGRES
from tests.integration.applications.databases.containers import Container, Image, new_volume

DEBIANS, NEWEST = f"postgresql-{OLD_POSTGRES}", f"postgresql-{NEW_POSTGRES}"
_PREFIXES = {DEBIANS: Path(f"/usr/lib/postgresql/{OLD_POSTGRES}"), NEWEST: ROOT / ".tmp/postgresql"}
_INSTALLED = ROOT / ".tmp/dump-servers"
_PACKAGES = {
    **{f"postgresql-{each}": f"postgresql={each}" for each in ("9.6", 10, 11, 12, 13, 14, 15, 16, 17)},
    **{f"mysql-{each}": f"mysql={each}" for each in ("8.0", "8.4")},
    "postgis": "postgis",
}
_START_POSTGRES = (
    """initdb -N -U postgres -E UTF8 >/dev/null; exec postgres -h '' -k /tmp -F -c max_locks_per_transaction=1024"""
)
_START_MYSQL = """set -- --no-defaults --datadir=/data/mysql --innodb-flush-log-at-trx-commit=0
mysqld "$@" --initialize-insecure
exec mysqld "$@" --skip-networking --mysqlx=0 --socket=/tmp/mariadb.sock --max-allowed-packet=1G --gtid-mode=on \
  --enforce-gtid-consistency --event-scheduler=off"""


class _HostImage(Image):
    """The host's programs, and a server where it is installed. This is much faster than building an image."""

    def __init__(self, name: str, root: Path) -> None:
        prefix = _PREFIXES.get(name, _INSTALLED / name).resolve()
        assert (prefix / "bin").exists(), f"{name} is not installed: run `make test-packages dump-servers`"
        self.root, self.engine = root, ENGINES["mariadb" if name.startswith("mysql") else "postgres"]
        self.env = [f"PATH={prefix}/bin:/usr/bin", "LANG=C.UTF-8", f"PROJ_DATA={prefix}/share/proj"]
        self.mounts = {"usr": Path("/usr"), "etc/alternatives": Path("/etc/alternatives"), str(prefix)[1:]: prefix}
        root.chmod(0o755)
        for directory in ("data", "dev", "proc", "tmp", *self.mounts):
            (root / directory).mkdir(parents=True)
        for link in ("bin", "lib", "lib64"):
            (root / link).symlink_to(f"usr/{link}")
        (root / "etc/passwd").write_text("postgres:x:999:999::/tmp:/bin/sh\n")
        (root / "etc/hosts").write_text("127.0.0.1 localhost\n")


@contextlib.contextmanager
def serve(name: str, factory: pytest.TempPathFactory, *, is_source: bool = False) -> Iterator[Server]:
    """Run a server such as ``postgresql-13``, ``postgis``, ``mariadb`` or ``mysql-8.4``. A target runs our script."""
    root, data = factory.mktemp("image"), new_volume(factory.mktemp("volumes"))
    if name == "mariadb":
        container = Container(Image("mariadb:1", root), data=data)
    else:
        image = _HostImage(name, root)
        container = Container(image, data=data, **image.mounts)
    server = Server(container, name)
    if name == "mariadb" or not is_source:
        with container.serving():
            yield server
        return
    with container.running(_START_POSTGRES if server.is_postgres else _START_MYSQL):
        probe = "pg_isready" if server.is_postgres else f"{server.admin} -e 'select 1'"
        until("the source is ready", lambda: container.run(probe).returncode == 0, holds=bool, seconds=300)
        yield server


class Server(dumps.DumpTransfer):
    """Joins the command to a master's import and export, whose scripts run in a container instead of a pod."""

    def __init__(self, container: Container, name: str) -> None:
        self.container, self.name = container, name
        self.is_postgres = name.startswith("postg")
        self._name, self._cluster = "db", cast(Any, SimpleNamespace(namespace="default"))
        self._undo, self._is_irreversible = "", False
        login = "mysql -u root" if name.startswith("mysql") else "mariadb -u mysql"
        self.admin = f"{login} -S /tmp/mariadb.sock --default-character-set=utf8mb4 --max-allowed-packet=1G"

    def sql(self, text: str, *, user: str = "app", database: str = "app") -> str:
        """Any user of MariaDB but app is its administrator."""
        if self.is_postgres:
            return self.container.output("psql -XqAt -v ON_ERROR_STOP=1", stdin=text, PGUSER=user, PGDATABASE=database)
        login = "-u app -psecret" if user == "app" else ""
        return self.container.output(f'{self.admin} {login} -N --comments --binary-mode "$1"', database, stdin=text)

    def load(self, dump: Path | str | bytes, *, replace: bool = True, skipped: Iterable[str] = ()) -> str:
        """Import a file or a text, and return the warnings. Raises Failure."""
        if not isinstance(dump, Path):
            (self.container.tmp / "given.sql").write_bytes(dump.encode() if isinstance(dump, str) else dump)
            dump = self.container.tmp / "given.sql"
        with contextlib.redirect_stderr(io.StringIO()) as printed:
            self.import_dump(dump, replace=replace, yes=True, skipped=list(skipped))
        return printed.getvalue().partition("\n")[2]

    def export(self, suffix: str = ".sql") -> Path:
        path = Path(tempfile.mkdtemp(dir=self.container.tmp)) / f"export{suffix}"
        self.export_dump(path)
        return path

    def _connect(self, verb: str, **query: Any) -> Any:
        async def take_restore_point() -> str:
            return "point"

        async def transfer(client: DumpConnection) -> Done | Failed:
            if verb == "export":
                return await export_dump(self._run_script, client.send_data, self.is_postgres, query["archive"])
            options = DumpOptions(self.is_postgres, query["directory"], query["replace"], tuple(query["skip"]))
            return await DumpImport(options, client, self._run_script).run(take_restore_point)

        return _Master(transfer)

    async def _run_script(
        self, script: str, arguments: Sequence[str], source: Source, sink: Sink, *, on_log: Sink = discard
    ) -> str:
        async def send(chunk: bytes) -> None:
            if not await program.send(chunk):
                await trio.sleep_forever()

        async def feed() -> None:
            await source(send)
            await program.close_input()

        async def drain() -> None:
            while chunk := await program.receive():
                await sink(chunk)
            await program.finish()

        log, command = bytearray(), self.container.command(script, *arguments)
        async with open_program(command, seconds=1_800, on_stderr=log.extend, stdin=subprocess.PIPE) as program:
            await run_beside(drain, feed)
        text = log[-32768:].decode(errors="replace")
        if status := program.process.returncode:
            raise ScriptFailed(status, text)
        return text


class _Master:
    """Serves one transfer in a thread, and stands in for the command's WebSocket."""

    def __init__(self, transfer: Callable[[DumpConnection], Awaitable[Done | Failed]]) -> None:
        self.open = True
        self._to_client, self._to_master = queue.Queue[bytes](), queue.Queue[bytes | None]()
        self._thread = threading.Thread(target=trio.run, args=[self._serve, transfer], daemon=True)

    def __enter__(self) -> _Master:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._to_master.put(None)
        self._thread.join()

    def send(self, channel: int, data: bytes) -> None:
        self._to_master.put(bytes([channel]) + data)

    def received(self) -> Iterator[tuple[int, bytes]]:
        message = self._to_client.get()
        self.open = bool(message)
        if message:
            yield message[0], message[1:]

    async def _serve(self, transfer: Callable[[DumpConnection], Awaitable[Done | Failed]]) -> None:
        async def send(message: bytes) -> None:
            self._to_client.put(message)

        receive = partial(trio.to_thread.run_sync, self._to_master.get, abandon_on_cancel=True)
        client = DumpConnection(cast(Any, SimpleNamespace(send=send, receive=receive)))
        try:
            with contextlib.suppress(ClientGone):
                await client.serve(partial(transfer, client))
        finally:
            self._to_client.put(b"")


if __name__ == "__main__":
    from tests.kubernetes import install

    _INSTALLED.mkdir(parents=True, exist_ok=True)
    for each, package in _PACKAGES.items():
        if each not in _PREFIXES and not (_INSTALLED / each).exists():
            asyncio.run(install.main(package, (_INSTALLED / each).resolve(), with_dependencies=True))
