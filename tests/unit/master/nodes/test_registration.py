"""Tests of merging a node's registration and status reports into the stored Node."""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.cluster.extended_resources import device_resources
from orchestr8.api.cluster.network_settings import NodeOverlay, WireGuardKey
from orchestr8.api.cluster.node import Node, NodeStatus, NodeSystemInfo
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.nodes.registration import merged_registration, merged_report, merged_status

NOW = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
KEYS = NodeOverlay(wireguard=True, keys=(WireGuardKey(generation=1, public_key="k", port=51820),))


def test_restarted_worker_keeps_its_wireguard_keys() -> None:
    assert merged_status(NodeStatus(overlay=KEYS), NodeStatus(), NOW).overlay == KEYS


def test_reported_overlay_status_replaces_the_stored_one() -> None:
    without = NodeOverlay(wireguard=False, problem="no module")
    assert merged_status(NodeStatus(overlay=KEYS), NodeStatus(overlay=without), NOW).overlay == without


def test_node_also_gets_the_beta_os_and_arch_labels() -> None:
    info = NodeSystemInfo(operating_system="linux", architecture="amd64")
    sent = Node(metadata=ObjectMeta(name="w1"), status=NodeStatus(node_info=info))
    labels = merged_registration(None, sent, NOW, "uid").metadata.labels
    assert labels["beta.kubernetes.io/os"] == labels["kubernetes.io/os"] == "linux"
    assert labels["beta.kubernetes.io/arch"] == labels["kubernetes.io/arch"] == "amd64"


def test_report_keeps_external_resources_and_drops_removed_devices() -> None:
    own = {"cpu": "2", "example.com/gpu": "1"}
    node = merged_registration(None, Node(metadata=ObjectMeta(name="w1"), status=NodeStatus(capacity=own)), NOW, "uid")
    both = own | {"example.com/dongle": "4"}
    node = msgspec.structs.replace(node, status=NodeStatus(capacity=both, allocatable=both))
    for _ in range(2):
        node = merged_report(node, NodeStatus(capacity={"cpu": "2"}, allocatable={"cpu": "1"}), NOW)
        assert node.status.capacity == {"cpu": "2", "example.com/dongle": "4"}
        assert node.status.allocatable == {"cpu": "1", "example.com/dongle": "4"}
        assert device_resources(node) == {"example.com/gpu"}
