"""Helpers for the VM tests of volumes."""

from __future__ import annotations

from tests.cluster.manifests import pod
from tests.vm.cluster import Cluster, container

MOUNTS = [{"name": "data", "mountPath": "/data"}]


def run_on(cluster: Cluster, claim: str, script: str) -> str:
    """Run a script in a pod that mounts the claim at /data, and return its output."""
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]
    output = cluster.output_of(pod("script", container(script, volumeMounts=MOUNTS), volumes=volumes))
    cluster.kubectl("delete", "pod", "script")
    return output


def set_backup_target(cluster: Cluster, directory: str) -> None:
    vm = cluster.vm
    settings = "/run/systemd/system/orchestr8-master.service.d"
    vm.run(f"install -d -o orchestr8 {directory} && mkdir -p {settings}")
    vm.run(f"cat >{settings}/backups.conf", f"[Service]\nReadWritePaths={directory}\n")
    vm.run("systemctl daemon-reload && systemctl restart orchestr8-master")
    cluster.wait_until_started()
    vm.run(f"orchestr8 backup target set file://{directory}")
