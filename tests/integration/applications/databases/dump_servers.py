"""Real servers as the sources and targets of dumps, and the import command without a cluster.

`make dump-servers` runs this module, which installs the servers that only the slow tests need.
"""

from __future__ import annotations

import asyncio
import contextlib
import io
import subprocess
import tempfile
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import IO, Any, cast

import pytest

from orchestr8.applications.databases.engines import ENGINES
from orchestr8.cli.applications.databases import dumps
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
    """Runs the command's scripts in a container instead of a pod."""

    def __init__(self, container: Container, name: str) -> None:
        self.container, self.name = container, name
        self.is_postgres = self._is_postgres = name.startswith("postg")
        self._name, self._cluster = "db", cast(Any, SimpleNamespace(namespace="default"))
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

    def _take_restore_point(self, *, must_ask: bool) -> str:
        return ""

    def _run(
        self, script: str, arguments: list[str], source: Iterable[bytes], log: bytearray | None = None
    ) -> Iterator[bytes]:
        def feed(stdin: IO[bytes]) -> None:
            try:
                with contextlib.suppress(BrokenPipeError), stdin:
                    stdin.writelines(source)
            except Exception as error:  # noqa: BLE001 (raised again below)
                failures.append(error)

        failures: list[Exception] = []
        command, pipe = self.container.command(script, *arguments), subprocess.PIPE
        with tempfile.TemporaryFile() as errors:
            with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=errors) as process:
                assert process.stdout is not None
                (feeder := threading.Thread(target=feed, args=[process.stdin], daemon=True)).start()
                while chunk := process.stdout.read(65536):
                    yield chunk
                feeder.join()
            errors.seek(0)
            (log := bytearray() if log is None else log).extend(errors.read()[-32768:])
        if failures:
            raise failures[0]
        if process.returncode:
            raise dumps._ScriptFailed(process.returncode, log.decode(errors="replace"))


if __name__ == "__main__":
    from tests.kubernetes import install

    _INSTALLED.mkdir(parents=True, exist_ok=True)
    for each, package in _PACKAGES.items():
        if each not in _PREFIXES and not (_INSTALLED / each).exists():
            asyncio.run(install.main(package, (_INSTALLED / each).resolve(), with_dependencies=True))
