"""Which changes during a live copy are reported."""

from __future__ import annotations

import mmap
import os
from pathlib import Path

import pytest

from orchestr8.backup.restic import survey
from orchestr8.backup.restic.survey import VolumeSurvey
from tests.support.backup.databases import ADD_ROWS, create_database, open_database


def write(path: Path, content: bytes, offset: int | None = None) -> None:
    with path.open("r+b") as file:
        file.seek(path.stat().st_size if offset is None else offset)
        file.write(content)


@pytest.mark.parametrize(
    ("limits", "also_reported"),
    [
        ({}, {"status", "shrunk", "text"}),
        ({"_FINGERPRINTS_MAX": 0}, {"status", "shrunk", "segment", "touched"}),
        ({"_FINGERPRINTS_MAX": 0, "_REMEMBERED_MAX": 1}, {"segment"}),
    ],
    ids=["active files", "idle files", "many files"],
)
def test_rewrites_are_reported_and_appends_and_new_files_are_not(
    limits: dict[str, int], also_reported: set[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in limits.items():
        monkeypatch.setattr(survey, name, value)
    for name in ("log", "status", "shrunk", "text", "touched", "deleted"):
        (tmp_path / name).write_bytes(b"a line\n" * 10)
    for name in ("segment", "table", "growing-table", "replaced", "renamed"):
        (tmp_path / name).write_bytes(bytes(8192))
    with (tmp_path / "mapped").open("wb") as large:
        large.truncate(16 << 20)
    create_database(tmp_path / "idle.db")
    with (
        open_database(tmp_path / "app.db") as database,
        (tmp_path / "mapped").open("r+b") as file,
        mmap.mmap(file.fileno(), 0) as mapped,
    ):
        mapped[100_000] = 1  # the page is now dirty, so the next write would leave the timestamps alone
        before = VolumeSurvey(str(tmp_path), True, lambda: None)
        assert not before.changed_files()

        mapped[100_000] = 2
        database.execute(ADD_ROWS)
        write(tmp_path / "log", b"another line\n")
        write(tmp_path / "segment", b"\0record")
        write(tmp_path / "table", b"row", 100)
        write(tmp_path / "growing-table", b"row" * 100, 8000)
        (tmp_path / "status").write_bytes(b"b line\n" * 10)
        (tmp_path / "shrunk").write_bytes(b"a")
        (tmp_path / "text").write_bytes(b"a longer line\n" * 10)
        (tmp_path / "touched").touch()
        (tmp_path / "upload").write_bytes(bytes(100))
        for content in (b"\0first", b"\0second"):  # on ext4, the second file gets the original's inode number
            (tmp_path / "temporary").write_bytes(content)
            (tmp_path / "temporary").replace(tmp_path / "replaced")
        (tmp_path / "deleted").unlink()
        (tmp_path / "renamed").rename(tmp_path / "moved")
        os.mkfifo(tmp_path / "pipe")
        changed = before.changed_files()

    assert changed.describe(1).startswith("app.db-wal (SQLite) and ")
    expected = {"app.db-wal", "mapped", "table", "growing-table", *also_reported}
    assert {each.path for each in changed.examples} == expected
