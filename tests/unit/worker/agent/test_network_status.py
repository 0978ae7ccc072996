"""Tests that a node's network conditions name each problem and its fix."""

from __future__ import annotations

from orchestr8.api.cluster.network_settings import NetworkSettings, NetworkStatus
from orchestr8.api.cluster.settings import DEFAULTS, ClusterSettings, ClusterSettingsSpec, ClusterSettingsStatus
from orchestr8.doctor.model import ProbedPath
from orchestr8.worker.agent.node.network import network_report
from orchestr8.worker.network.base import OverlayReport, PeerKey
from orchestr8.worker.network.overlay.desired import overlay_spec

KEY = PeerKey(generation=2, public_key="k", port=51820)
ENCRYPTED = OverlayReport(mode="wireguard", keys=(KEY,), settled_generation=2, mtu=1420)


def rows(report: OverlayReport | None, failed: str = "", paths: tuple[ProbedPath, ...] | None = None) -> dict[str, str]:
    conditions = network_report(report, failed, paths, DEFAULTS).conditions
    return {kind: f"{value} {reason} {message}".strip() for kind, value, reason, message in conditions}


def test_conditions_before_the_first_overlay_report() -> None:
    assert rows(None) == {}
    assert rows(None, "no link has the address") == {
        "NetworkUnavailable": "True NetworkNotPrepared no link has the address"
    }


def test_encrypted_node_reports_encryption_and_its_keys() -> None:
    assert rows(ENCRYPTED, paths=()) == {
        "NetworkUnavailable": "False RoutesSet",
        "TrafficEncrypted": "True WireGuard",
        "PathMTUVerified": "True LargePacketsPass",
    }
    overlay = network_report(ENCRYPTED, "", None, DEFAULTS).overlay
    assert overlay is not None and overlay.wireguard
    assert [key.generation for key in overlay.keys] == [2]


def test_unencrypted_node_reports_the_reason() -> None:
    decided = NetworkStatus(
        mode="vxlan", encrypted=False, reason="OverlayChosen", message="spec.network.overlay is vxlan"
    )
    settings = ClusterSettings(status=ClusterSettingsStatus(network=decided))
    report = OverlayReport(mode="vxlan", problem="no module", unencrypted=("w2",))
    (_, (kind, value, reason, message)) = network_report(report, "", None, settings).conditions
    assert (kind, value, reason) == ("TrafficEncrypted", False, "OverlayChosen")
    assert message == "traffic to pods on other nodes is not encrypted: spec.network.overlay is vxlan"
    changing = OverlayReport(mode="wireguard", unencrypted=("w2",))
    assert rows(changing)["TrafficEncrypted"].startswith(
        "False ChangingOver traffic to w2 is unencrypted until WireGuard responds;"
    )


def test_impossible_encryption_sets_network_unavailable_with_a_fix() -> None:
    output = rows(OverlayReport(mode="wireguard", problem="no module", refused="no WireGuard: no module"))
    assert output["NetworkUnavailable"].startswith(
        "True EncryptionImpossible no WireGuard: no module; this node will not start pods"
    )
    assert '"encrypt":"none"' in output["NetworkUnavailable"]


def test_lost_large_packets_are_reported_with_node_size_and_fix() -> None:
    output = rows(ENCRYPTED, paths=(ProbedPath(node="w2", packet_bytes=1420, passing_bytes=1372),))
    assert output["PathMTUVerified"] == (
        "False LargePacketsLost on the path to w2: packets of 1420 bytes are lost, 1372 pass. Next: orchestr8 patch"
        """ clustersettings cluster --type merge -p '{"spec":{"network":{"mtu":1372}}}'  # or fix the MTU of the path"""
    )


def test_required_encryption_selects_wireguard_without_waiting() -> None:
    spec = ClusterSettingsSpec(network=NetworkSettings(encrypt="required"))
    desired = overlay_spec(ClusterSettings(spec=spec))
    assert (desired.mode, desired.required) == ("wireguard", True)
    assert overlay_spec(DEFAULTS).mode == "direct"
