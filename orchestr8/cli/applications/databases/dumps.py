"""Stream a dump between a local file and the programs in a database's pod."""

from __future__ import annotations

import gzip
import io
import json
import lzma
import re
import sys
import zlib
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from pathlib import Path
from shlex import quote

from orchestr8.applications.databases import dump_scripts
from orchestr8.applications.databases.dump_text import translate_mariadb_dump, translate_postgres_dump
from orchestr8.applications.databases.engines import POSTGRES
from orchestr8.applications.databases.objects import CONTAINER, Database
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

_CHUNK_BYTES, _ERROR_CHARS = 32 * 1024, 1_000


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
        script = dump_scripts.EXPORT_POSTGRES if self._is_postgres else dump_scripts.EXPORT_MARIADB
        with ExitStack() as stack:
            file = stack.enter_context(replacing(path, 0o600)) if path else sys.stdout.buffer
            suffix = path.suffix if path else ""
            target = stack.enter_context(gzip.GzipFile("", "wb", 6, file)) if suffix == ".gz" else file
            target.writelines(self._run(script, ["-Fc"] if suffix == ".dump" else [], ()))

    def import_dump(self, path: Path, *, replace: bool, yes: bool) -> None:
        script = dump_scripts.IMPORT_POSTGRES if self._is_postgres else dump_scripts.IMPORT_MARIADB
        extensions = set[str]()
        undo = ""
        where = f"{quote(self._name)} -n {self._cluster.namespace}"
        try:
            deque(self._translate(path, extensions, "--schema-only"), maxlen=0)  # checks the file
            if replace and not yes:
                confirm(f"Replace everything in database {self._name} with {path}?")
            undo = self._take_restore_point(must_ask=replace and not yes)
            echo(f"Importing {path}...", err=True)
            arguments = ["replace" if replace else "", " ".join(extensions)]
            deque(self._run(script, arguments, self._translate(path, extensions)), maxlen=0)
        except (BadRequest, EOFError, OSError, lzma.LZMAError, zlib.error) as error:
            if isinstance(error, _ScriptFailed) and error.status >= dump_scripts.MAY_HAVE_IMPORTED:  # or killed
                raise Failure(f"the import was interrupted, and may have changed data: {error}", undo) from error
            hint = "to discard the database's contents first, add --replace" if "already exists" in str(error) else ""
            if name := re.search(r'permission denied to create extension "(\w+)"', str(error)):
                hint = (
                    f"if you trust it: orchestr8 database shell {where} --admin -- -c 'create extension "
                    f"{quote(name[1])}'"
                )
            raise Failure(f"cannot import {path}, so nothing was changed: {error}", hint) from error
        echo(f"Imported {path} into database {self._name}." + (f" To undo that:\n  {undo}" if undo else ""))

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

    def _translate(self, path: Path, extensions: set[str], *archive_options: str) -> Iterator[bytes]:
        with open_decompressed(path) as file:
            lines: Iterable[bytes] = file
            start = file.read(8)
            file.seek(0)
            if start.startswith((b"\x28\xb5\x2f\xfd", b"\x04\x22\x4d\x18", b"PK\x03\x04")):
                raise BadRequest("it is compressed with zstd, lz4 or zip: decompress it first")
            if self._is_postgres and start.startswith((b"PGDMP", b"toc.dat")):
                options = ["-Fc" if start.startswith(b"PGDMP") else "-Ft", *archive_options]
                lines = _split_lines(self._run(dump_scripts.CONVERT_POSTGRES_ARCHIVE, options, file))
            if self._is_postgres:
                yield from translate_postgres_dump(lines, extensions)
            else:
                yield from translate_mariadb_dump(lines)

    def _run(self, script: str, arguments: list[str], source: Iterable[bytes]) -> Iterator[bytes]:
        """Yield a script's output while it reads ``source``. Raises _ScriptFailed or Unavailable."""

        def receive() -> None:
            for channel, data in channels.received():
                received.get(channel, bytearray()).extend(data)
            del received[STDERR][:-_CHUNK_BYTES]
            if not channels.open:
                raise Unavailable("the connection to the database was lost, so the outcome is unknown")

        received = {each: bytearray() for each in (STDOUT, STDERR, STATUS)}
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


def _join_chunks(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yield chunks that fit in a message, and then an empty one."""
    pending = bytearray()
    for piece in pieces:
        pending += piece
        while len(pending) > _CHUNK_BYTES:
            yield bytes(pending[:_CHUNK_BYTES])
            del pending[:_CHUNK_BYTES]
    yield from (bytes(pending), b"") if pending else (b"",)


def _split_lines(chunks: Iterable[bytes]) -> Iterator[bytes]:
    pending = bytearray()
    for piece in (piece for chunk in chunks for piece in io.BytesIO(chunk)):
        pending += piece
        if piece.endswith(b"\n"):
            yield bytes(pending)
            pending.clear()
    yield bytes(pending)
