"""Runs a dump through the child process (child.py)."""

from __future__ import annotations

import math
import sys
from collections.abc import Callable
from pathlib import Path
from subprocess import PIPE

import msgspec
import trio

import orchestr8
from orchestr8 import limits
from orchestr8.applications.databases.dumps.translation import UnusableStatement
from orchestr8.errors import Unavailable
from orchestr8.master.databases.dumps import child
from orchestr8.master.databases.dumps.child import Decompression, FilterOutcome, Report, Title, Translation
from orchestr8.master.databases.dumps.streams import Sink, Source, run_beside
from orchestr8.util.async_programs import open_program
from orchestr8.util.limited_programs import with_memory_limit

_TRANSLATION_BYTES, _DECOMPRESSION_BYTES, _REPORT_BYTES = 1_024 * limits.MIB, 256 * limits.MIB, 4 * limits.MIB
_REPORTS = msgspec.json.Decoder(Report)


async def run_filter(
    request: Translation | Decompression, source: Source, sink: Sink, on_title: Callable[[Title], None] | None = None
) -> FilterOutcome:
    """Raises UnusableStatement if the child refuses the dump, and the errors of ``source``."""
    outcome, pending = FilterOutcome(child.TOO_LARGE), bytearray()  # only the kernel ends the child without a report

    def read_reports(chunk: bytes) -> None:
        nonlocal outcome
        *lines, rest = (pending + chunk).split(b"\n")
        pending[:] = rest[:_REPORT_BYTES]
        for line in lines:
            try:
                report = _REPORTS.decode(line)
            except (msgspec.DecodeError, UnicodeDecodeError):
                outcome = FilterOutcome(f"it could not be read: {line[:200].decode(errors='replace')}")  # a traceback
                continue
            if isinstance(report, FilterOutcome):
                outcome = report
            elif on_title is not None:
                on_title(report)

    async def send(chunk: bytes) -> None:
        if not await program.send(chunk):
            await trio.sleep_forever()  # the child has exited, and its report says why

    async def feed() -> None:
        await source(send)
        await program.close_input()

    async def drain() -> None:
        while chunk := await program.receive():
            await sink(chunk)
        await program.finish()

    command = (sys.executable, "-P", "-B", "-m", child.__name__, msgspec.json.encode(request).decode())
    limited = with_memory_limit(
        command, _TRANSLATION_BYTES if isinstance(request, Translation) else _DECOMPRESSION_BYTES
    )
    environment = {"PYTHONPATH": str(Path(orchestr8.__file__).parents[1])}
    try:
        # The child only follows its input and output, and ends with the client's connection.
        async with open_program(
            limited, seconds=math.inf, on_stderr=read_reports, stdin=PIPE, env=environment
        ) as program:
            await run_beside(drain, feed)
    except OSError as error:
        raise Unavailable(f"this master cannot start a process to read the dump: {error}") from error
    if outcome.error:
        raise UnusableStatement(outcome.error, outcome.skip)
    return outcome
