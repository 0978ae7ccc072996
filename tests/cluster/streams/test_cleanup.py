"""Tests that no process, Podman session or hung client remains when a stream's client, pod or worker dies."""

from __future__ import annotations

import json
from typing import Any

from tests.cluster.api import until
from tests.cluster.clients.objects import RUNS
from tests.cluster.clients.programs import Program
from tests.cluster.cluster import Cluster
from tests.cluster.containers import only
from tests.cluster.lab import Host
from tests.support.cluster.streams.attach import start

Pod = dict[str, Any]
GONE_SECONDS = 30  # how long cleanup may take after one end of a stream dies


def host_of(cluster: Cluster, kubectl: Program) -> Host:
    node = kubectl.out("get", "pod", "p", "-o", "jsonpath={.spec.nodeName}")
    return next(worker for worker in cluster.workers if node == worker.name)


def commands(host: Host, text: str) -> list[str]:
    listed = host.run(["ps", "-e", "-o", "args"]).stdout.splitlines()
    return [line for line in listed if text in line and "conmon" not in line and not line.startswith(("ps ", "sh -c"))]


def sessions(host: Host, pod: Pod) -> list[str]:
    """Return the exec sessions of the pod's container, as Podman counts them."""
    listed = host.run(["podman", "inspect", "--type=container", only(host, pod).id]).stdout
    return [session for each in json.loads(listed) for session in each.get("ExecIDs") or ()]


def test_killing_the_client_kills_its_commands(cluster: Cluster, kubectl: Program) -> None:
    start(kubectl, "p", RUNS)
    host, pod = host_of(cluster, kubectl), json.loads(kubectl.out("get", "pod", "p", "-o", "json"))
    words = (("-i", "p", "--", "cat", "-"), ("p", "--", "sleep", "4321"))
    with kubectl.running("exec", *words[0]), kubectl.running("exec", *words[1]):
        until("both commands run", lambda: commands(host, "sleep 4321") and commands(host, "cat -"), holds=bool)
    until(
        "their processes are gone",
        lambda: commands(host, "sleep 4321"),
        holds=lambda processes: not processes,
        seconds=30,
    )
    until("cat is gone", lambda: commands(host, "cat -"), holds=lambda processes: not processes, seconds=GONE_SECONDS)
    until(
        "no session is left",
        lambda: sessions(host, pod),
        holds=lambda session_ids: not session_ids,
        seconds=GONE_SECONDS,
    )


def test_deleting_the_pod_terminates_exec(cluster: Cluster, kubectl: Program) -> None:
    start(kubectl, "p", RUNS)
    with kubectl.running("exec", "p", "--", "sleep", "4322") as process:
        host = host_of(cluster, kubectl)
        until("the command runs", lambda: commands(host, "sleep 4322"), holds=bool)
        kubectl("delete", "pod", "p", "--wait=false")
        assert process.wait(GONE_SECONDS) != 0


def test_worker_death_fails_streams_with_a_clear_error(cluster: Cluster, kubectl: Program) -> None:
    start(kubectl, "p", RUNS)
    with kubectl.running("exec", "p", "--", "sleep", "4323") as process, kubectl.running("attach", "p") as attached:
        host = host_of(cluster, kubectl)
        until("the command runs", lambda: commands(host, "sleep 4323"), holds=bool)
        cluster.kill(host.name, "worker")
        for each in (process, attached):
            assert each.wait(GONE_SECONDS) != 0
        assert process.stderr is not None
        assert "has closed the connection" in process.stderr.read()
