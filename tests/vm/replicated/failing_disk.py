"""An LVM volume group for a worker's new volumes, on a disk that dm-flakey can make fail."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from tests.vm.qemu import Vm

_SETTINGS = "/run/systemd/system/orchestr8-worker.service.d"
_RESTART_WORKER = "systemctl daemon-reload && systemctl restart orchestr8-worker"
_SECTORS = 2 << 20
_OFFSET_SECTORS = 2048  # hides LVM's label from a scan of the loop device


class FailingDisk:
    def __init__(self, vm: Vm, loop_device: str) -> None:
        self._vm = vm
        self._target = f"{loop_device} {_OFFSET_SECTORS}"
        self.healthy_table = f"0 {_SECTORS} linear {self._target}"

    def fail(self) -> None:
        """Fail every read and write."""
        self._load_table(f"0 {_SECTORS} flakey {self._target} 0 60")

    def recover(self) -> None:
        self._load_table(self.healthy_table)

    def _load_table(self, table: str) -> None:
        self._vm.run(f"dmsetup load disk --table '{table}' && dmsetup resume --nolockfs disk")


@contextlib.contextmanager
def volume_group_on_failing_disk(vm: Vm) -> Iterator[FailingDisk]:
    """Make the worker create its volumes on the disk. The VM must not reboot during the block."""
    loop_device = vm.run("truncate -s 2G /srv/disk && losetup --find --show --direct-io=on /srv/disk")
    disk = FailingDisk(vm, loop_device)
    vm.run(f"modprobe dm-flakey && dmsetup create disk --table '{disk.healthy_table}'")
    vm.run(f"vgcreate pool /dev/mapper/disk && mkdir -p {_SETTINGS}")
    vm.run(
        f"cat >{_SETTINGS}/pool.conf && {_RESTART_WORKER}",
        "[Service]\nEnvironment=ORCHESTR8_WORKER_VOLUME_GROUP=pool\n",
    )
    try:
        yield disk
    finally:
        vm.run(f"rm {_SETTINGS}/pool.conf && {_RESTART_WORKER}")
        vm.run(f"vgremove --yes pool && dmsetup remove --retry disk && losetup --detach {loop_device} && rm /srv/disk")
