"""Tests of NFS volumes and classes, with the kernel's NFS server and client."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from tests.cluster.manifests import pod
from tests.support.volumes.nfs_class import check_backup_and_trash, shared_claim
from tests.vm.cluster import Cluster, container
from tests.vm.qemu import until
from tests.vm.volumes import MOUNTS, run_on, set_backup_target, swap_attack


@pytest.fixture(scope="module", autouse=True)
def server(debian13: Cluster) -> None:
    vm = debian13.vm
    vm.run("mkdir -m 777 /srv/share /srv/nas && echo from the server >/srv/share/greeting")
    exports = (
        f"/srv/share {vm.address}(rw,no_subtree_check)\n/srv/nas {vm.address}(rw,no_subtree_check,no_root_squash)\n"
    )
    vm.run("cat >/etc/exports && systemctl start nfs-server", exports)
    vm.run("echo Y >/proc/fs/nfsd/v4_end_grace || true")  # a new server refuses to open files for 90 s
    assert "no_root_squash" not in vm.run(f"orchestr8 volume class add nas --nfs {vm.address}:/srv/nas 2>&1")


def test_an_nfs_share_is_mounted_written_and_unmounted(cluster: Cluster) -> None:
    vm = cluster.vm
    volumes = [{"name": "data", "nfs": {"server": vm.address, "path": "/srv/share"}}]
    script = "cat /data/greeting; echo from the pod >/data/answer; stat -f -c %T /data"
    output = cluster.output_of(pod("nfs", container(script, volumeMounts=MOUNTS), volumes=volumes))
    assert output == "from the server\nnfs"
    cluster.delete_workloads()
    until("the share is unmounted", lambda: vm.run("findmnt --noheadings --types nfs,nfs4 || true") == "")
    assert vm.run("cat /srv/share/greeting /srv/share/answer") == "from the server\nfrom the pod"


def test_a_class_on_nfs_3_with_root_squash_works_with_a_warning(cluster: Cluster) -> None:
    vm, claim = cluster.vm, shared_claim("old")
    assert "no_root_squash" in vm.run(
        f"orchestr8 volume class add old --nfs {vm.address}:/srv/share --mount-option vers=3 2>&1"
    )
    cluster.apply({**claim, "spec": {**claim["spec"], "storageClassName": "old"}})
    assert run_on(cluster, "old", "touch /data/f && grep -o ,vers=3 /proc/mounts") == ",vers=3"


def test_a_claim_has_backups_and_a_trash_without_any_nfs_package(cluster: Cluster) -> None:
    vm = cluster.vm
    set_backup_target(cluster, "/srv/nfs-backups")
    vm.run("mv /usr/sbin/mount.nfs /root/")
    try:
        cluster.apply(shared_claim("photos"))
        check_backup_and_trash(
            lambda *words: vm.run(shlex.join(["orchestr8", *words])),
            lambda script: run_on(cluster, "photos", script),
            until,
        )
    finally:
        vm.run("mv /root/mount.nfs /usr/sbin/ && orchestr8 backup target remove")


def test_swapped_directories_lead_no_operation_out_of_the_export(cluster: Cluster, tmp_path: Path) -> None:
    set_backup_target(cluster, "/srv/nfs-swap-backups")
    attack = swap_attack(cluster, "/srv/nas/orchestr8", tmp_path, has_leases=False)
    attack.begin(shared_claim("victim"))
    attack.read_live_files()
    attack.replace_files()
    attack.end()
    cluster.vm.run("orchestr8 backup target remove")


def test_a_silent_server_is_reported_and_blocks_neither_the_worker_nor_other_pods(cluster: Cluster) -> None:
    vm, volumes = cluster.vm, [{"name": "data", "persistentVolumeClaim": {"claimName": "silent"}}]
    running, waiting = (pod(name, container(volumeMounts=MOUNTS), volumes=volumes) for name in ("running", "waiting"))
    cluster.apply(shared_claim("silent"), running)
    cluster.pod_when("running")
    vm.run(
        "nft -f -", "table inet outage { chain in { type filter hook input priority -10; tcp dport 2049 drop; }; }\n"
    )
    try:
        cluster.apply(waiting)
        cluster.pod_when("waiting", lambda each: f"NFS server {vm.address} failed" in each["status"].get("message", ""))
        until("the node reports the server", lambda: "is not responding" in str(cluster.list("nodes")))
        assert "DriverFailing" in cluster.problems()
        vm.run("systemctl restart orchestr8-worker")
        cluster.kubectl("delete", "pod", "running", "--wait=false")
        assert cluster.output_of(pod("bystander", container("echo unaffected"))) == "unaffected"
        cluster.kubectl("delete", "pod", "bystander")
    finally:
        vm.run("nft delete table inet outage")
    cluster.pod_when("waiting")
    until("the problem has ended", lambda: "DriverProblem" not in str(cluster.list("nodes")))
