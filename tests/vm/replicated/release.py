"""The last release, and the upgrade of a cluster from it to this source tree."""

from __future__ import annotations

from pathlib import Path

from tests.install import dist
from tests.support.cli.released import VERSION, released_program
from tests.vm.qemu import Vm, until
from tests.vm.replicated.cluster import VmCluster


def build(directory: Path) -> tuple[Path, list[str]]:
    """Return the release's binary for the VMs, and the command that runs the release on this machine."""
    return dist.released(), released_program(directory)


def worker_version(cluster: VmCluster, vm: Vm) -> str:
    return str(cluster.api.get(f"/api/v1/nodes/{vm.name}")["status"]["nodeInfo"]["kubeletVersion"]).removeprefix("v")


def upgrade_master(cluster: VmCluster, name: str) -> None:
    cluster.stop(name, "master")
    del cluster.programs[name]
    cluster.start_master(name)
    cluster.wait_masters()


def upgrade_worker(cluster: VmCluster, vm: Vm) -> None:
    vm.copy(dist.built(), "/root/orchestr8")
    vm.run("./orchestr8 install --role=worker && sync && systemctl restart orchestr8-worker")
    until(f"{vm.name} runs this version", lambda: worker_version(cluster, vm) == dist.version())
    cluster.wait_ready(vm)


def finish_upgrade(cluster: VmCluster) -> None:
    for name in list(cluster.programs):
        upgrade_master(cluster, name)
    for vm in cluster.vms:
        if worker_version(cluster, vm) == VERSION:
            upgrade_worker(cluster, vm)
    cluster.binary = dist.built()
