"""The check of SQLite databases, under the restrictions of the worker's unit."""

from __future__ import annotations

import ctypes
import os
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from orchestr8.backup.restic.messages import TrialReport
from orchestr8.backup.sqlite import checker, databases
from orchestr8.backup.sqlite.databases import DatabaseCollection
from tests import ROOT
from tests.support.backup.databases import (
    ADD_ROWS,
    PAGE_BYTES,
    copy_database,
    create_database,
    create_torn_database,
    open_database,
)
from tests.support.units.restrictions import call_restricted, restricted


async def check(data: Path, is_streamed: bool = False) -> TrialReport:
    work = data.with_name("work")
    work.mkdir()
    collection = DatabaseCollection(work, 1 << 30)
    if is_streamed:
        with tarfile.open(work / "all.tar", "w") as archive:
            for each in data.iterdir():
                archive.add(each, each.name)
        with (work / "all.tar").open("rb") as stream:
            collection.add_archive(stream)
    else:
        collection.add_tree(data, lambda: None)
    return await collection.check()


def overwrite(path: Path, offset: int, content: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(content)


def rewrite_schema(sql: str) -> str:
    return f"pragma writable_schema=on; update sqlite_master set sql='{sql}' where name='i'"


@pytest.fixture
def data(tmp_path: Path) -> Path:
    (tmp_path / "data").mkdir()
    return tmp_path / "data"


@pytest.mark.parametrize("is_streamed", [False, True])
async def test_each_database_is_sound_corrupt_or_unchecked(data: Path, tmp_path: Path, is_streamed: bool) -> None:
    create_database(data / "private")
    os.chown(data / "private", 70, 70)
    (data / "private").chmod(0o400)
    create_database(
        data / "unenforced", "create table c(x check (x)); pragma ignore_check_constraints=on; insert into c values (0)"
    )
    create_torn_database(data / "torn")
    with open_database(tmp_path / "wal") as database:  # a crash in a checkpoint, which only the WAL repairs
        database.execute("update t set v = randomblob(900)")
        overwrite(tmp_path / "wal", 10 * PAGE_BYTES, bytes(PAGE_BYTES))
        copy_database(tmp_path / "wal", data / "with-wal", "-wal")
        copy_database(tmp_path / "wal", data / "without-wal")
    with open_database(tmp_path / "journal", "delete") as database:  # a crash in a transaction
        database.executescript(f"pragma cache_size=5; begin; update t set k = hex(randomblob(12)); {ADD_ROWS}")
        copy_database(tmp_path / "journal", data / "with-journal", "-journal")
        copy_database(tmp_path / "journal", data / "without-journal")
        copy_database(tmp_path / "journal", data / "super-journal", "-journal")
    with (data / "super-journal-journal").open("r+b") as journal:
        magic = journal.read(8)
        journal.seek(0, os.SEEK_END)
        journal.write(magic)
    create_database(data / "collation", rewrite_schema("create index i on t(k collate klingon)"))
    create_database(data / "function", rewrite_schema("create index i on t(shout(k))"))
    create_database(data / "newer", rewrite_schema("create index i on t(k) with future syntax"))
    create_database(data / "plain-header")
    overwrite(data / "plain-header", 20, b"\x50\x40\x20\x20" + bytes(range(256)) * 16)
    (data / "encrypted.sqlite").write_bytes(bytes(range(256)) * 16)
    (data / "text").write_text("not a database")
    (data / "link").symlink_to(data / "torn")
    os.mkfifo(data / "private-wal")

    report = await call_restricted(check, data, is_streamed)

    assert {each.path for each in report.corrupt.examples} == {"torn", "without-wal", "without-journal"}
    unchecked = {"collation", "function", "newer", "plain-header", "encrypted.sqlite", "super-journal"}
    assert {each.path for each in report.unchecked.examples} == unchecked
    assert report.sound_count == 4


async def test_limits_leave_a_database_unchecked(data: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    create_database(data / "greedy", rewrite_schema("create index i on t(hex(zeroblob(400000000 + length(k))))"))
    assert (await check(data)).unchecked.describe() == "greedy (it needs too much memory)"

    (data / "more/data").mkdir(parents=True)
    for name in "ab":
        create_database(data / "more/data" / name)
    monkeypatch.setattr(databases, "DATABASES_MAX", 1)
    monkeypatch.setattr(databases, "SECONDS_EACH", 1e-9)
    reasons = [each.reason for each in (await check(data / "more/data")).unchecked.examples]
    assert reasons == ["the check took too long", "only 1 databases are checked"]


_PROBE = """
import os, socket, sys
from orchestr8.backup.sqlite import checker
def report(name, attempt):
    try:
        attempt()
    except PermissionError:
        return
    os.write(1, f"{name} ".encode())
checker.drop_privileges(10)
report("own", lambda: os.open("own", os.O_RDWR))
report("foreign", lambda: os.open("foreign", os.O_RDONLY))
report("outside", lambda: os.open("../outside", os.O_RDONLY))
report("socket", lambda: socket.socket(socket.AF_UNIX))
report("signal", lambda: os.kill(os.getpid(), 0))
report("fork", os.fork)
checker.allow_only(checker.CHECKING_CALLS.values())
report("later", lambda: os.open("own", os.O_RDONLY))
os._exit(0)
"""


def test_checker_can_only_open_its_own_files_and_later_none(data: Path) -> None:
    for name in ("own", "foreign", "../outside"):
        (data / name).touch(0o600)
    os.chown(data / "foreign", 70, 70)
    command = [*restricted(), sys.executable, "-c", _PROBE]
    done = subprocess.run(command, cwd=data, env={"PYTHONPATH": str(ROOT)}, capture_output=True, check=True)
    assert done.stdout.split() == [b"own"]


def test_system_call_numbers_are_those_of_libseccomp() -> None:
    resolve = ctypes.CDLL("libseccomp.so.2").seccomp_syscall_resolve_name_arch
    for name, numbers in (checker.CHECKING_CALLS | checker.OPENING_CALLS).items():
        known = [resolve(ctypes.c_uint32(machine), name.encode()) for machine in checker.MACHINES.values()]
        assert numbers == tuple(number if number >= 0 else None for number in known), name
