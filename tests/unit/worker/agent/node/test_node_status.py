"""Tests of the status that a node reports."""

from __future__ import annotations

import datetime as dt
from typing import Any

import msgspec
import pytest

from orchestr8.api.cluster.node import NodeStatus
from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.errors import ConfigError
from orchestr8.worker.agent.context import AgentSettings
from orchestr8.worker.agent.host.base import HostFacts
from orchestr8.worker.agent.node.runtime_health import RuntimeProblem
from orchestr8.worker.agent.node.status import node_object, node_status
from orchestr8.worker.runtime.image_store import Image
from tests.fakes.host import FakeHost

NOW = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
SETTINGS = AgentSettings(node_name="w1", node_ip="10.0.0.9", masters=("m1:7443",), version="v1")


async def known() -> HostFacts:
    return await FakeHost().facts()


def status_of(
    facts: HostFacts,
    *pressures: str,
    problem: RuntimeProblem | None = None,
    stopping: bool = False,
    before: NodeStatus | None = None,
    now: dt.datetime = NOW,
    **further: Any,
) -> NodeStatus:
    images = [Image(id="1", names=("small",), size_bytes=1), Image(id="2", names=("big",), size_bytes=9)]
    return node_status(
        SETTINGS,
        ("10.0.0.9",),
        facts,
        frozenset(pressures),
        images,
        nodes=NodeSettings(),
        devices={},
        runtime_version="4.3.1",
        runtime_problem=problem,
        stopping=stopping,
        before=before or NodeStatus(),
        now=now,
        **further,
    )


async def test_allocatable_is_capacity_less_what_is_reserved() -> None:
    status = status_of(await known())
    assert status.capacity == {"cpu": "4", "memory": "8Gi", "ephemeral-storage": "100Gi", "pods": "110"}
    assert status.allocatable["cpu"] == "3870m" and status.allocatable["pods"] == "110"
    assert [image.names for image in status.images] == [("big",), ("small",)]
    assert status.node_info is not None and status.node_info.container_runtime_version == "podman://4.3.1"


async def test_transition_times_change_only_with_the_condition() -> None:
    facts = await known()
    first = status_of(facts)
    assert {condition.type: condition.status for condition in first.conditions} == {
        "MemoryPressure": "False",
        "DiskPressure": "False",
        "PIDPressure": "False",
        "RuntimeReady": "True",
        "Ready": "True",
    }
    later = NOW + dt.timedelta(minutes=1)
    assert status_of(facts, before=first, now=later) == first, "an idle node has nothing to say"
    pressures = ("MemoryPressure", "DiskPressure", "PIDPressure")
    second = {each.type: each for each in status_of(facts, *pressures, before=first, now=later).conditions}
    assert {second[name].status for name in pressures} == {"True"}
    assert second["MemoryPressure"].last_transition_time == later and second["Ready"].last_transition_time == NOW


async def test_unresponsive_runtime_makes_the_node_not_ready() -> None:
    status = status_of(await known(), problem=RuntimeProblem("podman is not responding", is_down=True))
    ready = next(condition for condition in status.conditions if condition.type == "Ready")
    assert (ready.status, ready.message) == ("False", "podman is not responding")


async def test_a_host_that_shuts_down_makes_the_node_not_ready() -> None:
    ready = next(each for each in status_of(await known(), stopping=True).conditions if each.type == "Ready")
    assert (ready.status, ready.reason, ready.message) == ("False", "NodeShutdown", "the host is shutting down")


async def test_the_node_registers_with_labels_and_taints() -> None:
    settings = msgspec.structs.replace(SETTINGS, labels={"disk": "ssd"}, taints=("gpu=yes:NoSchedule", "new:NoExecute"))
    node = node_object(settings, status_of(await known()), "/volumes")
    assert node.metadata.labels["kubernetes.io/arch"] == "amd64" and node.metadata.labels["disk"] == "ssd"
    assert [(taint.key, taint.value, taint.effect) for taint in node.spec.taints] == [
        ("gpu", "yes", "NoSchedule"),
        ("new", None, "NoExecute"),
    ]
    with pytest.raises(ConfigError, match=r"worker\.taints"):
        node_object(msgspec.structs.replace(SETTINGS, taints=("gpu",)), NodeStatus(), "/volumes")


async def test_unreachable_nfs_servers_are_listed_beside_the_condition() -> None:
    status = status_of(await known(), nfs_problems={"nas": "NFS server nas is not responding"})
    assert status.unreachable_nfs_servers == ("nas",)
    assert [each.message for each in status.conditions if each.type == "DriverProblem"] == [
        "NFS server nas is not responding"
    ]
    assert status_of(await known(), driver_problems=("a plugin failed",)).unreachable_nfs_servers == ()
    assert status_of(await known()).unreachable_nfs_servers is None
