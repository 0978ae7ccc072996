"""The child process that decompresses or translates a dump, from its standard input to its standard output.

A dump decides how much time and memory that takes, so it cannot run in the master. Its argument is a ``Translation``
or a ``Decompression``. It writes each ``Report`` as a line to its standard error.
"""

from __future__ import annotations

import lzma
import os
import sys
import zlib
from collections.abc import Iterator
from functools import partial
from typing import Any

import msgspec

from orchestr8.applications.databases.dumps.mariadb import MariadbTranslator
from orchestr8.applications.databases.dumps.messages import CHUNK_BYTES
from orchestr8.applications.databases.dumps.postgres import PostgresTranslator
from orchestr8.applications.databases.dumps.postgres_settings import TargetDatabase
from orchestr8.applications.databases.dumps.translation import UnusableStatement
from orchestr8.errors import BadRequest
from orchestr8.util.compression import decompressing

TOO_LARGE = "one of its rows or statements needs more memory than an import may use: load it with the database's client"
_NICENESS = 10


class Decompression(msgspec.Struct, frozen=True, tag=True):
    compression: str


class Translation(msgspec.Struct, frozen=True, tag=True):
    """``target`` is None for MariaDB."""

    target: TargetDatabase | None
    replace: bool
    skipped: tuple[str, ...]


class Title(msgspec.Struct, frozen=True, tag=True):
    line: int
    words: str


class FilterOutcome(msgspec.Struct, frozen=True, tag=True):
    """The last report. Leaving out the statements that begin with ``skip`` avoids the ``error``."""

    error: str = ""
    skip: str = ""
    script_arguments: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


Report = Title | FilterOutcome


def _report(report: Report) -> None:
    # Names from the dump may contain surrogates, which JSON cannot encode.
    fields = {name: _encodable(value) for name, value in msgspec.structs.asdict(report).items()}
    sys.stderr.buffer.write(msgspec.json.encode(type(report)(**fields)) + b"\n")
    sys.stderr.buffer.flush()


def _encodable(value: Any) -> Any:
    if isinstance(value, str):
        return value.encode(errors="surrogateescape").decode(errors="replace")
    return tuple(map(_encodable, value)) if isinstance(value, tuple) else value


def _decompress(request: Decompression) -> FilterOutcome:
    with decompressing(request.compression, sys.stdin.buffer) as file:
        sys.stdout.buffer.writelines(iter(partial(file.read, CHUNK_BYTES), b""))
    return FilterOutcome()


def _translate(request: Translation) -> FilterOutcome:
    dump: Iterator[bytes] = iter(partial(sys.stdin.buffer.read, CHUNK_BYTES), b"")
    translator = (
        MariadbTranslator(dump, skipped=request.skipped)
        if request.target is None
        else PostgresTranslator(dump, request.target, replace=request.replace, skipped=request.skipped)
    )
    translator.on_title = lambda line, words: _report(Title(line, words))
    sys.stdout.buffer.writelines(translator.translate())
    return FilterOutcome(script_arguments=tuple(translator.script_arguments()), warnings=tuple(translator.warnings()))


def main() -> None:
    os.nice(_NICENESS)
    request = msgspec.json.decode(sys.argv[1], type=Translation | Decompression)
    try:
        outcome = _translate(request) if isinstance(request, Translation) else _decompress(request)
    except UnusableStatement as error:
        outcome = FilterOutcome(error.message, error.title)
    except (BadRequest, EOFError, OSError, lzma.LZMAError, zlib.error) as error:
        outcome = FilterOutcome(str(error))
    except MemoryError:
        outcome = FilterOutcome(TOO_LARGE)
    _report(outcome)


if __name__ == "__main__":
    main()
