"""Records of base backups and WAL uploads. Times are Unix seconds."""

from __future__ import annotations

import datetime as dt

from orchestr8.backup.restic.messages import SEGMENT_BYTES, BackupRecord, ServerRun, WalBase, WalUpload

DAY = 86_400


def time(second: int) -> dt.datetime:
    return dt.datetime.fromtimestamp(second, dt.UTC)


def base(at: int, segment: int, run: int = 1) -> BackupRecord:
    return BackupRecord(id=f"b{at}", at=time(at), base=WalBase(run, segment * SEGMENT_BYTES + 1))


def upload(at: int, first: int, last: int, *runs: tuple, parent: str = "", replaces: str = "") -> WalUpload:
    fields = {"parent": parent, "replaces": replaces, "runs": tuple(ServerRun(*each) for each in runs or [(1, at)])}
    return WalUpload(id=f"u{at}", at=time(at), first=first, position=last * SEGMENT_BYTES + 100, **fields)
