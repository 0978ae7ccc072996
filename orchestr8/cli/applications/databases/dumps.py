"""Stream a dump between a local file and a master, which does the work (master/databases/dumps/)."""

from __future__ import annotations

import gzip
import lzma
import sys
import zlib
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import chain
from pathlib import Path
from shlex import quote
from urllib.parse import urlencode

import click
import msgspec

from orchestr8.api.cluster.upgrade_gate import Feature
from orchestr8.applications.databases.dumps import messages
from orchestr8.applications.databases.dumps.messages import CHUNK_BYTES, DataEntry, Done, DumpMessage, Failed
from orchestr8.applications.databases.objects import Database
from orchestr8.cli.applications.databases.dump_directory import CONTENTS, as_tar, data_files
from orchestr8.cli.applications.databases.lookup import DATABASES_PATH
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.cli.transport.websocket import STDIN, STDOUT, Channels
from orchestr8.errors import BadRequest, Unavailable
from orchestr8.util import heap
from orchestr8.util.atomic_files import replacing
from orchestr8.util.terminal_text import sanitized

_MESSAGES = msgspec.json.Decoder(DumpMessage)


class DumpTransfer:
    def __init__(self, cluster: Cluster, database: Database) -> None:
        if database.engine_name == "valkey":
            hint = (
                f"to save its files: orchestr8 volume backup {quote(database.claim)} -n {cluster.namespace} -o data.tar"
            )
            raise Failure("only PostgreSQL and MariaDB have dumps", hint, 2)
        cluster.require_upgraded(Feature.DUMPS)
        heap.keep_large_buffers()
        self._cluster = cluster
        self._name = database.name
        self._undo = ""
        self._is_irreversible = False

    def export_dump(self, path: Path | None, pod: str = "") -> None:
        """``pod`` names a server that runs on a copy of the data."""
        suffix = path.suffix if path else ""
        with ExitStack() as stack:
            file = stack.enter_context(replacing(path, 0o600)) if path else sys.stdout.buffer
            target = stack.enter_context(gzip.GzipFile("", "wb", 6, file)) if suffix == ".gz" else file
            channels = stack.enter_context(self._connect("export", archive=suffix == ".dump", pod=pod))
            for message in _receive(channels):
                if isinstance(message, bytes):
                    target.write(message)
                elif isinstance(message, Failed):
                    raise BadRequest(sanitized(message.message))
                elif isinstance(message, Done):
                    return

    def import_dump(self, path: Path, *, replace: bool, yes: bool, skipped: Sequence[str] = ()) -> None:
        """``skipped`` has the first words of statements to leave out."""
        try:
            with self._connect("import", directory=path.is_dir(), replace=replace, skip=skipped) as channels:
                result = self._upload(channels, path, must_ask=replace and not yes)
        except KeyboardInterrupt:
            if self._is_irreversible:
                echo("\nThe import can no longer be cancelled, and finishes in the database.", err=True)
            else:
                echo("\nThe import is cancelled, and changes nothing, unless it was just finishing.", err=True)
            if self._undo:
                click.echo(f"To return to the data from before it: {self._undo}", err=True)
            raise
        except (BadRequest, EOFError, OSError, lzma.LZMAError, zlib.error) as error:
            result = Failed(str(error))
        if isinstance(result, Failed):
            raise self._explain(path, result)
        warnings = list(result.warnings)
        if refused := ", ".join(result.refused_settings):
            warnings.append(
                f"left out settings that need a superuser or that this server rejects: {refused}. To set "
                f"one: {self._admin_command('alter database app set NAME = VALUE')}"
            )
        printing.print_warnings(warnings)
        echo(f"Imported {path} into database {self._name}." + (f" To undo that:\n  {self._undo}" if self._undo else ""))

    def _connect(self, verb: str, **query: object) -> Channels:
        path = f"{DATABASES_PATH}/{self._cluster.namespace}/{self._name}/{verb}"
        return Channels(self._cluster.api, f"{path}?{urlencode(query, doseq=True)}")

    def _upload(self, channels: Channels, path: Path, *, must_ask: bool) -> Done | Failed:
        chunks: Iterator[bytes] = iter(())
        received = _receive(channels)
        while not isinstance(message := next(received), Done | Failed):
            match message:
                case messages.Open(entries):
                    chunks = _read_dump(path, entries)
                case messages.Read():
                    channels.send(STDIN, next(chunks, b""))
                case messages.Ask(question):
                    self._ask(question, path, must_ask=must_ask)
                    channels.send(STDIN, b"")
                case messages.Importing(point):
                    arguments = f"deploy/{quote(self._name)} -n {self._cluster.namespace}"
                    self._undo = point and f"orchestr8 rollback {arguments} --with-data --to-point {quote(point)}"
                    echo(f"Importing {path}...", err=True)
                case messages.Irreversible():
                    self._is_irreversible = True
        return message

    def _ask(self, question: str, path: Path, *, must_ask: bool) -> None:
        text = f"Replace everything in database {self._name} with {path}?"
        if question != "replace":
            printing.print_warnings(["the volume has no snapshots, so only a backup can undo a successful import"])
            text = "Continue without a restore point?"
        if must_ask:
            confirm(text)

    def _explain(self, path: Path, failed: Failed) -> Failure:
        if failed.may_have_changed:
            return Failure(
                sanitized(f"the import was interrupted, and may have changed data: {failed.message}"), self._undo
            )
        hints = (
            f"{failed.hint}: {self._admin_command(failed.admin_sql)}" if failed.admin_sql else failed.hint,
            "to discard the database's contents first, add --replace" if failed.needs_replace else "",
            f"to import without this statement, add --skip {quote(failed.skip)}" if failed.skip else "",
        )
        message = f"cannot import {path}, so nothing was changed: {failed.message}"
        return Failure(sanitized(message), sanitized("; or ".join(filter(None, hints))))

    def _admin_command(self, sql: str) -> str:
        return f"orchestr8 database shell {quote(self._name)} -n {self._cluster.namespace} --admin -- -c {quote(sql)}"


def _receive(channels: Channels) -> Iterator[DumpMessage | bytes]:
    """Yield the master's messages and an export's data. Raises Unavailable once the connection has closed."""
    while channels.open:
        for channel, data in channels.received():
            yield data if channel == STDOUT else _MESSAGES.decode(data)
    raise Unavailable("the connection to the database was lost, so the outcome is unknown")


def _read_dump(path: Path, entries: Sequence[DataEntry]) -> Iterator[bytes]:
    if not path.is_dir():
        with path.open("rb") as file:
            yield from iter(partial(file.read, CHUNK_BYTES), b"")
        return
    pending = bytearray()
    for piece in as_tar(path, chain([CONTENTS], data_files(path, entries))):
        pending += piece
        while len(pending) > CHUNK_BYTES:
            yield bytes(pending[:CHUNK_BYTES])
            del pending[:CHUNK_BYTES]
    yield bytes(pending)
