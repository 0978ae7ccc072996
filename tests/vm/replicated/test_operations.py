"""Everyday operations on a replicated volume, while a checked writer uses it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.api import NODES, PODS, is_ready
from tests.cluster.lab import LabFailed
from tests.cluster.lab.registry import WEB, WEB2
from tests.cluster.manifests import container, pod
from tests.cluster.volumes.objects import claim, user
from tests.support.backup.servers import Garage
from tests.vm.qemu import Vm, until
from tests.vm.replicated import drbd, writers
from tests.vm.replicated.cluster import FEATURE, MASTERS, Object, VmCluster
from tests.vm.replicated.volume import RECORD, VOLUMES
from tests.vm.replicated.workload import Workload

IMAGE_FILES = "find /var/lib/orchestr8/worker -xdev -type f -size +32M"
ALLOCATE = "busybox fallocate -l 400M /data/big 2>/dev/null && echo fits || echo full; rm -f /data/big"


def run_in_pod(cluster: VmCluster, name: str, script: str) -> str:
    return cluster.kubectl("exec", name, "--", "sh", "-c", script).strip()


def fail_over(workload: Workload) -> tuple[Vm, Vm]:
    """Isolate the primary until the secondary has taken over. Return the new primary and secondary."""
    old, new = workload.wait_until_protected()
    workload.cluster.partitions.cut(old.name, new.name, *MASTERS)
    workload.wait_until_alone(new)
    workload.cluster.partitions.heal()
    return workload.verify_both_copies()


def test_a_disk_claim_is_protected_grown_and_unprotected(cluster: VmCluster, workload: Workload) -> None:
    workload.start(storage_class="disk")
    cluster.cli("volume", "protect", workload.claim, "--yes")
    workload.verify_both_copies()
    assert "Protected" in next(line for line in cluster.cli("volume", "list").splitlines() if workload.claim in line)

    assert run_in_pod(cluster, workload.pod, ALLOCATE) == "full"
    cluster.kubectl("patch", "pvc", workload.claim, "-p", '{"spec": {"resources": {"requests": {"storage": "512Mi"}}}}')
    cluster.wait_for(
        "the claim has grown", workload.claim_path, lambda each: "512Mi" in each["status"]["capacity"].values()
    )
    primary, secondary = fail_over(workload)
    assert run_in_pod(cluster, workload.pod, ALLOCATE) == "fits"

    cluster.cli("volume", "unprotect", workload.claim, "--yes")
    until("DRBD is down", lambda: not drbd.read_devices(primary) and not drbd.read_devices(secondary))
    workload.wait_for_volume("is no longer replicated", lambda volume: not volume.state)
    workload.checker.wait_for_writes(primary.name)


def test_a_claim_grows_by_itself_on_both_nodes(cluster: VmCluster, workload: Workload) -> None:
    workload.start()
    workload.wait_until_protected()
    assert run_in_pod(cluster, workload.pod, ALLOCATE) == "full"
    cluster.kubectl("annotate", "pvc", workload.claim, "orchestr8.io/auto-grow=true")
    until("the volume has grown", lambda: run_in_pod(cluster, workload.pod, ALLOCATE) == "fits")
    fail_over(workload)
    assert run_in_pod(cluster, workload.pod, ALLOCATE) == "fits"


def test_deleting_the_claim_frees_both_copies(cluster: VmCluster, workload: Workload) -> None:
    files_before = {vm: set(vm.run(IMAGE_FILES).split()) for vm in cluster.vms}
    workload.start()
    for vm in workload.wait_until_protected():
        assert set(vm.run(IMAGE_FILES).split()) - files_before[vm]
    workload.delete()
    cluster.wait_for("the volume is deleted", VOLUMES, lambda listing: not listing["items"])
    until("the data is in the trash", lambda: workload.claim in cluster.cli("volume", "list", "--deleted"))
    cluster.cli("volume", "purge", workload.claim, "--yes")
    until("no copy is left", lambda: all(set(vm.run(IMAGE_FILES).split()) <= files_before[vm] for vm in cluster.vms))


def test_snapshots_and_rollback_work_after_a_failover(cluster: VmCluster, workload: Workload) -> None:
    workload.start()
    workload.wait_until_protected()
    snapshot = {"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot", "metadata": {"name": "first"}}
    with workload.checker.paused() as last_in_snapshots:
        cluster.apply({**snapshot, "spec": {"source": {"persistentVolumeClaimName": workload.claim}}})
        cluster.kubectl("wait", "volumesnapshot/first", "--for=jsonpath={.status.readyToUse}=true", "--timeout=50s")
        cluster.kubectl("set", "image", f"statefulset/{workload.name}", f"main={WEB2}")
        cluster.cli("rollout", "status", f"statefulset/{workload.name}")
    fail_over(workload)

    source = {"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "first"}
    cluster.apply(claim("copy", "64Mi", storageClassName="disk", dataSource=source), user("reader", "copy"))
    cluster.wait_for("the reader runs", f"{PODS}/reader", is_ready)
    assert run_in_pod(cluster, "reader", f"cat /data/{writers.RECORDS_FILE}").split()[-1] == str(last_in_snapshots)
    cluster.cli("delete", "pod/reader", "pvc/copy", "volumesnapshot/first")

    with workload.rewound_to(last_in_snapshots):
        cluster.cli("rollback", f"statefulset/{workload.name}", "--with-data", "--yes")
    workload.verify_both_copies()


@pytest.fixture
def backup_target(cluster: VmCluster, tmp_path: Path) -> Iterator[None]:
    with Garage(tmp_path, cluster.lab) as garage:
        keys = [f"--from-literal={name}={value}" for name, value in garage.credentials.items()]
        cluster.kubectl("create", "secret", "generic", "s3-keys", "-n", "kube-system", *keys)
        cluster.cli("backup", "target", "set", garage.address, "--secret=s3-keys")
        yield
        cluster.cli("backup", "target", "remove")
        cluster.kubectl("delete", "secret", "s3-keys", "-n", "kube-system")


@pytest.mark.usefixtures("backup_target")
def test_a_backup_is_restored_to_both_copies(cluster: VmCluster, workload: Workload) -> None:
    workload.start()
    workload.wait_until_protected()
    with workload.checker.paused() as last_in_backup:
        cluster.cli("volume", "backup", workload.claim)
    fail_over(workload)

    with workload.rewound_to(last_in_backup):
        cluster.cli("volume", "restore", workload.claim, "--from=latest", "--yes")
    workload.verify_both_copies()


@pytest.mark.parametrize("program", ["orchestr8", "kubectl"])
def test_a_drain_waits_for_a_complete_copy_and_moves_the_pod(
    cluster: VmCluster, workload: Workload, program: str
) -> None:
    run = cluster.cli if program == "orchestr8" else cluster.kubectl
    workload.start()
    old, new = workload.wait_until_protected()
    cluster.partitions.cut(old.name, new.name)
    workload.wait_until_alone(old)
    instance = workload.checker.wait_for_writes()
    with pytest.raises(LabFailed, match=workload.claim):
        run("drain", old.name, "--timeout=10s")
    assert workload.checker.wait_for_writes() is instance

    cluster.partitions.heal()
    run("drain", old.name)
    workload.checker.wait_for_writes(new.name)
    assert workload.verify_both_copies() == (new, old)


def test_the_secondary_has_the_image_and_pods_cannot_reach_drbd(cluster: VmCluster, workload: Workload) -> None:
    def writer_with_new_image(port: int) -> Object:
        spec = writers.file_writer(port)
        spec["containers"][0]["image"] = WEB
        return spec

    for vm in cluster.vms:
        vm.run(f"podman rmi --ignore {WEB}")
    workload.start(writer_with_new_image)
    primary, secondary = workload.wait_until_protected()
    until("the secondary has the image", lambda: secondary.attempt(f"podman image exists {WEB}").returncode == 0)

    # DRBD listens only while it has no peer, so a second listener stands in for it on the last port of its range.
    address = drbd.read_local_address(secondary)
    secondary.run(f"systemd-run --unit=listener systemd-socket-activate -a --inetd -l {address}:7755 echo open")
    try:
        from_peer = f"curl --silent --interface {drbd.read_local_address(primary)} telnet://{address}:7755"
        until("the port is open to the peer", lambda: "open" in primary.attempt(from_peer).stdout)
        cluster.apply(*(pod(f"on-{vm.name}", container(), nodeName=vm.name) for vm in cluster.vms))
        for vm in cluster.vms:
            cluster.wait_for("the client runs", f"{PODS}/on-{vm.name}", is_ready)
            probe = f"for port in 22 7755; do nc -w 5 {address} $port -e true && echo open || echo closed; done"
            assert run_in_pod(cluster, f"on-{vm.name}", probe).split() == ["open", "closed"]
    finally:
        secondary.run("systemctl stop listener")
        cluster.kubectl("delete", "pods", "--ignore-not-found", *(f"on-{vm.name}" for vm in cluster.vms))


def test_protect_fails_without_changes_on_a_host_without_the_module(cluster: VmCluster, workload: Workload) -> None:
    workload.start(storage_class="disk")
    instance = workload.checker.wait_for_writes()
    vm = cluster.vm(instance.node)
    module = vm.run("modinfo --filename drbd")
    vm.run(f"mv {module} /root/module && rmmod drbd && systemctl restart orchestr8-worker")
    try:
        node_path = f"{NODES}/{vm.name}"
        cluster.wait_for(
            "the node lacks DRBD", node_path, lambda node: FEATURE not in node["status"]["declaredFeatures"]
        )
        with pytest.raises(LabFailed, match=f"node {vm.name} cannot replicate volumes.*modprobe drbd"):
            cluster.cli("volume", "protect", workload.claim, "--yes")
        assert RECORD not in cluster.api.get(workload.volume_path)["metadata"]["annotations"]
        assert workload.checker.wait_for_writes() is instance
    finally:
        vm.run(f"mv /root/module {module} && modprobe drbd && systemctl restart orchestr8-worker && sync")
