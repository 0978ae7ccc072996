"""On a small host, a leak ends only its own pod, although the database and a neighbour are larger."""

from __future__ import annotations

import json

import pytest

from tests.cluster.api import NODES, is_live, until
from tests.cluster.manifests import container, deployment, pod
from tests.cluster.pressure import groups
from tests.cluster.space import space
from tests.support.cluster.ingress.ingress import proxy_on

MIB = 1024**2
HOLDS = "(head -c 330000000 /dev/zero; sleep 1000) | tail >/dev/null"
LEAKS = """
until [ -e /tmp/slow -o -e /tmp/fast ]; do sleep 0.2; done
[ -e /tmp/fast ] && rm /tmp/fast && exec tail /dev/zero
(while true; do head -c 4000000 /dev/zero; sleep 0.25; done) | tail
"""


@pytest.mark.slow
def test_eviction_and_the_kernel_choose_the_leak(ingress_on, cluster):
    w1 = cluster.lab["w1"]
    capacity = int(w1.run(["grep", "MemTotal", "/proc/meminfo"]).stdout.split()[1]) * 1024

    def configure(nodes):
        cluster.cli("patch", "clustersettings", "cluster", "--type=merge", "-p", json.dumps({"spec": {"nodes": nodes}}))

    def run(name, script):
        return cluster.cli("exec", "-n", here.name, name, "--", "sh", "-c", script)

    def has_settled(name):
        scores = run(name, "cat /proc/$(pidof tail)/oom_score_adj")
        return int(scores) < 700

    def running_leak():
        return next((each["metadata"]["name"] for each in here.pods("leak") if is_live(each)), None)

    with groups.memory_limit(cluster.lab, w1, 2048 * MIB), space(cluster.api, "leaks") as here:
        try:
            configure({"systemReserved": {"memory": str(capacity - 900 * MIB)}})
            database = pod("db", container(HOLDS, resources={"requests": {"memory": "128Mi"}}), nodeName="w1")
            database["metadata"]["labels"]["orchestr8.io/database"] = "db"
            here.create(database, pod("neighbour", container(HOLDS), nodeName="w1"))
            on_w1 = {"kubernetes.io/hostname": "w1"}
            here.create(deployment("leak", replicas=1, containers=[container(LEAKS)], nodeSelector=on_w1))
            proxy = proxy_on(cluster, "w1")
            for name in ("db", "neighbour"):
                here.pod_when(name, "runs", is_live)
                until(
                    f"the start of {name} no longer counts",
                    lambda n=name: has_settled(n),
                    holds=bool,
                    seconds=60,
                    step=1,
                )

            first = until("the leak runs", running_leak, holds=bool)
            run(first, "touch /tmp/slow")
            here.pod_when(first, "is evicted", lambda each: each["status"].get("reason") == "Evicted")
            second = until("it runs again", running_leak, holds=lambda name: name not in (None, first), seconds=60)

            configure({"evictionHard": {"memory.available": "0"}})
            allocatable = lambda: cluster.api.get(f"{NODES}/w1")["status"]["allocatable"]["memory"]  # noqa: E731
            until("only the kernel is left to act", allocatable, holds="900Mi".__eq__)
            run(second, "touch /tmp/fast")
            again = here.pod_when(
                second, "restarts", lambda each: each["status"]["containerStatuses"][0]["restartCount"]
            )
            assert again["status"]["containerStatuses"][0]["lastState"]["terminated"]["reason"] == "OOMKilled"
            for name in ("db", "neighbour"):
                assert here.get("Pod", name)["status"]["containerStatuses"][0]["restartCount"] == 0
                assert has_settled(name)
            assert proxy_on(cluster, "w1") == proxy
        finally:
            configure(None)
