"""Reads the state of DRBD 8.4's devices from /proc/drbd, which is much cheaper than running drbdsetup."""

from __future__ import annotations

import re
from pathlib import Path

from orchestr8.api.storage.replication import DiskState
from orchestr8.worker.agent.host.volumes.disks.programs import find_program
from orchestr8.worker.agent.host.volumes.replicas import DeviceStatus

STATUS_FILE = Path("/proc/drbd")
_DEVICE = re.compile(
    r"^ *(?P<minor>\d+): cs:(?P<connection>\w+)"
    r"(?: ro:(?P<role>\w+)/(?P<peer_role>\w+) ds:(?P<disk>\w+)/(?P<peer_disk>\w+)"
    r" . (?P<io>[rs]).*\n.* dw:(?P<written>\d+) .* oos:(?P<oos>\d+))?",
    re.MULTILINE,
)
_CONNECTED = re.compile(
    "Connected|StartingSync[ST]|WFBitMap[ST]|WFSyncUUID|Sync(Source|Target)|(Verify|PausedSync)[ST]"
)
_DISKS: dict[str, DiskState] = {
    "Diskless": "Diskless",
    "Failed": "Diskless",
    "Inconsistent": "Inconsistent",
    "Outdated": "Outdated",
    "Consistent": "Consistent",
    "UpToDate": "UpToDate",
}
# The kernel lists a device without a disk, a connection or the primary role only as "Unconfigured".
UNCONFIGURED = DeviceStatus(
    connection="StandAlone",
    is_primary=False,
    is_peer_primary=False,
    disk="Diskless",
    peer_disk="Unknown",
    is_frozen=False,
)


def is_available() -> bool:
    """Return whether the module is loaded and the tools are installed. DRBD 9 has other commands and metadata."""
    return _read().startswith("version: 8.4.") and all(map(find_program, ("drbdsetup", "drbdmeta", "blkid")))


def read_devices() -> dict[int, DeviceStatus]:
    """Return the state of every device on this host, by its minor number."""
    return parse_devices(_read())


def parse_devices(text: str) -> dict[int, DeviceStatus]:
    return {int(match["minor"]): _status(match) for match in _DEVICE.finditer(text)}


def _status(match: re.Match[str]) -> DeviceStatus:
    if match["role"] is None:
        return UNCONFIGURED
    is_connected, is_alone = _CONNECTED.fullmatch(match["connection"]), match["connection"] == "StandAlone"
    return DeviceStatus(
        connection="Connected" if is_connected else "StandAlone" if is_alone else "Connecting",
        is_primary=match["role"] == "Primary",
        is_peer_primary=match["peer_role"] == "Primary",
        disk=_DISKS.get(match["disk"], "Unknown"),
        peer_disk=_DISKS.get(match["peer_disk"], "Unknown"),
        is_frozen=match["io"] == "s",
        is_comparing=match["connection"].startswith("Verify"),
        out_of_sync_bytes=int(match["oos"]) * 1024,
        written_bytes=int(match["written"]) * 1024,
    )


def _read() -> str:
    try:
        return STATUS_FILE.read_text()
    except FileNotFoundError:
        return ""
