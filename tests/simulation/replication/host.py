"""A simulated host: its copy of the volume, its DRBD device, the pod, and the effect of each of the worker's steps."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from orchestr8.api.storage.replication import Replication
from orchestr8.worker.agent.host.volumes.replicas import Link, LocalCopy, ObservedCopy
from orchestr8.worker.agent.storage.replication.steps import RECORDING_STEPS, CopyStep
from tests.simulation.replication.connection import skip_first_sync
from tests.simulation.replication.device import Device, Refused
from tests.simulation.replication.disk import FILE_SYSTEM, Disk, Uuids, forget_generation

if TYPE_CHECKING:
    from tests.simulation.replication.world import World

SIZE_BYTES = 1 << 30
_NEEDS_STORAGE = (CopyStep.CREATE, CopyStep.ADOPT, CopyStep.ATTACH, CopyStep.FORGET_GENERATION, CopyStep.RESERVE)


class Host:
    """``disk`` without ``copy`` is a plain volume. ``pod`` identifies the running instance of the workload."""

    def __init__(self, world: World, name: str) -> None:
        self.world, self.name = world, name
        self.disk: Disk | None = None
        self.copy: LocalCopy | None = None
        self.device: Device | None = None
        self.link: Link | None = None
        self.is_mounted = False
        self.pod: object = None
        self.size_bytes = 0

    def observe(self) -> ObservedCopy:
        return ObservedCopy(
            has_data=self.disk is not None,
            copy=self.copy,
            device=self.device.status() if self.device is not None else None,
            link=self.link,
            is_mounted=self.is_mounted,
            size_bytes=self.size_bytes,
        )

    def lose_power(self) -> None:
        if self.device is not None and self.device.connection is not None:
            self.device.connection.is_broken = True
        if self.disk is not None and self.disk.has_failed and self.copy is not None and not self.copy.has_failed:
            self.world.checker.forgotten.add(self.name)
        self.device, self.link, self.pod, self.is_mounted = None, None, None, False

    def erase(self) -> None:
        self.disk, self.copy, self.size_bytes = None, None, 0
        self.world.checker.forgotten.discard(self.name)

    def start_pod(self) -> None:
        device = self.device
        if self.pod is None and device is not None and self.is_mounted and not device.is_frozen:
            self.world.note("pod starts", self.name)
            self.pod = object()
            if not device.is_about_to_freeze:
                self.world.checker.check_use(device, self.world.masters.state.record)

    def stop_pod(self) -> None:
        """Ask the pod to stop. It first waits for its write, which never finishes while the device is frozen."""
        if self.device is None or self.device.write is None:
            self.pod = None

    def write(self) -> None:
        """Let the pod start a write. A pod that was killed in the meantime never learns the result."""
        device, pod = self.device, self.pod
        if pod is None or device is None or device.is_frozen or device.write is not None:
            return
        block = self.world.checker.new_block()

        def on_done(has_succeeded: bool) -> None:
            if has_succeeded and self.pod is pod:
                self.world.acknowledge(device, block)

        device.submit(block, on_done)

    def run(self, step: CopyStep, record: Replication, copy: LocalCopy | None, link: Link | None) -> Iterator[None]:
        """Run a step, and yield wherever the worker can be killed or overtaken between two commands."""
        faults = self.world.faults
        if step in _NEEDS_STORAGE and faults.has("bad disk", self.name):
            raise Refused("I/O error")
        if step in (CopyStep.CREATE, CopyStep.ADOPT):
            self._make_copy(step, record)
        elif self.disk is None:
            raise Refused("the copy is in the trash")
        elif step in (CopyStep.SAVE, CopyStep.COUNT):
            pass
        elif step is CopyStep.RESERVE:
            self.size_bytes = record.size_bytes
        elif step is CopyStep.ATTACH:
            self.device = Device(self.name, self.disk)
        elif self.device is None:
            raise Refused("no such device")
        elif step is CopyStep.FORGET_GENERATION:
            yield from self._forget_generation(self.disk)
        elif step is CopyStep.TAKE_DOWN:
            yield from self._take_down(self.device)
        elif step is CopyStep.MOUNT:
            yield from self._mount(self.device, may_format=record.stage == "Creating")
        elif step is CopyStep.DEMOTE:
            yield from self._demote(self.device)
        else:
            yield from self._configure(self.device, step, record, link)
        if step in RECORDING_STEPS:
            if faults.has("read-only state", self.name):
                raise Refused("I/O error")
            self.copy = copy

    def _make_copy(self, step: CopyStep, record: Replication) -> None:
        writes = self.disk.writes if self.disk is not None else 0
        self.erase()
        self.disk = Disk(writes=writes, uuids=Uuids(object()), state="Consistent") if step is CopyStep.ADOPT else Disk()
        self.copy = LocalCopy(record=record, slot=self.world.random.randrange(2))
        self.size_bytes = record.size_bytes

    def _configure(self, device: Device, step: CopyStep, record: Replication, link: Link | None) -> Iterator[None]:
        if step is CopyStep.CONNECT:
            device.link = self.link = link
            device.discards = self.name not in record.current
        elif step is CopyStep.DISCONNECT:
            device.disconnect()
        elif step is CopyStep.SKIP_FIRST_SYNC:
            skip_first_sync(device)
        elif step is CopyStep.INVALIDATE_PEER:
            device.invalidate_peer()
            yield
        elif step is CopyStep.RESUME:
            device.resume()
        else:
            assert step in (CopyStep.PROMOTE, CopyStep.PROMOTE_ALONE), step
            if step is CopyStep.PROMOTE_ALONE:
                device.disconnect()
                yield
            device.promote(handler_outdates_peer=step is CopyStep.PROMOTE_ALONE)
            self.world.checker.note_promotion(device)

    def _forget_generation(self, disk: Disk) -> Iterator[None]:
        self.device = None
        yield
        if self.disk is not disk:
            raise Refused("the copy is in the trash")
        forget_generation(disk)
        self.device = Device(self.name, disk)
        yield

    def _take_down(self, device: Device) -> Iterator[None]:
        self.pod = None
        yield
        device.disconnect()
        yield
        device.detach()
        yield
        device.resume()
        if self.pod is not None:
            raise Refused("a restarted container uses the file system")
        self.device, self.link, self.is_mounted = None, None, False

    def _mount(self, device: Device, *, may_format: bool) -> Iterator[None]:
        yield from self._wait_for_io(device)
        visible = device.read()
        if not device.is_primary or visible is None or not (visible & FILE_SYSTEM or may_format):
            raise Refused("no file system")
        if not visible & FILE_SYSTEM:
            if not device.is_about_to_freeze:
                self.world.checker.check_format(self.name)
            self.world.note("format", self.name)
            results: list[bool] = []
            device.submit(FILE_SYSTEM, results.append)
            yield from self._wait_for_io(device)
            if results != [True]:
                raise Refused("I/O error")
        self.is_mounted = True

    def _demote(self, device: Device) -> Iterator[None]:
        yield from self._wait_for_io(device)
        if self.pod is not None:
            raise Refused("the file system is busy")
        self.is_mounted = False
        yield
        device.demote()

    def _wait_for_io(self, device: Device) -> Iterator[None]:
        while self.device is device and (device.is_frozen or device.write is not None):
            yield
        if self.device is not device:
            raise Refused("the device was taken down")
