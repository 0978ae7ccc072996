"""Tests of the output of `orchestr8 status`, with and without a quorum."""

from __future__ import annotations

import datetime as dt
import re
from dataclasses import replace

import msgspec
import pytest

from orchestr8.api.cluster.network_settings import NetworkStatus, NodeOverlay
from orchestr8.api.cluster.node import Node, NodeCondition, NodeStatus
from orchestr8.api.cluster.security_settings import SecuritySettings
from orchestr8.api.cluster.settings import DEFAULTS, ClusterSettings, ClusterSettingsSpec, ClusterSettingsStatus
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.service import Service, ServiceSpec
from orchestr8.api.pods.pod import Pod, PodSpec, PodStatus
from orchestr8.master.controllers.network.overlay_mode import with_status
from orchestr8.master.status.report import (
    cluster_status,
    has_quorum,
    master_list,
    one_line,
    why_not_ready,
    with_disk_age,
)
from orchestr8.raft.admin import FollowerProgress
from orchestr8.raft.membership.members import INVITED, Member, Members, founding_members
from orchestr8.rpc.methods.nodes import NodeUsage
from tests.support.master.status import ALL_THERE, LEADER, MEMBERS, holding


def node(name: str, ready: str) -> Node:
    return Node(
        metadata=ObjectMeta(name=name), status=NodeStatus(conditions=(NodeCondition(type="Ready", status=ready),))
    )


def test_leader_has_quorum_only_while_connected_to_a_majority() -> None:
    assert has_quorum(LEADER)
    assert not has_quorum(replace(LEADER, connected=()))


def test_follower_has_quorum_while_in_contact_with_its_leader() -> None:
    follower = replace(LEADER, role="follower", leader="m2", last_contact_seconds=0.3)
    assert has_quorum(follower)
    assert not has_quorum(replace(follower, connected=("m3",))), "what it last said proves nothing any more"
    assert not has_quorum(replace(follower, last_contact_seconds=9.0))
    assert not has_quorum(replace(follower, leader=None))


def test_readiness_requires_a_quorum_and_the_initial_namespaces() -> None:
    there = holding(Namespace(metadata=ObjectMeta(name="default")))
    assert why_not_ready(LEADER, there) == ""
    assert "no quorum" in why_not_ready(replace(LEADER, connected=()), there)
    assert "namespaces" in why_not_ready(LEADER, holding())


def test_status_without_quorum_suggests_a_fix() -> None:
    answer = cluster_status(replace(LEADER, connected=()), MEMBERS, None, holding())
    assert (answer["quorum"], answer["leader"]) == (False, None)
    assert "power on the missing masters" in answer["warnings"][0]


def test_nodes_and_pods_are_counted_and_a_silent_node_is_named() -> None:
    view = holding(node("w1", "True"), node("w2", "Unknown"), Pod(metadata=ObjectMeta(name="a", namespace="default")))
    answer = cluster_status(LEADER, MEMBERS, ALL_THERE, view)
    assert [each["ready"] for each in answer["nodes"]] == [True, False]
    assert answer["pods"] == {"Pending": 1}
    assert answer["warnings"] == [
        "node w2 is not ready: its worker is not responding. Next: if w2 is powered on, run there: orchestr8 doctor"
    ]
    assert one_line(LEADER, view) == "leading, term 7, 1/2 nodes ready"


def test_pod_on_a_silent_node_is_not_counted_as_running() -> None:
    def running(name: str) -> Pod:
        metadata = ObjectMeta(name=name, namespace="default")
        return Pod(metadata=metadata, spec=PodSpec(node_name=name), status=PodStatus(phase="Running"))

    view = holding(node("w1", "True"), node("w2", "Unknown"), running("w1"), running("w2"))
    assert cluster_status(LEADER, MEMBERS, ALL_THERE, view)["pods"] == {"Running": 1, "Unknown": 1}


def test_node_pressure_and_usage_are_reported() -> None:
    pressed = node("w1", "True")
    conditions = (*pressed.status.conditions, NodeCondition(type="DiskPressure", status="True"))
    status = NodeStatus(conditions=conditions, allocatable={"cpu": "2", "memory": "4Gi"})
    view = holding(msgspec.structs.replace(pressed, status=status), node("w2", "True"))
    use = NodeUsage(at=1.0, window_seconds=10.0, cpu_nanocores=500_000_000, memory_bytes=1024)
    answer = cluster_status(LEADER, MEMBERS, ALL_THERE, view, {"w1": use})
    reporting, silent = answer["nodes"]
    assert (reporting["cpuMillis"], reporting["cpuMillisAllocatable"], reporting["memoryBytes"]) == (500, 2000, 1024)
    assert silent["cpuMillis"] is None
    assert answer["warnings"] == [
        "node w1 is under pressure (DiskPressure) and accepts no new pods. Next: orchestr8 describe node w1"
    ]


def test_a_full_disk_is_named_with_its_master() -> None:
    answer = cluster_status(replace(LEADER, disk_error="No space left on device"), MEMBERS, ALL_THERE, holding())
    (warning,) = answer["warnings"]
    assert warning.startswith("master m1 cannot write its journal: No space left on device. Next, on m1: du ")


def with_learner(id: str, *, held: bool = False) -> Members:
    return Members({**MEMBERS.members, "m4": Member(id, "d:1", voter=False, held=held)}, epoch=2)


def test_master_list_shows_role_lag_and_last_contact() -> None:
    progress = {**ALL_THERE, "m3": FollowerProgress(120, True, 0.4), "m4": FollowerProgress(9, True, 1.5)}
    listed = master_list(replace(LEADER, connected=("m2", "m3", "m4")), with_learner("x"), progress)
    assert (listed["epoch"], listed["leader"]) == (2, "m1")
    shown = [(each["name"], each["role"], each["lagEntries"], each["lastContactSeconds"]) for each in listed["masters"]]
    assert shown == [
        ("m1", "leader", 0, 0.1),
        ("m2", "voter", 0, 0.1),
        ("m3", "voter", 120, 0.4),
        ("m4", "learner", 9, 1.5),
    ]
    assert listed["warnings"] == []


def test_lag_is_unknown_without_data_from_the_leader() -> None:
    listed = master_list(replace(LEADER, connected=()), MEMBERS, None)
    assert {each["lagEntries"] for each in listed["masters"]} == {None}


def test_master_versions_are_shown_when_known() -> None:
    listed = master_list(replace(LEADER, versions={"m1": "0.1.2", "m2": ""}), MEMBERS, ALL_THERE)
    assert [each["version"] for each in listed["masters"]] == ["0.1.2", "", ""]


@pytest.mark.parametrize(
    ("members", "progress", "warning"),
    [
        (
            MEMBERS,
            {**ALL_THERE, "m3": FollowerProgress(5, False, 60.0)},
            "make sure that m3 is powered on",
        ),
        (founding_members({"m1": "a:1", "m2": "b:1"}), ALL_THERE, "2 voting masters tolerate no more failures than 1"),
        (
            founding_members({f"m{n}": f"{n}:1" for n in range(1, 5)}),
            {},
            "4 voting masters tolerate no more failures than 3",
        ),
        (with_learner(INVITED), ALL_THERE, "m4 was added but has not joined yet"),
        (
            with_learner("x"),
            {**ALL_THERE, "m4": FollowerProgress(9, False, None)},
            "master m4 is a learner and is unreachable",
        ),
        (
            with_learner("x"),
            {**ALL_THERE, "m4": FollowerProgress(5_000, True, 0.1)},
            "master m4 is 5000 entries behind",
        ),
    ],
)
def test_master_warnings_include_the_command_that_fixes_them(members, progress, warning) -> None:
    raft = replace(LEADER, members=members.addresses, voters=members.voters, connected=("m2", "m3", "m4"))
    (message,) = master_list(raft, members, progress)["warnings"]
    assert warning in message and (re.search("orchestr8 master|systemctl status", message))


def test_held_learner_causes_no_warning() -> None:
    progress = {**ALL_THERE, "m4": FollowerProgress(5_000, True, 0.1)}
    assert (
        master_list(replace(LEADER, connected=("m2", "m3")), with_learner("x", held=True), progress)["warnings"] == []
    )


def test_incompatible_master_reports_the_reason() -> None:
    lonely = replace(LEADER, role="follower", leader=None, connected=(), refusal_reasons={"m2": "m1 was removed"})
    assert "m1 and m2 are incompatible: m1 was removed" in master_list(lonely, MEMBERS, None)["warnings"][1]


def test_age_falls_back_to_the_last_disk_write_after_a_restart() -> None:
    started = replace(LEADER, role="follower", leader=None, connected=(), last_contact_seconds=None)
    now = dt.datetime(2026, 11, 24, 12, tzinfo=dt.UTC)
    written_at = now - dt.timedelta(minutes=10)
    assert master_list(with_disk_age(started, written_at, now), MEMBERS, None)["ageSeconds"] == 600
    assert with_disk_age(started, None, now).last_contact_seconds is None
    assert with_disk_age(LEADER, written_at, now) is LEADER
    assert not has_quorum(with_disk_age(started, now, now)), "to have written proves no quorum"


def test_network_line_reports_unencrypted_traffic() -> None:
    output = NodeStatus(overlay=NodeOverlay(wireguard=False, problem="no module", mtu=1450))
    w1 = Node(metadata=ObjectMeta(name="w1"), status=output)
    before = ClusterSettings(
        metadata=DEFAULTS.metadata, status=ClusterSettingsStatus(network=NetworkStatus(mode="direct"))
    )
    answer = cluster_status(LEADER, MEMBERS, ALL_THERE, holding(w1, with_status(before, [w1])))
    assert answer["network"]["encrypted"] is False
    assert answer["network"]["line"] == (
        "routes within a segment, VXLAN across segments, MTU 1450; traffic between nodes is NOT encrypted:"
        " not every node has WireGuard: w1 (no module)"
    )


def test_disallowed_external_ips_are_reported() -> None:
    spec = ServiceSpec(external_ips=("192.0.2.1",))
    old = Service(metadata=ObjectMeta(name="web", namespace="default"), spec=spec)
    assert not cluster_status(LEADER, MEMBERS, ALL_THERE, holding(old))["warnings"]
    hardened = ClusterSettingsSpec(security=SecuritySettings(defaults="hardened"))
    chosen = ClusterSettings(metadata=ObjectMeta(name="cluster"), spec=hardened)
    (warning,) = cluster_status(LEADER, MEMBERS, ALL_THERE, holding(old, chosen))["warnings"]
    assert warning.startswith(
        "service default/web is not reachable at one of its externalIPs: 192.0.2.1 is not in any range"
    )


def test_node_network_problems_in_an_encrypted_cluster_are_reported() -> None:
    decided = NetworkStatus(mode="wireguard", encrypted=True, reason="EncryptionRequired")
    wanted = ClusterSettings(
        metadata=ObjectMeta(name="cluster"), status=ClusterSettingsStatus(network=decided)
    )  # fmt: skip
    conditions = (
        NodeCondition(type="NetworkUnavailable", status="True", message="no WireGuard: install it"),
        NodeCondition(type="PathMTUVerified", status="False", message="w2: lost"),
        NodeCondition(type="HostFitsPods", status="False", message="ufw: mend it\nlimits: raise them"),
        NodeCondition(type="Ready", status="True"),
    )
    odd = Node(metadata=ObjectMeta(name="w1"), status=NodeStatus(conditions=conditions))
    answer = cluster_status(LEADER, MEMBERS, ALL_THERE, holding(wanted, odd))
    assert answer["network"]["line"] == "WireGuard, encrypted"
    clear = NodeCondition(type="TrafficEncrypted", status="False", message="until WireGuard answers")
    late = Node(metadata=ObjectMeta(name="w2"), status=NodeStatus(conditions=(clear,)))
    line = cluster_status(LEADER, MEMBERS, ALL_THERE, holding(wanted, late))["network"]["line"]
    assert line == "WireGuard; traffic between nodes is NOT YET encrypted everywhere: w2"
    output = {"no WireGuard: install it", "w2: lost", "ufw: mend it", "limits: raise them"}
    assert {f"node w1: {each}. Next: orchestr8 describe node w1" for each in output} <= set(answer["warnings"])
