"""Tests of the DaemonSet controller: node selection, rolling updates and revisions."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.cluster.node import Node, NodeSpec, Taint
from orchestr8.api.meta import LabelSelector, ObjectMeta, with_metadata
from orchestr8.api.pods.pod import (
    Affinity,
    NodeAffinity,
    NodeSelector,
    NodeSelectorRequirement,
    NodeSelectorTerm,
    Pod,
    Toleration,
)
from orchestr8.api.workloads.daemon_set import DaemonSet, DaemonSetSpec, DaemonSetUpdateStrategy, RollingUpdateDaemonSet
from orchestr8.api.workloads.stateful import ControllerRevision
from orchestr8.master.controllers.workloads import daemonset_nodes
from orchestr8.master.controllers.workloads.daemonset import affected, decide
from orchestr8.master.controllers.workloads.daemonset_nodes import NodeFit, node_of, with_daemon_tolerations
from orchestr8.master.scheduler.cache import SchedulerCache as Scheduled
from orchestr8.master.scheduler.cycle import schedule
from orchestr8.master.state.object_state import is_active, is_available
from orchestr8.store.command import Key
from tests.support.controllers.cluster import World, node, template

LOG = Key("DaemonSet", "default", "log")


def daemon_set(image: str = "web:1", pod_spec: dict[str, Any] | None = None, **spec: Any) -> DaemonSet:
    made = template(image)
    made = msgspec.structs.replace(made, spec=msgspec.structs.replace(made.spec, **(pod_spec or {})))
    values = {"selector": LabelSelector(match_labels={"app": "web"}), "template": made, **spec}
    return DaemonSet(metadata=ObjectMeta(name="log", namespace="default"), spec=DaemonSetSpec(**values))


def rolling(**values: Any) -> DaemonSetUpdateStrategy:
    return DaemonSetUpdateStrategy(type="RollingUpdate", rolling_update=RollingUpdateDaemonSet(**values))


class Cluster(World):
    """A world in which the test starts and terminates the pods."""

    def __init__(self, *nodes: str) -> None:
        super().__init__()
        for name in nodes:
            self.put(node(name))

    def look(self) -> None:
        self.settle(decide, LOG, self.names)

    def places(self) -> list[str]:
        return sorted(node_of(pod) for pod in self.list(Pod) if is_active(pod))

    def start(self, pod: Pod) -> None:
        self.set_ready(self.change(pod, spec={"node_name": node_of(pod)}))

    def end_what_is_leaving(self) -> None:
        for pod in self.list(Pod):
            if pod.metadata.deletion_timestamp is not None:
                self.remove(pod)

    def run_all(self) -> None:
        """Run until every pod is ready and nothing changes."""
        for _ in range(100):
            before = self.state.revision
            self.look()
            self.end_what_is_leaving()
            for pod in self.list(Pod):
                if not pod.is_ready:
                    self.start(pod)
            if self.state.revision == before:
                return
        raise AssertionError("the set does not come to rest")

    def update(self, image: str) -> None:
        self.change(self.get(DaemonSet, "log"), spec={"template": template(image)})

    def images(self) -> dict[str, str]:
        return {node_of(pod): pod.spec.containers[0].image or "" for pod in self.list(Pod)}

    @property
    def status(self) -> Any:
        return self.get(DaemonSet, "log").status


@pytest.mark.conformance("DaemonSet-Creation")
def test_every_node_gets_one_pod_pinned_to_it() -> None:
    cluster = Cluster("n1", "n2", "n3")
    cluster.put(daemon_set())
    cluster.look()
    assert cluster.places() == ["n1", "n2", "n3"]
    known = Scheduled.from_view(cluster.view)
    for each in known.nodes():
        known.put_node(with_room(cluster.get(Node, each.name, "")))
    assert {
        binding.pod.name: binding.node_name for binding in schedule(list(known.pending_pods()), known).placements
    } == {pod.metadata.name: node_of(pod) for pod in cluster.list(Pod)}


def with_room(empty: Node) -> Node:
    status = msgspec.structs.replace(empty.status, allocatable={"cpu": "4", "memory": "8Gi", "pods": "9"})
    return msgspec.structs.replace(empty, status=status)


def test_pods_follow_added_and_removed_nodes() -> None:
    cluster = Cluster("n1")
    cluster.put(daemon_set())
    cluster.look()
    cluster.put(node("n2"))
    cluster.look()
    assert cluster.places() == ["n1", "n2"]
    cluster.remove(cluster.get(Node, "n2", ""))
    cluster.look()
    assert cluster.places() == ["n1"]


SILENT = (Taint(key="node.kubernetes.io/unreachable", effect="NoExecute"),)
KEEPS_OFF = (Taint(key="special", effect="NoSchedule"),)
DRIVES_OUT = (Taint(key="special", effect="NoExecute"),)
IN_A = NodeSelectorTerm(match_expressions=(NodeSelectorRequirement(key="zone", operator="In", values=("a",)),))
ONLY_A = Affinity(
    node_affinity=NodeAffinity(
        required_during_scheduling_ignored_during_execution=NodeSelector(node_selector_terms=(IN_A,))
    )
)


NO_NETWORK = (Taint(key="node.kubernetes.io/network-unavailable", effect="NoSchedule"),)


@pytest.mark.conformance("DaemonSet-NodeSelection")
@pytest.mark.parametrize(
    ("pod_spec", "labels", "taints", "fit"),
    [
        ({}, {}, (), NodeFit.RUN),
        ({}, {}, SILENT, NodeFit.RUN),
        ({}, {}, (Taint(key="node.kubernetes.io/disk-pressure", effect="NoSchedule"),), NodeFit.RUN),
        ({}, {}, NO_NETWORK, NodeFit.KEEP),
        ({"host_network": True}, {}, NO_NETWORK, NodeFit.RUN),
        ({}, {}, (Taint(key="special", effect="PreferNoSchedule"),), NodeFit.RUN),
        ({}, {}, KEEPS_OFF, NodeFit.KEEP),
        ({}, {}, DRIVES_OUT, NodeFit.REMOVE),
        ({"tolerations": (Toleration(operator="Exists"),)}, {}, DRIVES_OUT, NodeFit.RUN),
        ({"node_selector": {"zone": "a"}}, {}, (), NodeFit.REMOVE),
        ({"node_selector": {"zone": "a"}}, {"zone": "a"}, (), NodeFit.RUN),
        ({"affinity": ONLY_A}, {"zone": "b"}, (), NodeFit.REMOVE),
        ({"affinity": ONLY_A}, {"zone": "a"}, (), NodeFit.RUN),
        ({"node_name": "n2"}, {}, (), NodeFit.REMOVE),
    ],
)
def test_node_fit_depends_on_taints_labels_and_affinity(
    pod_spec: dict[str, Any], labels: dict[str, str], taints: tuple[Taint, ...], fit: NodeFit
) -> None:
    wanted = with_daemon_tolerations(daemon_set(pod_spec=pod_spec).spec.template).spec
    assert (
        daemonset_nodes.node_fit(
            wanted, Node(metadata=ObjectMeta(name="n1", labels=labels), spec=NodeSpec(taints=taints))
        )
        is fit
    )


@pytest.mark.parametrize(("taints", "left"), [(KEEPS_OFF, ["n1"]), (DRIVES_OUT, [])])
def test_only_no_execute_taints_evict_a_running_pod(taints: tuple[Taint, ...], left: list[str]) -> None:
    cluster = Cluster("n1")
    cluster.put(daemon_set())
    cluster.run_all()
    cluster.change(cluster.get(Node, "n1", ""), spec={"taints": taints})
    cluster.look()
    assert cluster.places() == left
    assert (cluster.status.desired_number_scheduled, cluster.status.number_misscheduled) == (0, 1)


@pytest.mark.conformance("DaemonSet-NodeSelection")
def test_node_taint_change_requeues_the_set_but_status_change_does_not() -> None:
    cluster = Cluster("n1")
    cluster.put(daemon_set())
    for change, woken in (
        ({"status": {"phase": "Running"}}, []),
        ({"spec": {"unschedulable": True}}, []),
        ({"spec": {"taints": KEEPS_OFF}}, [LOG]),
    ):
        before = cluster.state.revision
        cluster.change(cluster.get(Node, "n1", ""), **change)
        (happened,) = cluster.state.since(before)
        assert list(affected(happened, cluster.view)) == woken


@pytest.mark.conformance("DaemonSet-FailedPodCreation")
def test_failed_pod_is_replaced_after_a_backoff() -> None:
    cluster = Cluster("n1")
    cluster.put(daemon_set())
    cluster.run_all()
    (first,) = cluster.list(Pod)
    cluster.change(first, status={"phase": "Failed"})
    cluster.look()
    assert [pod.metadata.uid for pod in cluster.list(Pod)] == [first.metadata.uid]
    assert decide(cluster.view, LOG, cluster.now, cluster.names).wake_at == cluster.now.wall + timedelta(seconds=10)
    cluster.seconds += 10
    cluster.run_all()
    assert cluster.places() == ["n1"]
    assert cluster.list(Pod)[0].metadata.uid != first.metadata.uid


@pytest.mark.conformance("DaemonSet-Creation")
def test_replacement_waits_until_the_old_pod_has_terminated() -> None:
    cluster = Cluster("n1")
    cluster.put(daemon_set())
    cluster.run_all()
    (first,) = cluster.list(Pod)
    cluster.put(with_metadata(first, deletion_timestamp=cluster.now.wall))
    cluster.look()
    assert len(cluster.list(Pod)) == 1
    cluster.end_what_is_leaving()
    cluster.look()
    assert cluster.list(Pod)[0].metadata.uid != first.metadata.uid


def test_on_delete_strategy_updates_only_deleted_pods() -> None:
    cluster = Cluster("n1", "n2")
    cluster.put(daemon_set(update_strategy=DaemonSetUpdateStrategy(type="OnDelete")))
    cluster.run_all()
    cluster.update("web:2")
    cluster.run_all()
    assert set(cluster.images().values()) == {"web:1"}
    cluster.remove(next(pod for pod in cluster.list(Pod) if node_of(pod) == "n2"))
    cluster.run_all()
    assert cluster.images() == {"n1": "web:1", "n2": "web:2"}
    assert (cluster.status.updated_number_scheduled, cluster.status.desired_number_scheduled) == (1, 2)


def test_unavailable_pods_are_all_updated_at_once() -> None:
    cluster = Cluster("n1", "n2", "n3")
    cluster.put(daemon_set("broken:1"))
    cluster.look()
    cluster.update("web:1")
    cluster.look()
    assert cluster.images() == {"n1": "web:1", "n2": "web:1", "n3": "web:1"}


@pytest.mark.conformance("ControllerRevision, resource lifecycle")
@pytest.mark.conformance("DaemonSet-Rollback")
def test_rollback_keeps_pods_that_were_not_updated_yet() -> None:
    cluster = Cluster("n1", "n2", "n3")
    cluster.put(daemon_set())
    cluster.run_all()
    before = {node_of(pod): pod.metadata.uid for pod in cluster.list(Pod)}
    cluster.update("broken:1")
    cluster.look()
    cluster.end_what_is_leaving()
    cluster.look()
    (changed,) = (name for name, image in cluster.images().items() if image == "broken:1")
    cluster.update("web:1")
    cluster.run_all()
    assert set(cluster.images().values()) == {"web:1"}
    after = {node_of(pod): pod.metadata.uid for pod in cluster.list(Pod)}
    assert {name for name in before if before[name] != after[name]} == {changed}


def test_revisions_are_pruned_and_pods_carry_their_revision_hash() -> None:
    cluster = Cluster("n1")
    cluster.put(daemon_set(revision_history_limit=1))
    cluster.run_all()
    for image in ("web:2", "web:3", "web:1"):
        cluster.update(image)
        cluster.run_all()
    newest = max(cluster.list(ControllerRevision), key=lambda each: each.revision)
    assert len(cluster.list(ControllerRevision)) == 2  # the current revision and one for rollback
    assert newest.data["spec"]["template"]["spec"]["containers"][0]["image"] == "web:1"
    label = "controller-revision-hash"
    assert cluster.list(Pod)[0].metadata.labels[label] == newest.metadata.labels[label]


@settings(max_examples=40, deadline=None)
@given(
    bounds=st.sampled_from([(1, 0), (2, 0), ("50%", 0), (0, 1), (0, "50%")]),
    nodes=st.integers(1, 5),
    turns=st.lists(st.tuples(st.sampled_from(["start", "end", "update", "look"]), st.integers(0, 9)), max_size=40),
)
def test_rolling_update_always_respects_max_unavailable_and_max_surge(
    bounds: tuple[int | str, int | str], nodes: int, turns: list[tuple[str, int]]
) -> None:
    """The number of nodes with no available pod stays within maxUnavailable, and with two pods within maxSurge.

    Every pod is healthy once it has started.
    """
    unavailable, surge = (-(-int(each[:-1]) * nodes // 100) if isinstance(each, str) else each for each in bounds)
    cluster = Cluster(*(f"n{number}" for number in range(nodes)))
    cluster.put(daemon_set(update_strategy=rolling(max_unavailable=bounds[0], max_surge=bounds[1])))
    cluster.run_all()
    for number, (turn, which) in enumerate(turns):
        pods = cluster.list(Pod)
        pod = pods[which % len(pods)] if pods else None
        if turn == "update":
            cluster.update(f"web:{number}")
        elif turn == "start" and pod is not None and not pod.is_ready:
            cluster.start(pod)
        elif turn == "end" and pod is not None and pod.metadata.deletion_timestamp is not None:
            cluster.remove(pod)
        cluster.look()
        there = cluster.list(Pod)
        available = {node_of(pod) for pod in there if is_active(pod) and is_available(pod, 0, cluster.now.wall)}
        places = [node_of(pod) for pod in there]
        assert nodes - len(available) <= unavailable
        assert len(places) - len(set(places)) <= surge
    cluster.run_all()
    newest = cluster.get(DaemonSet, "log").spec.template.spec.containers[0].image
    assert cluster.images() == {f"n{number}": newest for number in range(nodes)}
    assert cluster.status.updated_number_scheduled == cluster.status.number_available == nodes
