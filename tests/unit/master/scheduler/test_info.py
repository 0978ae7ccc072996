"""Tests of the scheduler's view of objects: pod requests, pod families and the incremental cache."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.pods.pod import (
    Container,
    ContainerPort,
    ContainerStatus,
    Pod,
    PodCondition,
    PodStatus,
    ResourceRequirements,
)
from orchestr8.master.scheduler.cache import SchedulerCache
from orchestr8.master.scheduler.families import PodFamilies
from orchestr8.master.scheduler.framework import ClusterEvent
from orchestr8.master.scheduler.info import VolumeRequirements
from orchestr8.master.scheduler.pod_requests import PodRequests, pod_requests
from tests.support.nodes.fakes import FakeStore, key_of
from tests.support.scheduler.cluster import cluster, node, pod


def container(name: str, cpu: str, *, restart: str | None = None) -> Container:
    return Container(name=name, resources=ResourceRequirements(requests={"cpu": cpu}), restart_policy=restart)


def with_containers(*containers: Container, init: tuple[Container, ...] = (), overhead: str = "") -> Pod:
    base = pod("p")
    spec = msgspec.structs.replace(
        base.spec, containers=containers, init_containers=init, overhead={"cpu": overhead} if overhead else {}
    )
    return msgspec.structs.replace(base, spec=spec)


def test_pod_request_is_the_sum_of_containers_and_overhead() -> None:
    made = with_containers(container("a", "100m"), container("b", "250m"), overhead="50m")
    assert pod_requests(made).cpu_millis == 400


def test_an_init_container_counts_only_where_it_is_the_peak() -> None:
    assert pod_requests(with_containers(container("a", "1"), init=(container("i", "2"),))).cpu_millis == 2000
    assert pod_requests(with_containers(container("a", "3"), init=(container("i", "2"),))).cpu_millis == 3000


def test_pod_level_requests_override_the_container_sum() -> None:
    made = with_containers(container("a", "100m"), overhead="50m")
    whole = ResourceRequirements(requests={"cpu": "2"})
    assert (
        pod_requests(msgspec.structs.replace(made, spec=msgspec.structs.replace(made.spec, resources=whole))).cpu_millis
        == 2050
    )


@pytest.mark.parametrize(
    ("asked", "set_aside", "reason", "counts"),
    [("1", "1", "", 1000), ("1", "2", "", 2000), ("3", "2", "Deferred", 3000), ("3", "2", "Infeasible", 2000)],
)
def test_pending_resize_counts_the_larger_of_old_and_new_requests(
    asked: str, set_aside: str, reason: str, counts: int
) -> None:
    conditions = (PodCondition(type="PodResizePending", status="True", reason=reason),) if reason else ()
    of_container = ContainerStatus(name="a", allocated_resources={"cpu": set_aside})
    status = PodStatus(container_statuses=(of_container,), conditions=conditions)
    made = msgspec.structs.replace(with_containers(container("a", asked)), status=status)
    assert pod_requests(made).cpu_millis == counts
    status = PodStatus(allocated_resources={"cpu": set_aside}, conditions=conditions)
    whole = msgspec.structs.replace(
        with_containers(container("a", "100m")).spec, resources=ResourceRequirements(requests={"cpu": asked})
    )
    assert pod_requests(msgspec.structs.replace(made, spec=whole, status=status)).cpu_millis == counts


def test_sidecar_adds_to_later_init_containers_and_main_containers() -> None:
    init = (container("first", "4"), container("side", "1", restart="Always"), container("later", "2"))
    assert pod_requests(with_containers(container("a", "500m"), init=init)).cpu_millis == 4000
    assert pod_requests(with_containers(container("a", "3500m"), init=init)).cpu_millis == 4500


def test_invalid_quantity_counts_as_zero() -> None:
    assert pod_requests(pod("p", cpu="lots")) == PodRequests()
    assert cluster([node("a", cpu="lots")]).nodes()[0].cpu_millis == 0


def test_pods_of_one_template_and_owner_are_one_family() -> None:
    families = PodFamilies()
    one, two = (families.read(pod(name, cpu="1", owner="rs", selector={"a": "b"})) for name in ("p1", "p2"))
    other_owner = families.read(pod("p3", cpu="1", owner="rs2", selector={"a": "b"}))
    other_demand = families.read(pod("p4", cpu="2", owner="rs", selector={"a": "b"}))
    assert one.family is two.family
    assert other_owner.family is not one.family and other_owner.family.requirements is one.family.requirements
    assert other_demand.family is not one.family and other_demand.family.requirements is one.family.requirements


def test_family_is_not_reused_when_allocated_resources_or_volumes_differ() -> None:
    families, plain = PodFamilies(), pod("p", cpu="1", owner="rs")
    shrinking = msgspec.structs.replace(plain, status=PodStatus(allocated_resources={"cpu": "2"}))
    read = [families.read(each).family for each in (plain, shrinking, plain)]
    assert [each.requests.cpu_millis for each in read] == [1000, 2000, 1000]
    held = VolumeRequirements(("its claim is missing",))
    assert families.read(plain, volumes=held).family.requirements.volumes == held


def test_families_are_forgotten_with_their_last_pod() -> None:
    families = PodFamilies()
    facts = families.read(pod("p"))
    assert len(families._families) == 1
    del facts
    assert len(families._families) == 0


# -- the scheduler cache --------------------------------------------------------------------------------------

names = st.sampled_from(["a", "b", "c"])
pods = st.builds(
    pod,
    names,
    cpu=st.sampled_from(["", "100m", "2"]),
    on=st.sampled_from(["", "n1", "n2"]),
    owner=st.sampled_from(["", "rs"]),
    phase=st.sampled_from(["Pending", "Running", "Succeeded"]),
    host_ports=st.sampled_from([(), (ContainerPort(container_port=80, host_port=80),)]),
    requests=st.sampled_from([None, {"example.com/gpu": "1"}]),
)
nodes = st.builds(
    node, st.sampled_from(["n1", "n2"]), cpu=st.sampled_from(["1", "4"]), labels=st.sampled_from([{}, {"disk": "ssd"}])
)
steps = st.lists(
    st.tuples(st.sampled_from(["put", "put", "put", "delete"]), st.one_of(pods, nodes)), min_size=5, max_size=40
)


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(steps)
def test_incremental_cache_matches_a_rebuilt_one(script: list[tuple[str, Any]]) -> None:
    store = FakeStore()
    followed = SchedulerCache.from_view(store.view())
    for verb, obj in script:
        if verb == "put":
            store.put(obj)
        elif store.view().stored(*key_of(obj)) is not None:
            store.delete(obj)
        for change in store.state.since(followed.revision):
            followed.apply(change)
    fresh = SchedulerCache.from_view(store.view())
    assert [(each.name, each.cpu_millis, each.labels) for each in followed.nodes()] == [
        (each.name, each.cpu_millis, each.labels) for each in fresh.nodes()
    ]
    for name in ("n1", "n2"):
        one, other = followed.allocation(name), fresh.allocation(name)
        assert msgspec.structs.replace(one, ports=tuple(sorted(one.ports)), extended=_some(one.extended)) == (
            msgspec.structs.replace(other, ports=tuple(sorted(other.ports)), extended=_some(other.extended))
        )
    assert {pod.key for pod in followed.pending_pods()} == {pod.key for pod in fresh.pending_pods()}


def _some(amounts: dict[str, int]) -> dict[str, int]:
    return {name: amount for name, amount in amounts.items() if amount}


def test_changes_return_the_matching_cluster_events() -> None:
    made = cluster([node("a")], [pod("p", cpu="1", on="a")])
    assert made.put_node(node("b")) == ClusterEvent.NODE_ADDED
    assert made.put_node(node("b")) == ClusterEvent.NONE
    assert made.put_node(node("b", labels={"x": "y"})) == ClusterEvent.NODE_LABELS
    assert made.put_node(node("b", labels={"x": "y"}, cpu="8")) == ClusterEvent.NODE_CAPACITY
    assert made.put_node(node("b", labels={"x": "y"}, cpu="2", ready=False)) == ClusterEvent.NONE
    assert made.put_node(node("b", labels={"x": "y"}, cpu="2")) == ClusterEvent.NODE_READY
    assert made.put_node(node("b", labels={"x": "y"}, cpu="2", cordoned=True)) == ClusterEvent.NONE
    assert made.put_node(node("b", labels={"x": "y"}, cpu="2")) == ClusterEvent.NODE_TAINTS
    assert made.put_pod(pod("p", cpu="1", on="a", phase="Running")) == ClusterEvent.NONE
    assert made.put_pod(pod("p", cpu="1", on="a", phase="Succeeded")) == ClusterEvent.POD_REMOVED
    assert made.remove_pod("default", "p") == ClusterEvent.NONE
