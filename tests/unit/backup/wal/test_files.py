"""Tests of reading the WAL in a volume. integration/applications/databases/test_wal.py uses a real server's."""

from __future__ import annotations

import struct
from pathlib import Path

import pytest

from orchestr8.backup.restic.messages import SEGMENT_BYTES
from orchestr8.backup.wal.files import WalFiles


def write_segment(directory: Path, number: int, content_of: int | None = None) -> None:
    (directory / f"00000001{number:016X}").write_bytes(
        struct.pack("=QQQ", 1, (content_of or number) * SEGMENT_BYTES, 1)
    )


@pytest.fixture
def volume(tmp_path: Path) -> Path:
    (tmp_path / "volume/postgres/pg_wal").mkdir(parents=True)
    (tmp_path / "volume/wal").mkdir()
    (tmp_path / "volume/wal/runs").write_text("started 5\n")
    write_segment(tmp_path / "volume/wal", 1)
    return tmp_path / "volume"


def test_segments_before_a_dropped_one_are_uploaded_before_the_gap_is_reported(volume):
    files, batches = WalFiles(volume), []
    files.record_upload(files.next_batch("repository"), "a")
    write_segment(volume / "wal", 2)
    write_segment(volume / "postgres/pg_wal", 4)
    write_segment(volume / "postgres/pg_wal", 5, content_of=3)  # recycled
    for upload in "bcd":
        files.record_upload(batch := files.next_batch("repository"), upload)
        batches.append(("".join(each[-1] for each in batch.paths), batch.is_current, batch.has_lost_wal))
    assert batches == [("12", False, False), ("4", True, True), ("4", True, False)]
    assert batch.fingerprint == batch.position.fingerprint and not batch.position.parent
    assert sorted(each.name for each in (volume / "wal").iterdir()) == ["position", "runs"]


@pytest.mark.parametrize("replaced", ["volume", "volume/wal"])
def test_upload_is_not_recorded_in_other_data(volume, tmp_path, replaced):
    batch = (files := WalFiles(volume)).next_batch("repository")
    (tmp_path / "other/wal").mkdir(parents=True)
    (tmp_path / replaced).rename(tmp_path / "old")
    (tmp_path / replaced).symlink_to(tmp_path / "other")
    with pytest.raises((FileNotFoundError, NotADirectoryError)):
        files.record_upload(batch, "a")


def test_a_deeply_nested_position_counts_as_missing(volume):
    (volume / "wal/position").write_text('{"a":' + "[" * 4_000)
    assert WalFiles(volume).next_batch("repository").paths == ["wal/000000010000000000000001"]
