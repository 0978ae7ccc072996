"""Stream a dump between a local file and the programs in a database's pod."""

from __future__ import annotations

import gzip
import json
import lzma
import re
import sys
import zlib
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import chain
from pathlib import Path
from shlex import quote

import click

from orchestr8.applications.databases.dumps import scripts
from orchestr8.applications.databases.dumps.mariadb import MariadbTranslator
from orchestr8.applications.databases.dumps.postgres import REFUSED_SETTING, PostgresTranslator
from orchestr8.applications.databases.dumps.postgres_settings import TargetDatabase, quote_name
from orchestr8.applications.databases.dumps.translation import Translator
from orchestr8.applications.databases.engines import POSTGRES
from orchestr8.applications.databases.objects import CONTAINER, Database
from orchestr8.cli.applications.databases.dump_directory import CONTENTS, as_tar, data_files
from orchestr8.cli.applications.databases.lookup import DATABASES_PATH
from orchestr8.cli.data.volumes.tar_files import open_decompressed
from orchestr8.cli.objects.containers.exec import exec_path, exit_code
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.cli.transport.websocket import STATUS, STDERR, STDIN, STDOUT, Channels
from orchestr8.errors import BadRequest, Unavailable
from orchestr8.util.atomic_files import replacing
from orchestr8.util.terminal_text import sanitized

_CHUNK_BYTES, _READ_BYTES, _ERROR_CHARS = 32 * 1024, 256 * 1024, 1_000


class _ScriptFailed(BadRequest):
    def __init__(self, status: int, log: str) -> None:
        first = re.search(r"^(psql:\S* )?ERROR\b", log, re.MULTILINE)
        text = log[first.start() if first else 0 :].replace("psql:<stdin>:", "line ").strip()[:_ERROR_CHARS]
        super().__init__(sanitized(text) or f"the client exited with code {status}")
        self.status = status


class DumpTransfer:
    def __init__(self, cluster: Cluster, database: Database, pod: str) -> None:
        if database.engine_name == "valkey":
            hint = (
                f"to save its files: orchestr8 volume backup {quote(database.claim)} -n {cluster.namespace} -o data.tar"
            )
            raise Failure("only PostgreSQL and MariaDB have dumps", hint, 2)
        self._cluster = cluster
        self._name = database.name
        self._is_postgres = database.engine_name == POSTGRES
        self._path = cluster.path(ResourceRef(cluster.find("pods"), pod), "exec")

    def export_dump(self, path: Path | None) -> None:
        script = scripts.EXPORT_POSTGRES if self._is_postgres else scripts.EXPORT_MARIADB
        with ExitStack() as stack:
            file = stack.enter_context(replacing(path, 0o600)) if path else sys.stdout.buffer
            suffix = path.suffix if path else ""
            target = stack.enter_context(gzip.GzipFile("", "wb", 6, file)) if suffix == ".gz" else file
            target.writelines(self._run(script, ["-Fc"] if suffix == ".dump" else [], ()))

    def import_dump(self, path: Path, *, replace: bool, yes: bool, skipped: Sequence[str] = ()) -> None:
        """``skipped`` has the first words of statements to leave out."""
        script = scripts.IMPORT_POSTGRES if self._is_postgres else scripts.IMPORT_MARIADB
        undo, log = "", bytearray()
        translator: Translator | None = None
        try:
            target = TargetDatabase.parse(self._output(scripts.DESCRIBE_POSTGRES, ())) if self._is_postgres else None
            translator = _translator(self._read(path, has_data=False), target, replace, skipped)
            deque(translator.translate(), maxlen=0)  # checks the file
            arguments = ["replace" if replace else "", *translator.script_arguments()]
            if replace and not yes:
                confirm(f"Replace everything in database {self._name} with {path}?")
            undo = self._take_restore_point(must_ask=replace and not yes)
            echo(f"Importing {path}...", err=True)
            translator = _translator(self._read(path, has_data=True), target, replace, skipped)
            deque(self._run(script, arguments, translator.translate(), log), maxlen=0)
        except KeyboardInterrupt:
            if scripts.IRREVERSIBLE.encode() in log:
                echo("\nThe import can no longer be cancelled, and finishes in the database.", err=True)
            else:
                echo("\nThe import is cancelled, and changes nothing, unless it was just finishing.", err=True)
            if undo:
                click.echo(f"To return to the data from before it: {undo}", err=True)
            raise
        except (BadRequest, EOFError, OSError, lzma.LZMAError, zlib.error) as error:
            if isinstance(error, _ScriptFailed) and error.status >= scripts.MAY_HAVE_IMPORTED:  # or killed
                raise Failure(f"the import was interrupted, and may have changed data: {error}", undo) from error
            hint = self._advise(str(error), translator.titles if translator else {})
            message = f"cannot import {path}, so nothing was changed: {error}"
            raise Failure(sanitized(message), sanitized(hint)) from error
        warnings = translator.warnings()
        if refused := re.findall(rf"WARNING: +{REFUSED_SETTING}([\w.]+)", log.decode(errors="replace")):
            warnings.append(
                f"left out settings that need a superuser or that this server rejects: {', '.join(refused)}. To set "
                f"one: {self._admin_command('alter database app set NAME = VALUE')}"
            )
        printing.print_warnings(warnings)
        echo(f"Imported {path} into database {self._name}." + (f" To undo that:\n  {undo}" if undo else ""))

    def _admin_command(self, sql: str) -> str:
        return f"orchestr8 database shell {quote(self._name)} -n {self._cluster.namespace} --admin -- -c {quote(sql)}"

    def _advise(self, error: str, titles: Mapping[int, str]) -> str:
        """Return the next step after an error, given the first words of the statement in each line."""
        line = re.match(r"(?:ERROR \d+ \(\w+\) at )?line (\d{1,18})\b", error)
        title = titles.get(int(line[1]), "") if line else ""
        skip = f"to import without this statement, add --skip {quote(title)}" if title else ""
        if "already exists" in error:
            return "to discard the database's contents first, add --replace"
        if "max_locks_per_transaction" in error:
            raise_limit = self._admin_command("alter system set max_locks_per_transaction = 4096")
            return f"the dump has many tables, so restart the database after this: {raise_limit}"
        if "unsupported version" in error:
            return "a newer pg_dump wrote it: upgrade the database, or convert the dump with that version's pg_restore"
        if name := re.search(r'permission denied to create extension "([\w-]+)"', error):
            return f"if you trust it: {self._admin_command(f'create extension {quote_name(name[1])}')}"
        if re.search(r"is not available|could not open extension control file", error):
            return "create the database with an --image that has this extension" + (f"; or {skip}" if skip else "")
        return skip if re.match(r"(?i)(alter|comment|create(?! table)|security|set) ", title) else ""

    def _take_restore_point(self, *, must_ask: bool) -> str:
        """Return the command that goes back to the point, or "" if the volume has no snapshots."""
        namespace = self._cluster.namespace
        response = self._cluster.api.request("POST", f"{DATABASES_PATH}/{namespace}/{self._name}/restore-point", {})
        if point := json.loads(response.body)["id"]:
            return f"orchestr8 rollback deploy/{quote(self._name)} -n {namespace} --with-data --to-point {quote(point)}"
        printing.print_warnings(["the volume has no snapshots, so only a backup can undo a successful import"])
        if must_ask:
            confirm("Continue without a restore point?")
        return ""

    def _read(self, path: Path, *, has_data: bool) -> Iterator[bytes]:
        """Yield the dump as SQL. An archive is faster to read without its data."""
        options = [] if has_data else ["--schema-only"]
        if path.is_dir():
            if not self._is_postgres:
                raise BadRequest("it is a directory: use one file from mariadb-dump or mysqldump")
            listing = self._output(scripts.LIST_POSTGRES_ARCHIVE, as_tar(path, [CONTENTS])) if has_data else ""
            archive = as_tar(path, chain([CONTENTS], data_files(path, listing)))
            yield from self._run(scripts.CONVERT_POSTGRES_ARCHIVE, ["-Ft", *options], archive)
            return
        with open_decompressed(path) as file:
            start = file.read(8)
            chunks = chain([start], iter(partial(file.read, _READ_BYTES), b""))
            if start.startswith((b"\x28\xb5\x2f\xfd", b"\x04\x22\x4d\x18", b"PK\x03\x04")):
                raise BadRequest("it is compressed with zstd, lz4 or zip: decompress it first")
            if not start.startswith((b"PGDMP", b"toc.dat")):
                yield from chunks
            elif self._is_postgres:
                options.append("-Fc" if start.startswith(b"PGDMP") else "-Ft")
                yield from self._run(scripts.CONVERT_POSTGRES_ARCHIVE, options, chunks)
            else:
                raise BadRequest("it is for another server: import it into a postgres database")

    def _output(self, script: str, source: Iterable[bytes]) -> str:
        return b"".join(self._run(script, [], source)).decode(errors="replace")

    def _run(
        self, script: str, arguments: list[str], source: Iterable[bytes], log: bytearray | None = None
    ) -> Iterator[bytes]:
        """Yield a script's output while it reads ``source``, and put its errors in ``log``.

        Raises _ScriptFailed or Unavailable.
        """

        def receive() -> None:
            for channel, data in channels.received():
                received.get(channel, bytearray()).extend(data)
            del received[STDERR][:-_CHUNK_BYTES]
            if not channels.open:
                raise Unavailable("the connection to the database was lost, so the outcome is unknown")

        received = {STDOUT: bytearray(), STDERR: bytearray() if log is None else log, STATUS: bytearray()}
        chunks = _join_chunks(source)
        path = exec_path(self._path, ["sh", "-ec", script, "sh", *arguments], CONTAINER, with_stdin=True)
        with Channels(self._cluster.api, path) as channels:
            while not received[STATUS]:
                chunk = next(chunks, None)
                try:
                    if chunk is None:
                        receive()
                    elif chunk:
                        channels.send(STDIN, chunk, receive)
                    else:
                        channels.close_channel(STDIN)
                except Unavailable:
                    if chunk is None and not received[STATUS]:
                        raise
                    chunks = iter(())  # the script may have exited, with its status still unread
                yield bytes(received[STDOUT])
                received[STDOUT].clear()
        if status := exit_code(json.loads(received[STATUS])):
            raise _ScriptFailed(status, received[STDERR].decode(errors="replace"))


def _translator(
    dump: Iterable[bytes], target: TargetDatabase | None, replace: bool, skipped: Sequence[str]
) -> Translator:
    if target is None:
        return MariadbTranslator(dump, skipped=skipped)
    return PostgresTranslator(dump, target, replace=replace, skipped=skipped)


def _join_chunks(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yield chunks that fit in a message, and then an empty one."""
    pending = bytearray()
    for piece in pieces:
        pending += piece
        while len(pending) > _CHUNK_BYTES:
            yield bytes(pending[:_CHUNK_BYTES])
            del pending[:_CHUNK_BYTES]
    yield from (bytes(pending), b"") if pending else (b"",)
