"""Tests of a node's serving certificate: the names that it gets, and that it cannot authenticate a client."""

from __future__ import annotations

import datetime as dt

import pytest

from orchestr8.api.cluster.node import Node, NodeAddress, NodeStatus
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.apiserver.kubelet_access import server_names
from orchestr8.pki import ca, certificates
from tests.support.apiserver.fakes import AUTHORITY

MASTER, OWN = "10.0.0.1", "10.0.0.9"


@pytest.mark.parametrize(
    ("name", "source", "names"),
    [
        ("w1", OWN, (OWN, "w1")),  # excludes the master's address, which the node also claims
        ("w1", "192.0.2.1", ("w1",)),  # behind NAT
        ("m1", OWN, (OWN,)),
        ("10.0.0.2", OWN, (OWN,)),
        ("m1", "127.0.0.1", (OWN, MASTER, "m1")),
    ],
)
def test_serving_certificate_has_only_the_nodes_own_names(name: str, source: str, names: tuple[str, ...]) -> None:
    claimed = tuple(NodeAddress(type="InternalIP", address=each) for each in (OWN, MASTER))
    node = Node(metadata=ObjectMeta(name=name), status=NodeStatus(addresses=claimed))
    assert server_names(node, source, {"m1", MASTER}) == names


def test_serving_certificate_is_not_a_client_certificate() -> None:
    subject, now = certificates.kubelet_server("w1", (OWN,)), dt.datetime.now(dt.UTC)
    assert not certificates.read(certificates.issue(AUTHORITY, ca.new_key().public_key(), subject, now)).for_clients
