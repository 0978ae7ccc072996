"""Tests of merged workload logs, logs of deleted pods and usage history, with real containers on both workers."""

from __future__ import annotations

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import container, pod
from tests.cluster.space import space

STATE = "/var/lib/orchestr8/worker"
# Prints more than one part of a saved log holds, then a line that conmon splits, and a final line on SIGTERM.
TALKER = (
    "trap 'echo ERROR goodbye from $(hostname); exit 0' TERM; yes $(printf %0200d 0) | head -n 8000;"
    "printf 'long %020000d\\n' 7; echo WARN hello from $(hostname); while true; do sleep 0.2; done"
)


def test_logs_and_usage_outlive_their_pod_and_their_worker(cluster: Cluster) -> None:
    def cli(line: str) -> list[str]:
        return cluster.cli("-n", "talk", *line.split(), check=False).splitlines()

    def used() -> dict[str, set[int]]:
        items = cluster.api.get("/orchestr8/v1/usage/namespaces/talk/pods?minutes=30")["items"]
        return {
            item["name"]: {item["start"] + 60 * i for i, value in enumerate(item.get("memoryBytes", ())) if value}
            for item in items
        }

    with space(cluster.api, "talk") as here:
        for worker in cluster.workers:
            talker = pod(f"on-{worker.name}", container(TALKER), nodeName=worker.name, terminationGracePeriodSeconds=30)
            talker["metadata"]["labels"] = {"app": "talk"}
            here.create(talker)
        one, other = (f"on-{worker.name}" for worker in cluster.workers)
        hellos = [f"[{name}/main] WARN hello from {name}" for name in (one, other)]
        until(
            "both pods log hello",
            lambda: sorted(cli("logs -l app=talk --level warn")),
            holds=hellos.__eq__,
            seconds=60,
            step=0.3,
        )
        stamped = [line.split()[1] for line in cli("logs -l app=talk --timestamps")]
        assert len(stamped) == 2 * 8002 and [each[:26] for each in stamped] == sorted(each[:26] for each in stamped)

        here.delete("Pod", one)
        until(
            "the whole log is saved",
            lambda: cluster.api.get(f"/api/v1/namespaces/talk/pods?fieldSelector=metadata.name={one}")["items"],
            holds=lambda pods: not pods and len(cli(f"logs {one} --deleted")) == 8_003,
            seconds=60,
        )
        before = until(
            "only the remaining pod has usage", used, holds=lambda now: one not in now and now[other], seconds=60
        )
        for worker in cluster.workers:
            cluster.stop(worker.name, "worker")
            cluster.start_worker(worker.name)
        until("the usage history is restored", used, holds=lambda now: now[other] >= before[other], seconds=60)
        saved = f"{cluster.workers[1].name} did not save its usage history"
        assert cluster.workers[1].run(["test", "-s", STATE + "/usage-history"], check=False).returncode == 0, saved
        kept = until("the deleted pod's log is served", lambda: cli(f"logs {one} --deleted"), holds=bool, seconds=60)
        assert kept[-3:] == [f"long {7:020000}", f"WARN hello from {one}", f"ERROR goodbye from {one}"]
        assert len(kept) == 8_003

    with space(cluster.api, "talk"):
        assert cli(f"logs {one} --deleted") == []


@pytest.mark.slow
def test_a_failed_init_container_is_shown_after_its_job_is_gone(cluster: Cluster) -> None:
    init = container("echo cannot reach the database; exit 1") | {"name": "wait"}
    template = {"spec": pod("a", container("true"), initContainers=[init], restartPolicy="Never")["spec"]}
    spec = {"backoffLimit": 0, "ttlSecondsAfterFinished": 0, "template": template}
    with space(cluster.api, "init") as here:
        here.create({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "migrate"}, "spec": spec})
        until("it is gone", lambda: here.objects("Job") + here.objects("Pod"), holds=[].__eq__, seconds=90)
        until(
            "the log is shown",
            lambda: cluster.cli("logs", "job/migrate", "--deleted", "-n", here.name, check=False),
            holds=lambda text: "/wait] cannot reach the database" in text,
        )
