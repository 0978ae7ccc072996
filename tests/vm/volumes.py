"""Helpers for the VM tests of volumes."""

from __future__ import annotations

import shlex
from pathlib import Path

from tests.cluster.manifests import pod
from tests.support.volumes.swapping import SwapAttack
from tests.vm.cluster import BUSYBOX, Cluster, container
from tests.vm.qemu import until

MOUNTS = [{"name": "data", "mountPath": "/data"}]


def run_on(cluster: Cluster, claim: str, script: str) -> str:
    """Run a script in a pod that mounts the claim at /data, and return its output."""
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]
    output = cluster.output_of(pod("script", container(script, volumeMounts=MOUNTS), volumes=volumes))
    cluster.kubectl("delete", "pod", "script")
    return output


def swap_attack(cluster: Cluster, volumes: str, tmp_path: Path, *, has_leases: bool = True) -> SwapAttack:
    return SwapAttack(
        cli=lambda *words: cluster.vm.run(shlex.join(["orchestr8", *words])),
        kubectl=cluster.kubectl,
        on_node=cluster.vm.run,
        wait=until,
        failure=AssertionError,
        image=BUSYBOX,
        node=cluster.list("nodes")[0]["metadata"]["name"],
        volumes=volumes,
        local_directory=tmp_path,
        scratch=cluster.vm.run("mktemp -d"),
        has_leases=has_leases,
    )


def set_backup_target(cluster: Cluster, directory: str) -> None:
    vm = cluster.vm
    settings = "/run/systemd/system/orchestr8-master.service.d"
    vm.run(f"install -d -o orchestr8 {directory} && mkdir -p {settings}")
    vm.run(f"cat >{settings}/backups.conf", f"[Service]\nReadWritePaths={directory}\n")
    vm.run("systemctl daemon-reload && systemctl restart orchestr8-master")
    cluster.wait_until_started()
    vm.run(f"orchestr8 backup target set file://{directory}")
    # Under emulation, a master that shares the CPU with two restic processes can miss its watchdog if it is also busy.
    until("the state is in the target", lambda: len(vm.run(f"ls {directory}/cluster/snapshots").split()) >= 2)
