"""SQLite databases in the states that a live copy can catch."""

from __future__ import annotations

import contextlib
import shutil
import sqlite3
from collections.abc import Iterator
from pathlib import Path

PAGE_BYTES = 4096
ADD_ROWS = """
with recursive n(i) as (select 1 union all select i + 1 from n where i < 300)
insert into t select hex(randomblob(12)), randomblob(900) from n
"""


@contextlib.contextmanager
def open_database(path: Path, journal_mode: str = "wal") -> Iterator[sqlite3.Connection]:
    """Yield a new database of 100 pages, all of which are in its main file."""
    with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as database:
        database.executescript(f"""
            pragma synchronous=off; pragma journal_mode={journal_mode}; create table t(k, v); create index i on t(k);
            {ADD_ROWS}; pragma wal_checkpoint(truncate)
        """)
        yield database


def create_database(path: Path, script: str = "") -> None:
    with open_database(path) as database:
        database.executescript(script)


def create_torn_database(path: Path) -> None:
    """Create what a copy holds if a checkpoint ran when it had read half of the file."""
    with open_database(path) as database:
        before = path.read_bytes()
        database.execute(ADD_ROWS)
    half = len(before) // PAGE_BYTES // 2 * PAGE_BYTES
    path.write_bytes(before[:half] + path.read_bytes()[half:])


def copy_database(source: Path, destination: Path, *suffixes: str) -> None:
    for suffix in ("", *suffixes):
        shutil.copy(f"{source}{suffix}", f"{destination}{suffix}")
