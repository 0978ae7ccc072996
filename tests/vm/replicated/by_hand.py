"""A btrfs file system on DRBD that is configured by hand, as the benchmarks' comparison.

It uses the same kind of loop files, addresses and mount options as a replicated volume, and DRBD's defaults otherwise.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping

from tests.vm.qemu import Vm

_DIRECTORY = "/srv/by-hand"
_MINOR, _PORT = 900, 7800
_MOUNT = f"mount --mkdir -t btrfs -o noatime,nodiscard /dev/drbd{_MINOR} {_DIRECTORY}/mnt"


@contextlib.contextmanager
def mounted(primary: Vm, secondary: Vm, addresses: Mapping[Vm, str], size_mib: int) -> Iterator[str]:
    """Yield the directory on ``primary`` at which the file system is mounted."""
    with _resource(primary, secondary, addresses, size_mib), _resource(secondary, primary, addresses, size_mib):
        primary.run(f"drbdsetup wait-connect {_MINOR} && drbdsetup new-current-uuid {_MINOR} --clear-bitmap")
        primary.run(f"drbdsetup primary {_MINOR} && mkfs.btrfs --quiet --nodiscard /dev/drbd{_MINOR}")
        primary.run(_MOUNT)
        try:
            yield f"{_DIRECTORY}/mnt"
        finally:
            primary.run(f"umount {_DIRECTORY}/mnt")


def hand_over(old: Vm, new: Vm) -> None:
    old.run(f"umount {_DIRECTORY}/mnt && drbdsetup secondary {_MINOR}")
    new.run(f"drbdsetup primary {_MINOR} && {_MOUNT}")


@contextlib.contextmanager
def _resource(vm: Vm, peer: Vm, addresses: Mapping[Vm, str], size_mib: int) -> Iterator[None]:
    attach = "losetup --find --show --direct-io=on"
    vm.run(f"mkdir {_DIRECTORY} && cd {_DIRECTORY} && fallocate -l {size_mib}M data && fallocate -l 4M meta")
    data, meta = vm.run(f"{attach} --sector-size=4096 {_DIRECTORY}/data && {attach} {_DIRECTORY}/meta").split()
    vm.run(f"drbdmeta --force {_MINOR} v08 {meta} flex-external create-md")
    vm.run(f"drbdsetup new-resource by-hand && drbdsetup new-minor by-hand {_MINOR} 0")
    try:
        vm.run(f"drbdsetup attach {_MINOR} {data} {meta} flexible")
        endpoints = " ".join(f"ipv4:{addresses[each]}:{_PORT}" for each in (vm, peer))
        vm.run(f"drbdsetup connect by-hand {endpoints} --protocol=C --ping-timeout=50")  # emulated hosts answer late
        yield
    finally:
        vm.run(f"drbdsetup down by-hand && losetup --detach {data} {meta} && rm -r {_DIRECTORY}")
