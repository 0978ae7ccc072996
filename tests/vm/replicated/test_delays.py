"""How long a failover waits. Pods without volumes serve as clocks, so the tests assert an order and no duration."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator

from tests.vm.qemu import Vm, until
from tests.vm.replicated import drbd
from tests.vm.replicated.cluster import MASTERS, Object, VmCluster
from tests.vm.replicated.workload import Workload

PODS = "/api/v1/namespaces/default/pods"
BRIEFLY = {
    "key": "node.kubernetes.io/unreachable",
    "operator": "Exists",
    "effect": "NoExecute",
    "tolerationSeconds": 10,
}


@contextlib.contextmanager
def bystander(cluster: VmCluster, name: str, vm: Vm, *tolerations: Object) -> Iterator[Callable[[], bool]]:
    """Bind a pod without volumes to the VM, and yield a function that returns whether it has been evicted."""
    labels = {"app": name}
    spec = {
        "nodeSelector": {"kubernetes.io/hostname": vm.name},
        "tolerations": tolerations,
        "containers": [{"name": "main", "image": "never-started", "imagePullPolicy": "Never"}],
    }
    template = {"metadata": {"labels": labels}, "spec": spec}
    replica_set = {"selector": {"matchLabels": labels}, "template": template}
    cluster.apply({"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": name}, "spec": replica_set})

    def bound_pods() -> set[str]:
        pods = cluster.api.get(f"{PODS}?labelSelector=app%3D{name}")["items"]
        return {pod["metadata"]["uid"] for pod in pods if pod["spec"].get("nodeName")}

    try:
        original = until(f"{name} is scheduled", bound_pods)
        yield lambda: original.isdisjoint(bound_pods())
    finally:
        cluster.repair()
        cluster.kubectl("delete", "replicaset", name, "--wait=false")


def test_a_host_that_answers_pings_keeps_its_volume_only_while_the_link_is_up(
    cluster: VmCluster, workload: Workload
) -> None:
    workload.start()
    old, new = workload.wait_until_protected()
    instance = workload.checker.wait_for_writes()
    with bystander(cluster, "brief", old, BRIEFLY) as is_brief_evicted, bystander(cluster, "usual", old) as is_evicted:
        old.run("systemctl stop orchestr8-worker")
        try:
            until("a dead host would have lost its pods", is_brief_evicted)
            assert "deletionTimestamp" not in cluster.api.get(f"{PODS}/{workload.pod}")["metadata"]
            assert workload.checker.wait_for_writes(old.name) is instance

            cluster.partitions.cut(old.name, new.name)  # the masters' probes still reach the host
            workload.wait_for_volume("has moved", lambda volume: volume.primary == new.name)
            assert not is_evicted(), "the volume waited as long as any pod on a host that answers"
            workload.wait_until_alone(new)
            assert drbd.read_device(old).is_frozen
        finally:
            old.run("systemctl start orchestr8-worker")
    assert workload.verify_both_copies() == (new, old)


def test_after_a_blackout_a_volume_moves_before_the_other_pods(cluster: VmCluster, workload: Workload) -> None:
    workload.start()
    old, new = workload.wait_until_protected()
    with bystander(cluster, "patient", old) as is_evicted:
        for host in cluster.masters:  # first, so that nothing is decided while the VMs go off
            host.power_off()
        for vm in cluster.vms:
            vm.power_off()
        new.power_on()  # an emulated boot takes long, so it comes before the masters start their timers
        cluster.boot_masters(*MASTERS)
        cluster.wait_masters()
        workload.wait_for_volume("has moved", lambda volume: volume.primary == new.name)
        assert not is_evicted(), "the volume waited as long as any pod after a blackout"
        workload.wait_until_alone(new)
    assert workload.verify_both_copies() == (new, old)
