"""The faults of the replication level."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import TYPE_CHECKING

from tests.simulation.replication.backups import HostBackup
from tests.simulation.replication.connection import disconnect_politely

if TYPE_CHECKING:
    from tests.simulation.replication.world import World

# These last for a while. The ones in _CLUSTER_WIDE do not belong to a node.
_LASTING = (
    "power cut",
    "worker kill",
    "link cut",
    "cut from masters",
    "isolation",
    "lost quorum",
    "pause",
    "slow worker",
    "slow assignments",
    "slow reports",
    "slow controller",
    "slow timeout",
    "bad disk",
    "read-only state",
    "drain",
    "wipe",
    "blackout",
)
_CLUSTER_WIDE = ("lost quorum", "slow controller", "link cut")
KINDS = (*_LASTING, "polite disconnect", "restore", "rewind", "resize", "broken handshake")
_WEIGHTS = {
    "link cut": 4,
    "power cut": 3,
    "isolation": 2,
    "wipe": 0.4,
    "blackout": 0.4,
    "restore": 0.6,
    "rewind": 0.8,
    "resize": 0.4,
}
_DURATIONS = (1, 2, 4, 8, 16, 30, 60)


class Faults:
    def __init__(self, world: World) -> None:
        self.world = world
        self.kinds: Sequence[str] = ()  # the faults that begin at random
        self._rate = world.random.choice((0.03, 0.06, 0.12))
        self._until: dict[tuple[str, str], float] = {}
        self._backups: dict[str, list[HostBackup]] = {}

    def has(self, kind: str, node: str = "") -> bool:
        return (kind, node) in self._until

    def report_delay(self, node: str) -> int | None:
        """Return for how many rounds a report travels, or None if it is lost."""
        random = self.world.random
        if self.has("slow reports", node):
            return random.choice((None, *_DURATIONS))
        return random.choice((0, 0, 0, 1, 1, 3))

    def breaks_handshake(self) -> bool:
        """Return whether the connection breaks while only one side has finished a handshake or a resync."""
        if "broken handshake" in self.kinds and self.world.random.random() < 0.2:
            self.world.note("fault: broken handshake")
            return True
        return False

    def advance(self) -> None:
        """End the faults whose time is up, and perhaps begin another. One fault makes the next more likely."""
        for key in [key for key, until in self._until.items() if until <= self.world.now]:
            self.end(*key)
        random = self.world.random
        if "rewind" in self.kinds and self.world.masters.state.record.stage == "Active" and random.random() < 0.1:
            for name, host in self.world.hosts.items():
                self._backups.setdefault(name, []).append(HostBackup(host))
        if self.kinds and random.random() < self._rate * (1.5 if self._until else 1):
            (kind,) = random.choices(self.kinds, [_WEIGHTS.get(each, 1) for each in self.kinds])
            nodes = self.world.masters.state.record.nodes if random.random() < 0.9 else tuple(self.world.hosts)
            if kind != "broken handshake":
                self.begin(kind, random.choice(nodes), random.choice(_DURATIONS))

    def stop(self) -> None:
        self.kinds = ()
        for key in list(self._until):
            self.end(*key)

    def begin(self, kind: str, node: str, rounds: float = math.inf) -> None:
        world, host = self.world, self.world.hosts[node]
        node = "" if kind in _CLUSTER_WIDE else node
        world.note(f"fault: {kind}", node, rounds)
        if kind == "blackout":
            for each in world.hosts:
                self.begin("power cut", each, world.random.choice(_DURATIONS))
        elif kind == "wipe":
            self.begin("power cut", node, rounds)
            host.erase()
            world.destroyed.add(node)
        elif kind == "rewind":
            self._rewind(node, rounds)
        elif kind in _LASTING:
            self._until[kind, node] = max(world.now + rounds, self._until.get((kind, node), 0))
        if kind == "power cut":
            host.lose_power()
        if kind in ("power cut", "worker kill"):
            world.kill_worker(node)
        elif kind == "bad disk" and host.device is not None and host.device.has_disk:
            host.device.disk.has_failed = True
            host.device.detach()
            world.destroyed.add(node)
        elif kind == "polite disconnect" and host.device is not None and not self.has("pause", node):
            disconnect_politely(host.device)
        elif kind == "restore":
            world.masters.restore()
        elif kind == "resize":
            world.masters.size_bytes += 1

    def _rewind(self, node: str, rounds: float) -> None:
        """A primary's backup must be witnessed, or nearly every such run would end in the excluded case."""
        is_primary = node == self.world.masters.state.record.primary
        backups = [each for each in self._backups.get(node, ()) if each.is_witnessed or not is_primary]
        if backups:
            self.begin("power cut", node, rounds)
            backup = self.world.random.choice(backups)
            backup.restore_disks()
            self._backups[node] = self._backups[node][: self._backups[node].index(backup) + 1]
            self.world.note("rewinds", node)

    def end(self, kind: str, node: str) -> None:
        del self._until[kind, node]
        self.world.note("recoveries", kind, node)
        if kind in ("power cut", "worker kill") and not (self.has("power cut", node) or self.has("worker kill", node)):
            self.world.start_worker(node)
