"""The locks that never expire, and the record that a rollback with data of 0.3.0 or earlier kept beside them. Pure.

A volume with such a record may not match its workload's images, so it stays locked until a rewind replaces its data.
"""

from __future__ import annotations

import datetime as dt
from shlex import quote

import msgspec

from orchestr8.api.storage.volume import BUSY, PersistentVolume

ROLLBACK = "orchestr8.io/rollback"
NEVER_EXPIRES = "9999-01-01T00:00:00+00:00"


class RollbackRecord(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The rollback was returning the ``workload`` to the restore point ``snapshot``."""

    workload: str
    snapshot: str
    started_at: dt.datetime

    def command(self, namespace: str) -> str:
        """Return the command that finishes the rollback."""
        return f"orchestr8 rollback {quote(self.workload)} -n {namespace} --to-point {quote(self.snapshot)}"


def unfinished_rollback(volume: PersistentVolume) -> RollbackRecord | None:
    """Return the rollback that holds the volume's lock. Removing the lock by hand abandons the rollback."""
    annotations = volume.metadata.annotations
    if not annotations.get(BUSY, "").startswith(NEVER_EXPIRES):
        return None
    try:
        return msgspec.json.decode(annotations.get(ROLLBACK, ""), type=RollbackRecord)
    except msgspec.DecodeError:
        return None
