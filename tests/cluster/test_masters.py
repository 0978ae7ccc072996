"""Tests that acknowledged writes, watches and pods survive masters that die, freeze or are partitioned."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from tests.cluster import containers
from tests.cluster.api import NODES, Api, Refused, Unreachable, is_ready, until
from tests.cluster.cluster import API_PORT, Cluster
from tests.cluster.lab import Host
from tests.cluster.manifests import config_map, deployment, service
from tests.cluster.space import Space, space
from tests.cluster.traffic import answering, traffic
from tests.cluster.watcher import Watcher, watching

_WRITERS = 4


@pytest.fixture(scope="module")
def here(shared_cluster: Cluster) -> Iterator[Space]:
    """Yield a namespace with a Service of three pods that runs throughout this module."""
    with space(shared_cluster.api, "masters") as namespace:
        namespace.create(deployment("web", replicas=3), service("web"))
        namespace.live_pods("web", 3)
        address = namespace.address("web")
        until(
            "both workers reach the Service",
            lambda: {name for worker in shared_cluster.workers for name in answering(worker, address, 4)},
            holds=lambda names: "" not in names,
        )
        yield namespace


@contextmanager
def writing(cluster: Cluster, namespace: str) -> Iterator[dict[str, Any]]:
    """Write continuously during the block. The yielded dictionary holds the results afterwards."""
    writes: dict[str, Any] = {}
    program = [sys.executable, "-m", "tests.cluster.writers", str(cluster.kubeconfig), namespace, str(_WRITERS)]
    process = cluster.lab.popen_outside(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    try:
        assert process.stdout is not None
        assert process.stdout.readline() == b"writing\n"
        yield writes
        output, _ = process.communicate(timeout=60)
        writes.update(json.loads(output))
    finally:
        if process.poll() is None:
            process.kill()
            process.communicate()


def others(cluster: Cluster, leader: str) -> list[Host]:
    return [master for master in cluster.masters if master.name != leader]


def stored_revisions(api: Api, here: Space) -> dict[str, str]:
    """Return the revision of every ConfigMap by name. The writers create thousands, so the list can be slow."""
    items = api.request("GET", here.path("ConfigMap"), timeout_seconds=60)["items"]
    return {obj["metadata"]["name"]: obj["metadata"]["resourceVersion"] for obj in items}


def assert_writes_stored(here: Space, writes: dict[str, Any]) -> None:
    """Check that every acknowledged write is stored at its acknowledged revision."""
    stored = stored_revisions(here.api, here)
    lost = {name: revision for name, revision in writes["acknowledged"].items() if stored.get(name) != revision}
    assert not lost, f"{len(lost)} of {len(writes['acknowledged'])} acknowledged writes: {list(lost)[:5]}"


def test_leader_death_loses_no_acknowledged_write_or_watch_event(cluster: Cluster, here: Space) -> None:
    leader = cluster.leader()
    watched_at = others(cluster, leader)[0]
    pods = {each for worker in cluster.workers for each in containers.running(worker)}
    with (
        watching(cluster.api, watched_at, here.path("ConfigMap")) as watcher,
        writing(cluster, here.name) as writes,
        traffic(cluster.workers[0], here.address("web")) as requests,
    ):
        cluster.kill(leader, "master")
        here.create_with_retry(config_map("after-the-leader"))
        until("another master leads", cluster.leader, holds=lambda name: name != leader)
        until(
            "the watch delivers the write", watcher.names, holds=lambda names: "after-the-leader" in names, seconds=60
        )
        assert not watcher.ended, "the watch ended, so its client would have to list again"
    cluster.repair()
    assert_writes_stored(here, writes)
    revisions = watcher.revisions()
    assert revisions == sorted(set(revisions)), "the watch reordered or repeated an event"
    acknowledged = {name for name, at in writes["acknowledged"].items() if int(at) <= revisions[-1]}
    assert acknowledged <= set(watcher.names()), "the watch has a gap"
    assert requests.sent and not requests.failed
    assert pods == {each for worker in cluster.workers for each in containers.running(worker)}


def test_stopped_master_closes_watches_cleanly_and_they_resume_elsewhere(cluster: Cluster, here: Space) -> None:
    leader = cluster.leader()
    with watching(cluster.api, cluster.lab[leader], here.path("ConfigMap")) as watcher:
        here.create(config_map("before-the-stop"))
        until("the watch delivers the write", watcher.names, holds=lambda names: "before-the-stop" in names)
        cluster.stop(leader, "master")
        until("the watch has ended", lambda: watcher.ended, holds=bool)
    assert watcher.ended == "the server ended it", "the watch was aborted, which clients treat as an error"
    here.create_with_retry(config_map("after-the-stop"))
    resumed = Watcher(cluster.api, others(cluster, leader)[0], here.path("ConfigMap"), str(watcher.revisions()[-1]))
    try:
        until("the resumed watch delivers an event", resumed.names, holds=bool)
    finally:
        resumed.close()
    assert resumed.names() == ["after-the-stop"]


def test_controllers_resume_after_the_leader_dies(cluster: Cluster, here: Space) -> None:
    here.create(deployment("scaled", replicas=1), service("scaled"))
    here.live_pods("scaled", 1)
    leader = cluster.leader()
    cluster.kill(leader, "master")
    until("another master leads", cluster.leader, holds=lambda name: name != leader, seconds=60)
    # the kubeconfig may point to the dead master
    living = f"--server=https://{others(cluster, leader)[0].ip}:{API_PORT}"
    cluster.kubectl(living, "scale", "-n", here.name, "deployment/scaled", "--replicas=3", timeout_seconds=90)
    here.backends_when("scaled", {pod["status"]["podIP"] for pod in here.live_pods("scaled", 3)})
    here.delete("Deployment", "scaled")
    # Later tests compare all running containers before and after a fault.
    until("the pods are gone", lambda: here.pods("scaled"), holds=lambda pods: not pods, seconds=60)


def test_frozen_leader_resumes_as_follower_and_catches_up(cluster: Cluster, here: Space) -> None:
    leader = cluster.leader()
    process = cluster.processes[f"{leader}-master"]
    with writing(cluster, here.name) as writes:
        process.send_signal(signal.SIGSTOP)
        until("another master leads", cluster.leader, holds=lambda name: name != leader, seconds=60)
        here.create_with_retry(config_map("while-it-was-frozen"))
        process.send_signal(signal.SIGCONT)
        cluster.wait_masters()
        thawed = cluster.api.at(cluster.lab[leader].ip)
        path = here.path("ConfigMap", "while-it-was-frozen")
        until("the old leader has the write", lambda: thawed.get(path), holds=bool, seconds=60)
    assert cluster.leader() != leader
    assert_writes_stored(here, writes)


def test_isolated_leader_rejects_writes_and_the_majority_continues(cluster: Cluster, here: Space) -> None:
    leader = cluster.leader()
    rest = others(cluster, leader)
    alone, majority = cluster.api.at(cluster.lab[leader].ip), cluster.api.at(rest[0].ip)
    with writing(cluster, here.name) as writes:
        for other in rest:
            cluster.lab.cut(leader, other.name)
        elected = until(
            "another master leads", lambda: _leader_of(majority), holds=lambda name: name and name != leader
        )
        until("the old leader reports no quorum", lambda: _leader_of(alone), holds=lambda name: not name)
        with pytest.raises(Refused) as refused:
            alone.request("POST", here.path("ConfigMap"), config_map("never"), timeout_seconds=20)
        assert refused.value.code in (503, 504)
        old = alone.items(f"{here.path('Pod')}?resourceVersion=0&labelSelector=app%3Dweb")
        assert len(old) == 3, "the isolated master does not serve stale reads"
        Space(majority, here.name).create_with_retry(config_map("while-it-was-cut-off"))
        cluster.lab.heal()
        cluster.wait_masters()
        assert _leader_of(alone) == _leader_of(majority) == elected, "the old leader's return caused an election"
    assert_writes_stored(here, writes)
    assert "never" not in stored_revisions(here.api, here)


def test_isolated_follower_does_not_affect_the_others(cluster: Cluster, here: Space) -> None:
    leader = cluster.leader()
    term, (cut, other) = cluster.status()["term"], others(cluster, leader)
    for each in (leader, other.name):
        cluster.lab.cut(cut.name, each)
    alone = cluster.api.at(cut.ip)
    until("the follower reports no quorum", lambda: _leader_of(alone), holds=lambda name: not name)
    Space(cluster.api.at(other.ip), here.name).create_with_retry(config_map("without-a-follower"))
    cluster.lab.heal()
    cluster.wait_masters()
    path = here.path("ConfigMap", "without-a-follower")
    until("the follower has the write", lambda: alone.get(path), holds=bool)
    assert (cluster.leader(), cluster.status()["term"]) == (leader, term)


def test_killing_all_masters_loses_no_acknowledged_write(cluster: Cluster, here: Space) -> None:
    pods = {each for worker in cluster.workers for each in containers.running(worker)}
    with writing(cluster, here.name) as writes, traffic(cluster.workers[1], here.address("web")) as requests:
        here.create_with_retry(config_map("before-the-end"))
        processes = [cluster.processes.pop(f"{master.name}-master") for master in cluster.masters]
        for process in processes:
            process.kill()
        for process in processes:  # a master holds its ports and its state directory until it has exited
            process.wait(timeout=30)
        until("no master responds", lambda: _answers(cluster), holds=lambda anybody: not anybody)
        cluster.repair()
        here.create_with_retry(config_map("after-the-end"))
    assert_writes_stored(here, writes)
    answers = [stored_revisions(cluster.api.at(master.ip), here) for master in cluster.masters]
    assert answers[0] == answers[1] == answers[2]
    assert requests.sent and not requests.failed
    assert pods == {each for worker in cluster.workers for each in containers.running(worker)}


def test_outage_of_all_masters_marks_no_healthy_node_not_ready(cluster: Cluster, here: Space) -> None:
    before = {pod["metadata"]["uid"] for pod in here.live_pods("web", 3)}
    ready_since = {node["metadata"]["name"]: _ready_since(node) for node in cluster.api.items(NODES)}
    for master in cluster.masters:
        cluster.kill(master.name, "master")
    cluster.repair()
    here.create_with_retry(config_map("after-the-outage"))
    assert ready_since == {node["metadata"]["name"]: _ready_since(node) for node in cluster.api.items(NODES)}
    assert before == {pod["metadata"]["uid"] for pod in here.live_pods("web", 3)}


def _leader_of(api: Api) -> str:
    """Return the leader as this master sees it, or "" without a quorum."""
    status = api.get("/orchestr8/v1/status")
    return str(status["leader"] or "") if status["quorum"] else ""


def _answers(cluster: Cluster) -> bool:
    try:
        cluster.status()
    except Unreachable:
        return False
    return True


def _ready_since(node: dict[str, Any]) -> str:
    """Return when the node became ready, or a message if it is not ready."""
    (ready,) = [each for each in node["status"]["conditions"] if each["type"] == "Ready"]
    return str(ready["lastTransitionTime"]) if is_ready(node) else f"not ready: {ready}"
