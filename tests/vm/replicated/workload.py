"""A running writer, with its claim, its volume and its checker."""

from __future__ import annotations

import contextlib
import secrets
import socket
from collections.abc import Callable, Iterator
from functools import cached_property

from tests.cluster import api
from tests.support.volumes.checker import Checker
from tests.vm.qemu import GATEWAY, TIMEOUT_SECONDS, Vm, until
from tests.vm.replicated import drbd, writers
from tests.vm.replicated.cluster import Object, VmCluster
from tests.vm.replicated.volume import VOLUMES, Volume, read_volume


class Workload:
    """A StatefulSet whose only pod writes to the claim ``claim``."""

    def __init__(self, cluster: VmCluster, checker: Checker, port: int) -> None:
        self.cluster = cluster
        self.checker = checker
        self.name = f"writer-{secrets.token_hex(2)}"
        self.pod = f"{self.name}-0"
        self.claim = f"data-{self.pod}"
        self.claim_path = f"/api/v1/namespaces/default/persistentvolumeclaims/{self.claim}"
        self._port = port
        self._image = ""

    def start(
        self,
        writer: Callable[[int], Object] = writers.file_writer,
        storage_class: str = "replicated",
        size: str = "64Mi",
    ) -> None:
        """Create the StatefulSet, and wait until it writes."""
        pod_spec = writer(self._port)
        self._image = pod_spec["containers"][0]["image"]
        self.cluster.apply(writers.stateful_set(self.name, pod_spec, storage_class, size))
        self.checker.wait_for_writes()

    @cached_property
    def volume_path(self) -> str:
        return f"{VOLUMES}/{self.cluster.api.get(self.claim_path)['spec']['volumeName']}"

    def wait_for_volume(self, what: str, holds: Callable[[Volume], object]) -> Volume:
        """Wait until the masters' view of the volume satisfies ``holds``, and return it."""

        def read() -> Volume:
            self.checker.assert_no_violations()
            return read_volume(self.cluster.api.get(self.volume_path))

        return api.until(f"the volume {what}", read, holds=holds, seconds=TIMEOUT_SECONDS, step=0.25)

    def wait_for_state(self, state: str) -> Volume:
        return self.wait_for_volume(f"is {state}", lambda volume: volume.state == state)

    def wait_until_alone(self, vm: Vm) -> None:
        """Wait until the masters have made ``vm`` the primary and the only current copy, and it writes."""
        self.wait_for_volume(f"is current only on {vm.name}", lambda volume: volume.current == [vm.name])
        self.checker.wait_for_writes(vm.name)

    def wait_until_protected(self) -> tuple[Vm, Vm]:
        """Wait until the masters and the kernel agree that the volume is protected. Return primary and secondary.

        Both nodes then also have the writer's image.
        """

        def find_copies() -> tuple[Vm, Vm] | None:
            volume = self.wait_for_state("Protected")
            writing_node = self.checker.wait_for_writes().node
            (other,) = set(volume.current) - {volume.primary}
            primary, secondary = self.cluster.vm(volume.primary), self.cluster.vm(other)
            states = [(each.role, each.disk, each.peer_disk) for each in drbd.read_devices(primary)]
            is_protected = writing_node == primary.name and states == [("Primary", "UpToDate", "UpToDate")]
            return (primary, secondary) if is_protected else None

        copies = until("the kernel confirms that the volume is protected", find_copies)
        for vm in copies:
            self.cluster.wait_for_image(vm, self._image)
        return copies

    def reconnect(self) -> None:
        """Cut the link until the primary writes alone, and wait until the volume is protected again."""
        primary, secondary = self.wait_until_protected()
        self.cluster.partitions.cut(primary.name, secondary.name)
        self.wait_until_alone(primary)
        self.cluster.partitions.heal()
        self.wait_until_protected()

    def verify_both_copies(self) -> tuple[Vm, Vm]:
        """Wait until the volume is protected, and check that each copy holds every acknowledged record."""
        primary, secondary = self.wait_until_protected()
        with self.checker.paused():
            primary.run("sync")  # `btrfs restore` does not replay the log that fsync writes
            records = drbd.read_file_from_secondary(secondary, writers.RECORDS_FILE)
            self.checker.check_records(f"the copy on {secondary.name}", records.splitlines())
        return primary, secondary

    @contextlib.contextmanager
    def rewound_to(self, last_kept: int) -> Iterator[None]:
        """Check that the block discards exactly the records after ``last_kept``, and restarts the writer."""
        instance = self.checker.wait_for_writes()
        with self.checker.paused():
            discarded = self.checker.ledger.forget_after(last_kept)
            yield
        assert self.checker.wait_for_writes(replacing=instance).found.isdisjoint(discarded)

    def delete(self) -> None:
        """Delete the StatefulSet and its claim, and wait until no VM has a DRBD device."""
        for kind, name in (("statefulset", self.name), ("pvc", self.claim)):
            self.cluster.kubectl("delete", kind, name, "--ignore-not-found", "--wait=false")
        until("the claim is deleted", lambda: self.claim not in self.cluster.kubectl("get", "pvc"))
        until("DRBD is down on all nodes", lambda: not any(map(drbd.read_devices, self.cluster.vms)))


def purge_volumes(cluster: VmCluster) -> None:
    """Empty the trash until no VM has a copy of any deleted volume."""

    def is_purged() -> bool:
        cluster.cli("volume", "purge", "--all", "--yes", check=False)  # the trash may still be empty
        return not any(vm.run("find /var/lib/orchestr8/worker -xdev -name disk.json") for vm in cluster.vms)

    until("all volumes are purged", is_purged)


@contextlib.contextmanager
def checked_workload(cluster: VmCluster) -> Iterator[Workload]:
    """Yield a workload that is not started yet. Afterwards, repair the cluster and delete the workload."""
    listener = cluster.inside(socket.create_server, (GATEWAY, 0))
    with contextlib.closing(Checker(listener, TIMEOUT_SECONDS)) as checker:
        workload = Workload(cluster, checker, listener.getsockname()[1])
        try:
            yield workload
        finally:
            cluster.repair()
            workload.delete()
            purge_volumes(cluster)
        checker.assert_no_violations()
