"""Tests of a stalled Podman, and of a master whose startup exceeds its unit's timeout."""

from __future__ import annotations

from tests.cluster.manifests import pod, service
from tests.vm.cluster import Cluster, web_container
from tests.vm.qemu import until

DROP_IN = "/run/systemd/system/orchestr8-master.service.d"


def node_condition(cluster: Cluster, name: str) -> str:
    (node,) = cluster.list("nodes")
    return next(each["status"] for each in node["status"]["conditions"] if each["type"] == name)


def test_the_only_node_keeps_its_pods_while_podman_stalls(cluster: Cluster) -> None:
    impatient = [{"key": "node.kubernetes.io/not-ready", "effect": "NoExecute", "tolerationSeconds": 0}]
    node_port = service("web", {"port": 80, "targetPort": 8080, "nodePort": 30082}, type="NodePort")
    cluster.apply(pod("web", web_container(), tolerations=impatient), node_port)
    before = cluster.pod_when("web")
    until("the Service answers", lambda: cluster.get(30082)[0] == 200)

    cluster.kubectl("exec", "web", "--", "true")  # on an idle node, the service would not be running
    cluster.vm.run("systemctl kill --kill-whom=main --signal=STOP podman.service")
    try:
        until("the node reports a slow runtime", lambda: node_condition(cluster, "RuntimeReady") == "False")
        assert node_condition(cluster, "Ready") == "True"
        assert cluster.get(30082)[0] == 200
        until("the node reports a dead runtime", lambda: node_condition(cluster, "Ready") == "False")
        assert "RuntimeNotReady" in cluster.problems()
    finally:
        cluster.vm.run("systemctl kill --kill-whom=main --signal=CONT podman.service")

    until("the node has recovered", lambda: node_condition(cluster, "RuntimeReady") == "True")
    after = cluster.pod_when("web")
    assert "deletionTimestamp" not in after["metadata"]
    assert len({each["status"]["containerStatuses"][0]["containerID"] for each in (before, after)}) == 1


def test_a_master_that_makes_progress_may_exceed_its_start_timeout(cluster: Cluster) -> None:
    def restart_seconds() -> float:
        cluster.vm.run("systemctl restart orchestr8-master")
        properties = "-p ExecMainStartTimestampMonotonic -p ActiveEnterTimestampMonotonic"
        started, ready = sorted(
            map(int, cluster.vm.run(f"systemctl show --value {properties} orchestr8-master").split())
        )
        return (ready - started) / 1e6

    # The quota stretches the start to about a minute, whether or not the CPU is emulated.
    percent = min(100, max(2, round(100 * restart_seconds() / 60)))
    settings = f"[Service]\nTimeoutStartSec=35\nCPUQuota={percent}%\n"
    cluster.vm.run(f"mkdir -p {DROP_IN} && cat >{DROP_IN}/slow.conf && systemctl daemon-reload", input=settings)
    try:
        assert restart_seconds() > 35, "the start was too fast to test anything"
        assert cluster.vm.run("systemctl show --value -p NRestarts orchestr8-master") == "0"
    finally:
        cluster.vm.run(f"rm -r {DROP_IN} && systemctl daemon-reload")
    cluster.wait_until_started()
