"""Tests of clients without a quorum: stale reads report their age, and errors give the cause and the fix."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import API_PORT, KUBECTL, ORCHESTR8, Cluster
from tests.cluster.manifests import container, pod
from tests.cluster.space import Space, space

pytestmark = pytest.mark.three_masters

_AGE = re.compile(r"^\(stale: (\d+) s old, answered by (m\d)\)$", re.MULTILINE)


@dataclass(frozen=True)
class Survivor:
    """The surviving master of three, and the names of the lost ones."""

    cluster: Cluster
    name: str
    lost: list[str]

    def ask(self, program: str, *words: str) -> subprocess.CompletedProcess[str]:
        """Run the program as the administrator, from the segment."""
        home = self.cluster.lab.directory / "client"
        argv = ["env", f"KUBECONFIG={self.cluster.kubeconfig}", f"HOME={home}", program, *words]
        if program == KUBECTL:  # kubectl cannot fail over to another server
            argv.append(f"--server=https://{self.cluster.lab[self.name].ip}:{API_PORT}")
        command = self.cluster.lab.outside_command(argv)
        return subprocess.run(command, capture_output=True, text=True, timeout=60)

    def run(self, program: str, *words: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        """Run the program as ``ask`` does, and fail the test when the exit code is not ``code``."""
        done = self.ask(program, *words)
        transcript = f"{' '.join(words)}: exit {done.returncode}\n{done.stdout}{done.stderr}"
        assert done.returncode == code, transcript
        return done


@pytest.fixture(scope="module")
def here(shared_cluster: Cluster) -> Iterator[Space]:
    """Yield a namespace with a pod that has logged a line and runs throughout this module."""
    with space(shared_cluster.api, "no-quorum") as namespace:
        namespace.create(pod("p", container("echo said before; exec sleep 1000")))
        namespace.pod_when("p", "runs", lambda pod: pod["status"].get("phase") == "Running")
        yield namespace


@pytest.fixture
def survivor(cluster: Cluster, here: Space) -> Survivor:
    """Kill the leader and one follower, and return the remaining follower."""
    leader = cluster.leader()
    name = next(master.name for master in cluster.masters if master.name != leader)
    lost = sorted(master.name for master in cluster.masters if master.name != name)
    api = cluster.api.at(cluster.lab[name].ip)
    # A linearizable read makes the survivor apply the pod's status, which the stale reads expect.
    until("the survivor has caught up", lambda: api.get(here.path("Pod", "p")), holds=bool)
    for each in sorted(lost, key=lambda each: each == leader):  # the leader last, so that the survivor is not elected
        cluster.kill(each, "master")
    until("the survivor reports no quorum", lambda: api.get("/orchestr8/v1/status"), holds=_is_alone)
    return Survivor(cluster, name, lost)


def test_status_and_stale_reads_answer_with_their_age(survivor: Survivor) -> None:
    result = survivor.run(ORCHESTR8, "status")
    assert re.match(rf"Cluster without a quorum: as seen by {survivor.name}, last contact with other", result.stdout)
    assert "failure: no quorum" in result.stderr and "orchestr8 master recover" in result.stderr
    status = json.loads(survivor.run(ORCHESTR8, "status", "-o", "json").stdout)
    assert status["ageSeconds"] is not None and not status["quorum"]
    survivor.run(ORCHESTR8, "status", "--check", code=6)
    roles = survivor.run(ORCHESTR8, "master", "list").stdout
    assert re.findall(r"^(m\d) .* no +\S+$", roles, re.MULTILINE) == survivor.lost
    shown = {
        ("get", "pods"): "p ",
        ("get", "pod/p", "-o", "yaml"): "phase: Running",
        ("describe", "pod", "p"): "State:      Running",
        ("why", "p"): "Bound",
    }
    for words, text in shown.items():
        answer = survivor.run(ORCHESTR8, *words, "-n", "no-quorum", "--stale")
        assert text in answer.stdout
        assert [by for _, by in _AGE.findall(answer.stderr)] == [survivor.name], answer.stderr
    raw = survivor.run(KUBECTL, "get", "--raw", "/api/v1/namespaces/no-quorum/pods/p?resourceVersion=0").stdout
    assert json.loads(raw)["status"]["phase"] == "Running"
    # After a restart it has had no contact with other masters, but it knows when its disk was last written.
    survivor.cluster.kill(survivor.name, "master")
    survivor.cluster.start_master(survivor.name)
    again = until(
        "the survivor answers again",
        lambda: survivor.ask(ORCHESTR8, "get", "pods", "-n", "no-quorum", "--stale"),
        holds=lambda done: done.returncode == 0,
    )
    assert "p " in again.stdout and _AGE.search(again.stderr)


def test_logs_are_read_through_the_surviving_master(survivor: Survivor) -> None:
    read = until(
        "the worker has found the survivor",
        lambda: survivor.ask(ORCHESTR8, "logs", "p", "-n", "no-quorum", "--stale"),
        holds=lambda done: done.returncode == 0,
    )
    assert read.stdout == "said before\n" and _AGE.search(read.stderr)


def test_writes_and_linearizable_reads_fail_with_the_cause_and_the_fix(survivor: Survivor) -> None:
    reason = f"no quorum: {survivor.name} cannot reach {', '.join(survivor.lost)}"
    for words in (("delete", "pod", "p"), ("logs", "p")):
        refused = survivor.run(ORCHESTR8, *words, "-n", "no-quorum", code=6)
        assert reason in refused.stderr and "orchestr8 master recover" in refused.stderr
    refused = survivor.run(KUBECTL, "delete", "pod", "p", "-n", "no-quorum", code=1)
    assert reason in refused.stderr and "orchestr8 master recover" in refused.stderr


def _is_alone(status: dict[str, object]) -> bool:
    return not status["quorum"]
