"""Finds the periodic snapshots of a PostgreSQL volume that keep a backlog of WAL on the disk. Blocking.

The WAL that waits during a bulk load or an outage of the backup target would otherwise stay for a week. Once it has
been uploaded, the archive can restore the time of such a snapshot.
"""

from __future__ import annotations

import datetime as dt
from pathlib import Path

from orchestr8.backup.wal.files import WalFiles
from orchestr8.worker.agent.host.volumes.disks.disk import VolumeDisk
from orchestr8.worker.agent.host.volumes.disks.snapshots import list_snapshots, subvolume_of

_BACKLOG_SEGMENTS = 8  # 128 MiB; fewer also wait between two ordinary uploads


def find_snapshots_of_backlog(files: Path, archived_since: dt.datetime) -> list[str]:
    """Return their IDs, except that of the newest periodic snapshot. Raises OSError."""
    disk, uploaded, found = VolumeDisk(files.parents[2]), WalFiles(files).uploaded_segments(), []
    for snapshot in [each for each in list_snapshots(disk.generation) if each.is_periodic][:-1]:
        if snapshot.created_at > archived_since:
            spooled = WalFiles(subvolume_of(disk, snapshot.id) / files.name).spooled_segments()
            if len(spooled) > _BACKLOG_SEGMENTS and min(spooled) in uploaded and max(spooled) in uploaded:
                found.append(snapshot.id)
    return found
