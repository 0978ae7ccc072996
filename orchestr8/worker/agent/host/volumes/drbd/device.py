"""The commands for one DRBD 8.4 device. Every call of drbdsetup and drbdmeta is in this file. Blocking.

drbdadm is not used: it needs files in /etc that name both hosts, and a mistake in any other resource's file stops it.
"""

from __future__ import annotations

import re
import secrets

from orchestr8.api.storage.replication import FIRST_PORT
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.disks.programs import run_program
from orchestr8.worker.agent.host.volumes.drbd.status import UNCONFIGURED, read_devices
from orchestr8.worker.agent.host.volumes.replicas import DeviceStatus, Link

RESOURCE_PREFIX = "orchestr8-"
_MIB, _SECTOR_BYTES = 1 << 20, 512
_BYTES_PER_BITMAP_BYTE = 8 * 4096
_DISK_OPTIONS = (
    "--fencing=resource-and-stonith",  # freeze all I/O when the link breaks
    "--on-io-error=detach",
    # A rebuild yields to the pods' I/O, but DRBD's default floor of 250 KiB/s would never finish on a busy volume.
    *("--c-min-rate=10M", "--c-max-rate=1G", "--c-fill-target=1M"),
)
_NET_OPTIONS = (
    "--protocol=C",  # a write completes only when both disks have it
    "--cram-hmac-alg=sha256",
    # A dead peer is noticed within 5 s. The default timeout of 0.5 s would also drop a peer that is merely busy.
    *("--ping-int=2", "--ping-timeout=30", "--connect-int=2"),
    "--socket-check-timeout=2",  # otherwise each attempt to connect sleeps for the ping timeout
)
_CHECKSUM_OPTIONS = ("--csums-alg=sha256", "--verify-alg=sha256")  # DRBD refuses a peer that connects with others
# The generation ID of new metadata, without history. The flag "consistent" is kept, and all others are cleared.
_NO_GENERATION = "4:0:0:0::0:0:0:0:0:0"
_ADDRESS = re.compile(r"^\s*address\s+ipv4 ([\d.]+):(\d+);", re.MULTILINE)
_SECRET = re.compile(r'^\s*shared-secret\s+"?(\w*)', re.MULTILINE)


def metadata_bytes(size_bytes: int) -> int:
    """Return the space for a device's metadata: a bit for each 4 KiB of data, and room for the activity log."""
    return (size_bytes // _BYTES_PER_BITMAP_BYTE // _MIB + 2) * _MIB


class DrbdDevice:
    """The device in one of the node's slots. Its minor number equals its port, far above those that people choose."""

    def __init__(self, slot: int) -> None:
        self.minor = FIRST_PORT + slot
        self.path = f"/dev/drbd{self.minor}"
        self.resource = f"{RESOURCE_PREFIX}{self.minor}"

    def status(self) -> DeviceStatus | None:
        return read_devices().get(self.minor)

    def create_metadata(self, metadata: str, *, has_data: bool) -> None:
        """With ``has_data``, the disk starts as consistent, so it never has to be promoted by force."""
        self._run_drbdmeta(metadata, "create-md")
        if has_data:
            # A new generation ID without history, and the flags "consistent" and "was up to date".
            self._run_drbdmeta(metadata, "set-gi", f"{1 << 63 | secrets.randbits(62) << 1:X}:0:0:0:1:1")

    def is_inconsistent(self, metadata: str) -> bool:
        """Return whether the disk holds a mix of old and new blocks, as it does until a resynchronization ends."""
        if (status := self.status()) is not None and status is not UNCONFIGURED:
            return status.disk == "Inconsistent"
        self.down()  # drbdmeta refuses a device that exists
        return self._run_drbdmeta(metadata, "dstate").startswith("Inconsistent")

    def attach(self, backing: str, metadata: str, *, forget_generation: bool) -> None:
        """A disk without a generation is Outdated at best, and can only be the target of a full resync."""
        # Fencing applies only while the disk is attached. If the disk fails too, this option keeps pending writes
        # frozen, which DRBD would otherwise report as successful.
        run_program("drbdsetup", "new-resource", self.resource, "--on-no-data-accessible=suspend-io")
        run_program("drbdsetup", "new-minor", self.resource, str(self.minor), "0")
        self._run_drbdmeta(metadata, "apply-al")  # after a crash, this marks the blocks that were being written
        if forget_generation:
            self._run_drbdmeta(metadata, "set-gi", _NO_GENERATION)
        self._run("attach", backing, metadata, "flexible", *_DISK_OPTIONS)

    def down(self) -> None:
        """Remove the device, if it exists. It must not be in use."""
        run_program("drbdsetup", "down", self.resource)

    def link(self) -> Link | None:
        """Return the link that the kernel has for the device, or None if it is StandAlone."""
        shown = run_program("drbdsetup", "show", self.resource)
        addresses, secret = _ADDRESS.findall(shown), _SECRET.search(shown)
        if len(addresses) != 2:
            return None
        (peer_address, peer_port), (own_address, _) = addresses
        return Link(
            own_address=own_address,
            peer_address=peer_address,
            peer_slot=int(peer_port) - FIRST_PORT,
            secret=secret[1] if secret else "",
        )

    def connect(self, link: Link, *, discard_own_data: bool, use_checksums: bool) -> None:
        options = [f"--shared-secret={link.secret}", *(["--discard-my-data"] if discard_own_data else [])]
        options += _CHECKSUM_OPTIONS if use_checksums else ()
        run_program("drbdsetup", "connect", self.resource, *self._endpoints(link), *_NET_OPTIONS, *options)

    def disconnect(self) -> None:
        """Cut the link by force. A polite disconnect would let the primary write on without asking the masters."""
        status = self.status()
        if status is not None and status.connection != "StandAlone" and (link := self.link()) is not None:
            try:
                run_program("drbdsetup", "disconnect", *self._endpoints(link), "--force")
            except VolumeFailed:
                if self.link() is not None:  # otherwise the kernel has dropped the link first
                    raise

    def invalidate_peer(self) -> None:
        self._run("invalidate-remote")

    def compare(self, link: Link, start_bytes: int, end_bytes: int) -> None:
        # The link may be older than the checksums. The peer adopts options that change while it is connected.
        run_program("drbdsetup", "net-options", *self._endpoints(link), *_CHECKSUM_OPTIONS)
        self._run("verify", f"--start={start_bytes // _SECTOR_BYTES}s", f"--stop={end_bytes // _SECTOR_BYTES}s")

    def skip_first_sync(self) -> None:
        self._run("new-current-uuid", "--clear-bitmap")

    def promote(self) -> None:
        self._run("primary")

    def demote(self) -> None:
        self._run("secondary")

    def resume(self) -> None:
        """Unfreeze the device. This reports every pending write that has reached the local disk as successful."""
        self._run("resume-io")

    def detach(self) -> None:
        """Give up the disk at once, so that all further I/O fails."""
        self._run("detach", "--force")

    def disable_fencing(self) -> None:
        self._run("disk-options", "--fencing=dont-care")

    def resize(self) -> None:
        """Grow to the smaller of the two disks. The new blocks hold no data, so they are not copied."""
        self._run("resize", "--assume-clean")

    def _endpoints(self, link: Link) -> tuple[str, str]:
        return f"ipv4:{link.own_address}:{self.minor}", f"ipv4:{link.peer_address}:{FIRST_PORT + link.peer_slot}"

    def _run(self, command: str, *arguments: str) -> None:
        run_program("drbdsetup", command, str(self.minor), *arguments)

    def _run_drbdmeta(self, metadata: str, *command: str) -> str:
        return run_program("drbdmeta", "--force", str(self.minor), "v08", metadata, "flex-external", *command)
