"""The hosts, workers, masters and network around one replicated volume.

Time passes in rounds. In each round, every part of the system gets a turn, in random order.
"""

from __future__ import annotations

import itertools
import zlib
from collections import Counter
from collections.abc import Callable
from functools import partial
from random import Random

from orchestr8.api.storage.replication import Replication
from tests.simulation.replication.checks import Checker
from tests.simulation.replication.connection import Connection
from tests.simulation.replication.device import Device
from tests.simulation.replication.disk import FILE_SYSTEM, Disk
from tests.simulation.replication.faults import Faults
from tests.simulation.replication.host import SIZE_BYTES, Host
from tests.simulation.replication.masters import Masters, Stored
from tests.simulation.replication.worker import Worker
from tests.simulation.story import Story

_PATIENCE_ROUNDS = 300
_STABLE_ROUNDS = _PROOF_WRITES = 10


class World:
    """With ``checks_copies``, a stale current copy is a violation even before any pod has used it."""

    def __init__(self, seed: int, *, checks_copies: bool = True) -> None:
        self.random, self.story, self.checker = Random(seed), Story(), Checker()
        self.now = self.trace = 0
        self._figures: Counter[str] = Counter()
        self._writes: Counter[str] = Counter()
        self.destroyed: set[str] = set()  # nodes whose disk has failed or been wiped since it was last current
        self._checks_copies = checks_copies
        self.hosts = {name: Host(self, name) for name in "abcd"[: self.random.choice((2, 3, 3, 4))]}
        self.workers = {name: Worker(host) for name, host in self.hosts.items()}
        self.cached: dict[str, Stored | None] = {}
        self.faults = Faults(self)
        has_data = self.random.random() < 0.4
        if has_data:
            self.checker.acknowledged = FILE_SYSTEM | self.checker.new_block()
            self.hosts["a"].disk, self.hosts["a"].size_bytes = Disk(writes=self.checker.acknowledged), SIZE_BYTES
        self.masters = Masters(self, "a", has_data=has_data)
        parts = (self._run_kernel, self._run_worker, self._run_worker, self._talk_to_masters)
        self._turns = [self._run_masters, self._run_network]
        self._turns += [partial(part, host) for host in self.hosts.values() for part in parts]

    def figures(self) -> Counter[str]:
        return self._figures

    def note(self, event: str, *details: object) -> None:
        self._figures[event] += 1
        self.trace = zlib.crc32(f"{self.now} {event}".encode(), self.trace)
        self.story.record(self.now, event + " {}" * len(details), *details)

    def note_decision(self, old: Replication, new: Replication) -> None:
        self.note("decisions", new)
        if old.verification and not new.verification:
            self.note("verifications")
        elif new.primary != old.primary:
            self.note("handovers" if new.link == old.link else "takeovers")
        elif new.copies != old.copies and old.secondary:
            self.note("rebuilds")
        if new.is_verified(self.masters.state.revision):
            self.destroyed -= set(new.current) - set(old.current)
        self.checker.note_decision(old, new)
        self._check_copies()

    def acknowledge(self, device: Device, block: int) -> None:
        self.note("writes", device.node, block.bit_length() - 1)
        self._writes[device.node] += 1
        self.checker.acknowledge(device, block, self.masters.state.record)
        self._check_copies()

    def kill_worker(self, node: str) -> None:
        if (worker := self.workers.pop(node, None)) is not None:
            self.cached[node] = worker.assignments

    def start_worker(self, node: str) -> None:
        self.workers[node] = Worker(self.hosts[node], self.random.choice((None, self.cached[node])))

    def can_reach_masters(self, node: str) -> bool:
        has = self.faults.has
        return not (has("lost quorum") or has("cut from masters", node) or has("isolation", node))

    def run_round(self) -> None:
        self.now += 1
        self.random.shuffle(self._turns)
        fault_at = self.random.randrange(len(self._turns))
        for index, turn in enumerate(self._turns):
            if index == fault_at:
                self.faults.advance()
            turn()

    def run_until(self, condition: Callable[[], bool], rounds: int = _PATIENCE_ROUNDS) -> bool:
        """Run until the condition holds, and return whether it did in time."""
        for _ in range(rounds):
            self.run_round()
            if condition():
                return True
        return False

    def writes_again(self, without: str = "") -> bool:
        """Run until pods on other nodes than ``without`` have made some more writes."""
        self._writes.clear()
        return self.run_until(lambda: self._writes.total() - self._writes[without] > _PROOF_WRITES)

    def becomes_protected(self) -> bool:
        """Run until the volume is Protected and no report is under way, such as a late request to write alone."""
        since = self.now

        def is_stable() -> bool:
            nonlocal since
            since = since if self._is_protected() and not self.masters.in_flight else self.now
            return self.now - since >= _STABLE_ROUNDS

        return self.run_until(is_stable)

    def _is_protected(self) -> bool:
        state = self.masters.state
        reports = [state.reports.get(node) for node in state.record.current]
        is_in_sync = all(each and each.epoch == state.record.epoch and each.disk == "UpToDate" for each in reports)
        is_connected = all((device := self.hosts[node].device) and device.peer for node in state.record.current)
        return (
            state.is_verified and state.record.stage == "Active" and len(reports) == 2 and is_in_sync and is_connected
        )

    def _check_copies(self) -> None:
        if self._checks_copies and self.masters.state.is_verified:
            disks = {name: host.disk for name, host in self.hosts.items()}
            self.checker.check_current_copies(self.masters.state.record, disks)

    def _run_masters(self) -> None:
        if not self.faults.has("lost quorum"):
            self.masters.receive_reports()
            self.masters.schedule_pod()
            if not self.faults.has("slow controller"):
                self.masters.reconcile()

    def _talk_to_masters(self, host: Host) -> None:
        worker = self.workers.get(host.name)
        if worker is not None and self.can_reach_masters(host.name) and not self.faults.has("pause", host.name):
            self.masters.heard_at[host.name] = self.now
            if not self.faults.has("slow assignments", host.name):
                worker.receive_assignments()
            worker.manage_pod()

    def _run_worker(self, host: Host) -> None:
        worker = self.workers.get(host.name)
        if worker is not None and not self.faults.has("pause", host.name):
            worker.advance_background()
            if not self.faults.has("slow worker", host.name):
                worker.advance()

    def _run_kernel(self, host: Host) -> None:
        device, random = host.device, self.random.random
        if device is None or self.faults.has("pause", host.name):
            return
        if device.peer is not None and not self._can_talk(device, device.peer):
            device.connection.is_broken = True
        is_broken = device.connection is not None and device.peer is None
        if is_broken and random() < 0.5 and not self.faults.has("slow timeout", host.name):
            device.lose_connection()
            self.note("freezes" if device.is_frozen else "disconnections", host.name)
        if random() < 0.5:
            host.write()
        for phase in (device.write_locally, device.send_write, device.finish_write):
            if random() < 0.7:
                phase()

    def _run_network(self) -> None:
        devices = [host.device for host in self.hosts.values() if host.device is not None and host.device.link]
        for first, second in itertools.combinations(devices, 2):
            if self.random.random() < 0.4 or not self._can_talk(first, second):
                continue
            if first.peer is second and first.connection.source is not None:
                if first.connection.resync(source_misses_end=self.faults.breaks_handshake()):
                    self.note("resyncs", first.node, second.node)
            elif self._is_calling(first, second) and self._is_calling(second, first):
                pair = self.random.sample((first, second), 2)
                for event in Connection(*pair, is_interrupted=self.faults.breaks_handshake()).events:
                    self.note(f"handshake: {event}", pair[0].node, pair[1].node)

    def _is_calling(self, device: Device, peer: Device) -> bool:
        link, copy = device.link, self.hosts[peer.node].copy
        if device.connection is not None or link is None or peer.link is None or copy is None:
            return False
        return (link.peer_address, link.peer_slot, link.secret) == (peer.node, copy.slot, peer.link.secret)

    def _can_talk(self, first: Device, second: Device) -> bool:
        has = self.faults.has
        return not has("link cut") and not any(has(k, d.node) for k in ("isolation", "pause") for d in (first, second))
