"""Tests of our CLI when masters fail: it fails over to the next master, or explains that none is left."""

from __future__ import annotations

import json
import re
import signal
from collections.abc import Iterator

import pytest

from tests.cluster.api import until
from tests.cluster.clients.objects import RELEASE, WAIT, config_map, deployment, pod
from tests.cluster.clients.programs import Program
from tests.cluster.cluster import API_PORT, Cluster

pytestmark = pytest.mark.three_masters


@pytest.fixture(autouse=True)
def restart_masters(cluster: Cluster, namespace: str) -> Iterator[None]:
    """Restart all masters before the namespace is deleted, because deletion needs a quorum."""
    yield
    cluster.repair()


@pytest.fixture
def runs(cli: Program, kubectl: Program) -> None:
    """Run a pod ``p`` that prints "one", and prints "two" after the test runs LET_GO."""
    cli("apply", "-f", "-", stdin=json.dumps(pod("p", f"echo one; {WAIT}; echo two; sleep 1000")))
    kubectl("wait", "--for=condition=Ready", "pod/p", "--timeout=30s")
    kubectl.until(("logs", "p"), "one".__eq__)


def _wait_for_new_quorum(cluster: Cluster) -> None:
    """Wait until the other masters have noticed that the first one is down, and have a leader."""
    first, *others = cluster.masters
    until(
        f"the masters have a quorum without {first.name}",
        lambda: [cluster.api.at(master.ip).get("/orchestr8/v1/status") for master in others],
        holds=lambda statuses: all(
            status["quorum"] and not any(each["name"] == first.name and each["connected"] for each in status["masters"])
            for status in statuses
        ),
    )


def _wait_for_worker(cluster: Cluster, namespace: str) -> None:
    """Wait until the second master reaches the worker of pod ``p``, which may have been connected to the first."""
    server = f"--server=https://{cluster.masters[1].ip}:{API_PORT}"
    until(
        "the pod's worker has reconnected",
        lambda: cluster.kubectl(server, "logs", "p", "-n", namespace, check=False),
        holds=bool,
        step=0.2,
    )


@pytest.mark.usefixtures("runs")
def test_commands_fail_over_when_the_first_master_is_down(cluster: Cluster, cli: Program) -> None:
    first, *_ = cluster.masters
    cluster.kill(first.name, "master")
    _wait_for_new_quorum(cluster)
    _wait_for_worker(cluster, cli.namespace)
    assert "1/1     Running" in cli.out("get", "pod/p")
    assert cli.out("logs", "p") == "one"
    cli("exec", "p", "--", "sh", "-c", "exit 3", code=3)
    assert "Bound" in cli.out("why", "p") and "State:      Running" in cli.out("describe", "pod/p")
    assert cli("apply", "-f", "-", stdin=json.dumps(config_map("c", a="1"))).stdout == "configmap/c created\n"
    cli("apply", "--wait", "-f", "-", stdin=json.dumps(deployment(replicas=1)))
    cli("scale", "deploy/web", "--replicas=2", "--wait")
    cli("rollout", "restart", "deploy/web")
    cli("rollout", "status", "deploy/web")
    assert cli.out("delete", "pod/p", "deploy/web").splitlines() == ["pod/p deleted", "deployment.apps/web deleted"]
    assert re.search(rf"^{first.name} .* no +\S+$", cli.out("status"), re.MULTILINE)


def test_isolated_and_frozen_masters_are_skipped(cluster: Cluster, cli: Program) -> None:
    first, second, _ = cluster.masters
    cluster.lab.isolate(first.name)
    cluster.processes[f"{second.name}-master"].send_signal(signal.SIGSTOP)
    # Two of three masters are down. The third is tried last and reports its own view.
    assert "Cluster without a quorum: as seen by m3" in cli.out("status")
    cluster.repair()
    # Warnings that the faults caused, such as a failed port probe or slow fsyncs, take up to a minute to expire.
    cli.until(("status",), lambda text: "Cluster healthy" in text, seconds=120)


def test_write_succeeds_right_after_the_leader_dies(cluster: Cluster, cli: Program) -> None:
    for number in range(2):
        cluster.kill(cluster.leader(), "master")
        cli("apply", "-f", "-", stdin=json.dumps(config_map(f"c{number}")))
        assert f"configmap/c{number}" in cli.out("get", "cm", "-o", "name")
        cluster.repair()


def test_watch_resumes_on_another_master(cluster: Cluster, cli: Program) -> None:
    cli("apply", "-f", "-", stdin=json.dumps(deployment(replicas=0)))
    first, *_ = cluster.masters
    with cli.running("get", "deploy/web", "-w") as watch:
        assert watch.stdout is not None
        assert [watch.stdout.readline().split()[0] for _ in range(2)] == ["NAME", "web"]
        cli("rollout", "pause", "deploy/web")
        assert watch.stdout.readline().split()[0] == "web", "the watch did not report the change"
        cli("rollout", "resume", "deploy/web")
        cluster.kill(first.name, "master")
        _wait_for_new_quorum(cluster)
        cli("scale", "deploy/web", "--replicas=1")
        while watch.stdout.readline().split()[1] != "1/1":
            pass
        watch.send_signal(signal.SIGINT)
        assert "trying another master" in watch.communicate(timeout=10)[1]
        assert watch.returncode == 130


@pytest.mark.usefixtures("runs")
def test_logs_follow_exits_with_its_master_and_can_be_rerun(cluster: Cluster, cli: Program) -> None:
    first, *_ = cluster.masters
    with cli.running("logs", "-f", "p") as follow:
        assert follow.stdout is not None
        assert follow.stdout.readline() == "one\n"
        cluster.kill(first.name, "master")
        rest, output = follow.communicate(timeout=30)
        assert rest == "" and follow.returncode == 6
        assert f"the connection to https://{first.ip}:6443 was lost" in output and "next:" in output
    _wait_for_worker(cluster, cli.namespace)
    with cli.running("logs", "-f", "p") as follow:
        assert follow.stdout is not None
        assert follow.stdout.readline() == "one\n"
        cli("exec", "p", "--", *RELEASE)
        assert follow.stdout.readline() == "two\n"


@pytest.mark.usefixtures("runs")
def test_status_works_and_writes_fail_without_quorum(cluster: Cluster, cli: Program) -> None:
    # Kill the leader last, so that the survivor is certain to be a follower and rejected writes never commit.
    leader = cluster.leader()
    other, last = (master.name for master in cluster.masters if master.name != leader)
    cluster.kill(other, "master")
    cluster.kill(leader, "master")
    result = cli("status")
    assert result.stdout.startswith(f"Cluster without a quorum: as seen by {last}")
    assert re.findall(r"^(m\d) .* no +\S+$", result.stdout, re.MULTILINE) == sorted([leader, other])
    assert "failure: no quorum" in result.stderr
    status = json.loads(cli.out("status", "-o", "json"))
    assert (status["quorum"], status["leader"], status["answeredBy"]) == (False, None, last)
    cli("version")
    for words in (("delete", "pod", "p"), ("get", "pods")):
        refused = cli(*words, code=6)
        assert f"no quorum: {last} cannot reach {', '.join(sorted([leader, other]))}" in refused.stderr
        assert "check which masters are up with `orchestr8 status`" in refused.stderr
    cluster.kill(last, "master")
    refused = cli("status", code=6)
    assert refused.stderr.count("Connection refused") == 3
    assert "next:  check on the masters: systemctl status orchestr8-master" in refused.stderr
    cluster.repair()
    assert "1/1     Running   0" in cli.out("get", "pod/p"), "the rejected deletion must have no effect"
