"""Backups and snapshots of a whole host, which turn its copy back in time when they are restored."""

from __future__ import annotations

import copy
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tests.simulation.replication.host import Host


class HostBackup:
    def __init__(self, host: Host) -> None:
        self._host = host
        self._disk, self._device = copy.copy(host.disk), copy.copy(host.device)
        self._copy, self._size_bytes, self._link, self._is_mounted = (
            host.copy,
            host.size_bytes,
            host.link,
            host.is_mounted,
        )
        self._assignments = worker.assignments if (worker := host.world.workers.get(host.name)) else None

    @property
    def is_witnessed(self) -> bool:
        """Return whether the masters have heard of a count since the backup, or of another copy on this host."""
        state, name = self._host.world.masters.state, self._host.name
        if self._copy is None or self._copy.record.copy_on(name) != state.record.copy_on(name):
            return True
        report = state.reports.get(name)
        return report is not None and 0 < self._copy.counter < report.counter

    def restore_disks(self) -> None:
        """Replace the disks of the host, which must be off."""
        host = self._host
        host.world.checker.note_rewind(host.name, is_witnessed=self.is_witnessed)
        host.world.destroyed.add(host.name)
        host.world.cached[host.name] = self._assignments
        host.disk, host.copy, host.size_bytes = copy.copy(self._disk), self._copy, self._size_bytes
        if host.disk is not None:
            host.disk.was_rewound = True

    def resume_memory(self) -> None:
        """Continue the restored host where the snapshot was taken. Only its TCP connections are gone."""
        host = self._host
        host.device, host.link, host.is_mounted = copy.copy(self._device), self._link, self._is_mounted
        host.device.disk, host.device.write = host.disk, None
        if host.device.connection is not None:
            host.device.connection = copy.copy(host.device.connection)
            host.device.connection.is_broken = True
        if host.device.is_primary:
            host.world.checker.note_promotion(host.device)
        host.world.workers[host.name].resume(self._assignments)
