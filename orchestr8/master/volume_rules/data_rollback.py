"""The record of an unfinished rollback with data, which is kept on each of its volumes. Pure.

An ordinary volume lock expires when its master dies. That is unsafe once a rollback has begun to replace data, because
the new image would start on the old data. The rollback therefore switches to a lock that does not expire.
"""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.storage.volume import BUSY, PersistentVolume

ROLLBACK = "orchestr8.io/rollback"
NEVER_EXPIRES = "9999-01-01T00:00:00+00:00"


class RollbackRecord(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """Everything that is needed to finish a rollback. ``fingerprint`` identifies the images of ``revision``.

    ``store_revision`` shows whether the cluster's state was restored since the start. Earlier releases omit it.
    """

    workload: str
    revision: int
    fingerprint: str
    snapshot: str
    undo_revision: int
    undo_snapshot: str
    started_at: dt.datetime
    store_revision: int = 0

    def command(self, namespace: str) -> str:
        """Return the command that follows the rollback, or finishes it if the leader does not."""
        return f"orchestr8 rollback {self.workload} -n {namespace} --with-data"


def unfinished_rollback(volume: PersistentVolume) -> RollbackRecord | None:
    """Return the rollback that holds the volume's lock. Removing the lock by hand abandons the rollback."""
    annotations = volume.metadata.annotations
    if not annotations.get(BUSY, "").startswith(NEVER_EXPIRES):
        return None
    try:
        return msgspec.json.decode(annotations.get(ROLLBACK, ""), type=RollbackRecord)
    except msgspec.DecodeError:
        return None
