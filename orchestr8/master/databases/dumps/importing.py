"""Imports a dump whole, or changes nothing. It reads the dump twice: to check it, and to load it."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import NamedTuple, Protocol

from orchestr8.applications.databases.dumps import scripts
from orchestr8.applications.databases.dumps.messages import Ask, DataEntry, Done, Failed, Importing, Irreversible
from orchestr8.applications.databases.dumps.postgres import REFUSED_SETTING
from orchestr8.applications.databases.dumps.postgres_settings import TargetDatabase, quote_name
from orchestr8.applications.databases.dumps.translation import UnusableStatement
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.master.databases.dumps.child import Decompression, Title, Translation
from orchestr8.master.databases.dumps.filters import run_filter
from orchestr8.master.databases.dumps.streams import (
    RunScript,
    ScriptFailed,
    Sink,
    Source,
    discard,
    no_input,
    read_start,
    read_text,
)
from orchestr8.util.compression import compression_of

_SKIPPABLE = re.compile(r"(?i)(alter|comment|create(?! table)|security|set) ")
_DATA_ENTRY = re.compile(r"^(\d{1,10}); \d+ \d+ (TABLE DATA|BLOBS|LARGE OBJECTS) ", re.MULTILINE)
_TITLE_CHARS = 200


class DumpOptions(NamedTuple):
    """``skipped`` has the first words of statements to leave out."""

    is_postgres: bool
    is_directory: bool
    replace: bool
    skipped: tuple[str, ...]


class DumpClient(Protocol):
    """The side that has the file."""

    async def read(self, entries: Sequence[DataEntry], sink: Sink) -> None: ...
    async def ask(self, question: Ask) -> None: ...
    async def send(self, message: Importing | Irreversible) -> None: ...


class DumpImport:
    def __init__(self, options: DumpOptions, client: DumpClient, run_script: RunScript) -> None:
        self._options, self._client, self._run_script = options, client, run_script
        self._titles: dict[int, str] = {}  # of the statements that the user could skip, by line
        self._has_begun = False
        self.point = ""

    async def run(self, take_restore_point: Callable[[], Awaitable[str]]) -> Done | Failed:
        try:
            return await self._import(take_restore_point)
        except UnusableStatement as error:
            return Failed(error.message, skip=error.title)
        except ScriptFailed as error:
            if self._has_begun and error.status >= scripts.MAY_HAVE_IMPORTED:  # or killed
                return Failed(error.message, may_have_changed=True)
            return self._advise(error.message)
        except Orchestr8Error as error:
            return Failed(error.message, may_have_changed=self._has_begun and not isinstance(error, BadRequest))

    async def _import(self, take_restore_point: Callable[[], Awaitable[str]]) -> Done:
        options, target, warnings = self._options, None, list[str]()
        if options.is_postgres:
            target = TargetDatabase.parse(await read_text(self._script(scripts.DESCRIBE_POSTGRES, no_input)))
        translation = Translation(target, options.replace, options.skipped)
        checked = await run_filter(translation, await self._open(has_data=False), discard)
        if options.replace:
            await self._client.ask(Ask("replace"))
        self.point = await take_restore_point()
        if not self.point:
            await self._client.ask(Ask("withoutRestorePoint"))
        await self._client.send(Importing(self.point))
        dump = await self._open(has_data=True)

        async def translate(sink: Sink) -> None:
            warnings.extend((await run_filter(translation, dump, sink, self._remember_title)).warnings)

        script = scripts.IMPORT_POSTGRES if options.is_postgres else scripts.IMPORT_MARIADB
        arguments = ["replace" if options.replace else "", *checked.script_arguments]
        self._has_begun = True
        log = await self._run_script(script, arguments, translate, discard, on_log=self._watch_log)
        return Done(tuple(warnings), tuple(re.findall(rf"WARNING: +{REFUSED_SETTING}([\w.]+)", log)))

    async def _open(self, *, has_data: bool) -> Source:
        """Return the dump as SQL. An archive is faster to read without its data."""
        options = [] if has_data else ["--schema-only"]
        file: Source = partial(self._client.read, ())
        if self._options.is_directory:
            if not self._options.is_postgres:
                raise BadRequest("it is a directory: use one file from mariadb-dump or mysqldump")
            listing = await read_text(self._script(scripts.LIST_POSTGRES_ARCHIVE, file)) if has_data else ""
            entries = [(int(number), kind != "TABLE DATA") for number, kind in _DATA_ENTRY.findall(listing)]
            return self._script(scripts.CONVERT_POSTGRES_ARCHIVE, partial(self._client.read, entries), "-Ft", *options)
        if compression := compression_of(start := await read_start(file)):
            file = partial(_decompress, compression, file)
            start = await read_start(file)
        if start.startswith((b"\x28\xb5\x2f\xfd", b"\x04\x22\x4d\x18", b"PK\x03\x04")):
            raise BadRequest("it is compressed with zstd, lz4 or zip: decompress it first")
        if not start.startswith((b"PGDMP", b"toc.dat")):
            return file
        if not self._options.is_postgres:
            raise BadRequest("it is for another server: import it into a postgres database")
        options.append("-Fc" if start.startswith(b"PGDMP") else "-Ft")
        return self._script(scripts.CONVERT_POSTGRES_ARCHIVE, file, *options)

    def _script(self, script: str, source: Source, *arguments: str) -> Source:
        async def run(sink: Sink) -> None:
            await self._run_script(script, arguments, source, sink)

        return run

    async def _watch_log(self, log: bytes) -> None:
        if scripts.IRREVERSIBLE.encode() in log:
            await self._client.send(Irreversible())

    def _remember_title(self, title: Title) -> None:
        self._titles.pop(title.line, None)
        if len(title.words) <= _TITLE_CHARS and _SKIPPABLE.match(title.words):
            self._titles[title.line] = title.words

    def _advise(self, error: str) -> Failed:
        line = re.match(r"(?:ERROR \d+ \(\w+\) at )?line (\d{1,18})\b", error)
        skip = self._titles.get(int(line[1]), "") if line else ""
        if "already exists" in error or error == scripts.NOT_EMPTY:
            return Failed(error, needs_replace=True)
        if "max_locks_per_transaction" in error:
            hint = "the dump has many tables, so restart the database after this"
            return Failed(error, hint=hint, admin_sql="alter system set max_locks_per_transaction = 4096")
        if "unsupported version" in error:
            hint = "a newer pg_dump wrote it: upgrade the database, or convert the dump with that version's pg_restore"
            return Failed(error, hint=hint)
        if name := re.search(r'permission denied to create extension "([\w-]+)"', error):
            return Failed(error, hint="if you trust it", admin_sql=f"create extension {quote_name(name[1])}")
        if re.search(r"is not available|could not open extension control file", error):
            return Failed(error, hint="create the database with an image that has this extension", skip=skip)
        return Failed(error, skip=skip)


async def _decompress(compression: str, source: Source, sink: Sink) -> None:
    await run_filter(Decompression(compression), source, sink)
