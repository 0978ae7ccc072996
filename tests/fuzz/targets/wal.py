"""Archive the WAL that a pod has written. Every time that the history then offers must be possible to choose.

An input is the names of the segments, wal/runs and wal/position, with | between them.
"""

from __future__ import annotations

import datetime as dt
import re
import struct
import tempfile
from collections.abc import Iterator
from pathlib import Path

import msgspec

from orchestr8 import limits
from orchestr8.backup.restic.messages import SEGMENT_BYTES, BackupRecord, WalBase, WalUpload
from orchestr8.backup.wal.files import WalFiles
from orchestr8.master.storage.recovery.points import ClaimArchive, DataHistory
from tests.fuzz.target import Target

_NOW = dt.datetime.fromtimestamp(1_000, dt.UTC)
_BASE = BackupRecord(id="a", at=dt.datetime.fromtimestamp(10, dt.UTC), base=WalBase(5, SEGMENT_BYTES + 1))
_SEGMENTS_MAX = 4
_SEEDS = (
    b"000000010000000000000001|started 5\n|",
    b"000000010000000000000001 000000010000000000000002 000000020000000000000004 00000002.history|"
    b'started 5\nstopped 20\nstarted 30\nended 40\nstarted 50\n|{"repository":"r","start":1,"next":1,"newer":[[]]}',
)


def run(data: bytes) -> None:
    with tempfile.TemporaryDirectory() as volume:
        _write_spool(Path(volume, "wal"), data)
        uploads = list(_upload_all(WalFiles(Path(volume))))
    msgspec.msgpack.encode(uploads)
    archive = ClaimArchive("db", [_BASE], uploads)
    assert _BASE.at <= archive.newest_point(_BASE).at <= _NOW
    history = DataHistory([archive], _NOW)
    edges = [edge for each in history.ranges() for edge in each]
    assert edges == sorted(edges) and all(history.replay_until(each) for each in edges)
    assert edges or data not in _SEEDS


def _write_spool(spool: Path, data: bytes) -> None:
    names, runs, position, *_ = (data + b"||").split(b"|")
    spool.mkdir()
    (spool / "runs").write_bytes(runs)
    (spool / "position").write_bytes(position)
    for name in re.findall(rb"\w[\w.]{0,40}", names)[:_SEGMENTS_MAX]:
        number = int(name[8:16], 16) * 256 + int(name[16:], 16) if re.fullmatch(rb"[0-9A-F]{24}", name) else 0
        (spool / name.decode()).write_bytes(struct.pack("=QQ", 1, number * SEGMENT_BYTES % 2**64))


def _upload_all(files: WalFiles) -> Iterator[WalUpload]:
    for name in map(str, range(_SEGMENTS_MAX + 2)):
        if (batch := files.next_batch("r")) is None or batch.fingerprint == batch.position.fingerprint:
            return
        first, parent = batch.position.next, batch.position.parent
        end = (first + len(batch.paths)) * SEGMENT_BYTES
        yield WalUpload(id=name, at=_NOW, parent=parent, first=first, position=end, runs=batch.runs)
        files.record_upload(batch, name)
    raise AssertionError("the uploads never catch up")


TARGET = Target(
    run,
    seeds=lambda: _SEEDS,
    max_bytes=64 * limits.KIB,
    budget_seconds=0.5,
    words=(b"started 5\n", b"stopped 9999999999\n", b"ended 0\n", b'"parent":"0",', b"FFFFFFF", b".partial"),
)
