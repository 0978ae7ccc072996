"""Tests of how masters detect NAT, group nodes into sites, choose a relay and report what is missing."""

from __future__ import annotations

import pytest

from orchestr8.api.cluster.network_settings import NetworkSettings, NetworkStatus
from orchestr8.api.cluster.settings import ClusterSettings, ClusterSettingsStatus
from orchestr8.api.network.sites import NO_NAT, Topology, nodes_at_address
from orchestr8.master.controllers.network.overlay_mode import network_status
from orchestr8.master.nodes.registration import detect_nat
from orchestr8.master.status.problems.sites import site_problems
from tests.support.network.sites import HOME_A, HOME_B, RENTED, site_node, status_of


@pytest.mark.parametrize(
    ("local", "source", "expected"),
    [
        ("192.168.1.10", "198.51.100.1", "198.51.100.1"),
        ("192.168.1.10", "192.168.1.10", NO_NAT),
        ("192.168.1.10", "::ffff:192.168.1.10", NO_NAT),
        ("192.168.1.10", "127.0.0.1", NO_NAT),
        ("10.1.1.1", "198.51.100.1", NO_NAT),  # the node's own address is on another link
    ],
)
def test_nat_is_detected_from_both_ends_of_the_connection(local, source, expected):
    assert detect_nat(HOME_A, local, source) == expected


@pytest.mark.parametrize(
    ("other", "path"),
    [
        (site_node("b", "192.168.1.11", "198.51.100.1"), "local"),
        (site_node("b", "192.168.1.11", "198.51.100.1", public="198.51.100.1"), "local"),
        (site_node("b", "192.168.1.11", ""), "local"),
        (site_node("b", "203.0.113.8"), "direct"),
        (site_node("b", "192.168.1.10", "198.51.100.2", public="198.51.100.2"), "direct"),
        (HOME_B, "relayed"),
        (site_node("b", "192.168.1.11", "198.51.100.1", site="neighbour"), "relayed"),
        (site_node("b", "172.16.0.6"), "relayed"),  # in the rented host's private network
    ],
)
def test_path_from_a_home(other, path):
    topology = Topology(status_of(RENTED, HOME_A, other))
    assert topology.path("a", "b") == topology.path("b", "a") == path


def test_a_cluster_that_nat_does_not_divide_has_no_sites():
    assert not status_of(site_node("a", "10.0.0.1", site="x"), site_node("b", "10.0.1.1", site="y")).sites
    labelled = (site_node(f"n{each}", f"10.0.0.{each}", f"198.51.100.{each}", site="cloud") for each in (1, 2))
    assert not status_of(*labelled).sites


def test_the_relay_changes_only_when_it_fails():
    spare, dead = (site_node("spare", "203.0.113.8", ready=ready) for ready in (True, False))
    blocked = site_node("a", "192.168.1.10", "198.51.100.1", silent=("spare",))
    assert status_of(RENTED, spare, HOME_A, relay="spare").relay == "spare"
    assert status_of(RENTED, dead, HOME_A, relay="spare").relay == "rented"
    assert status_of(RENTED, spare, blocked, relay="spare").relay == "rented"


def test_a_floating_address_stays_in_one_site():
    assert nodes_at_address("192.168.1.200", [RENTED, HOME_A], "rented") == {"a"}
    assert nodes_at_address("192.168.1.200", [RENTED, HOME_A, HOME_B], "b") == {"b"}
    assert not nodes_at_address("192.168.1.200", [RENTED, HOME_A, HOME_B], "")


@pytest.mark.parametrize(
    ("nodes", "overlay", "reasons"),
    [
        ([RENTED, HOME_A, HOME_B], "auto", []),
        ([HOME_A, HOME_B], "auto", ["NoRelay"]),
        ([RENTED, HOME_A], "vxlan", ["NatNeedsWireGuard"]),
        ([RENTED, site_node("a", "10.0.0.1", "198.51.100.1", silent=("rented",))], "auto", ["PublicNodeUnreachable"]),
        ([RENTED, site_node("a", "10.0.0.1", "198.51.100.1", silent=("rented",), ready=False)], "auto", []),
    ],
)
def test_problems_between_sites(nodes, overlay, reasons):
    status = ClusterSettingsStatus(network=network_status(NetworkSettings(overlay=overlay), NetworkStatus(), nodes))
    assert [each.reason for each in site_problems(ClusterSettings(status=status), nodes)] == reasons
