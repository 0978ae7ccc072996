"""Tests of NetworkPolicy defaults, validation and table columns."""

from __future__ import annotations

import datetime as dt
from typing import Any

import pytest

from orchestr8.api import kinds
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.network.policy import NetworkPolicy, peer_selections
from orchestr8.api.validation.objects import validate_create

META = {"name": "p", "namespace": "shop"}


def made(**spec: Any) -> NetworkPolicy:
    policy = apply_defaults(codec.from_builtins("NetworkPolicy", {"metadata": META, "spec": spec}))
    assert isinstance(policy, NetworkPolicy)
    return policy


@pytest.mark.parametrize(
    ("spec", "types"),
    [
        ({}, ("Ingress",)),
        ({"ingress": [{}]}, ("Ingress",)),
        ({"egress": [{}]}, ("Ingress", "Egress")),
        ({"egress": [{}], "policyTypes": ["Egress"]}, ("Egress",)),
    ],
)
def test_policy_types_default_from_the_rules(spec: dict[str, Any], types: tuple[str, ...]) -> None:
    assert made(**spec).spec.policy_types == types


def test_port_protocol_defaults_to_tcp() -> None:
    spec = made(ingress=[{"ports": [{"port": 80}, {"port": 53, "protocol": "UDP"}]}], egress=[{"ports": [{}]}]).spec
    assert [port.protocol for port in (*spec.ingress[0].ports, *spec.egress[0].ports)] == ["TCP", "UDP", "TCP"]


def test_spec_round_trips_unchanged() -> None:
    spec = {
        "podSelector": {},
        "policyTypes": ["Ingress"],
        "ingress": [{"from": [{"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.1.0.0/16"]}}]}],
    }
    assert codec.to_builtins(made(**spec))["spec"] == spec


BLOCK = "spec.ingress[0].from[0].ipBlock"


@pytest.mark.parametrize(
    ("rule", "field", "complaint"),
    [
        ({"from": [{}]}, "spec.ingress[0].from[0]", "must specify a peer"),
        ({"from": [{"ipBlock": {"cidr": "10.0.0.0/8"}, "podSelector": {}}]}, "spec.ingress[0].from[0]", "both"),
        ({"from": [{"ipBlock": {}}]}, f"{BLOCK}.cidr", "Required"),
        ({"from": [{"ipBlock": {"cidr": "10.0.0.0"}}]}, f"{BLOCK}.cidr", "valid CIDR"),
        ({"from": [{"ipBlock": {"cidr": "fe80::%a/64"}}]}, f"{BLOCK}.cidr", "valid CIDR"),
        ({"from": [{"ipBlock": {"cidr": "10.0.0.0/8", "except": ["11.0.0.0/9"]}}]}, f"{BLOCK}.except[0]", "subset"),
        ({"from": [{"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.0.0.0/8"]}}]}, f"{BLOCK}.except[0]", "subset"),
        ({"from": [{"ipBlock": {"cidr": "10.0.0.0/8", "except": ["fd00::/9"]}}]}, f"{BLOCK}.except[0]", "subset"),
        ({"ports": [{"port": 0}]}, "spec.ingress[0].ports[0].port", "between 1 and 65535"),
        ({"ports": [{"port": "HTTP"}]}, "spec.ingress[0].ports[0].port", "lower case"),
        ({"ports": [{"protocol": "ICMP"}]}, "spec.ingress[0].ports[0].protocol", "Unsupported"),
        ({"ports": [{"port": 80, "endPort": 79}]}, "spec.ingress[0].ports[0].endPort", "greater than or equal"),
        ({"ports": [{"endPort": 79}]}, "spec.ingress[0].ports[0].endPort", "port is a number"),
        ({"ports": [{"port": "http", "endPort": 79}]}, "spec.ingress[0].ports[0].endPort", "port is a number"),
        (
            {"from": [{"podSelector": {"matchLabels": {"a": "b c"}}}]},
            "spec.ingress[0].from[0].podSelector.matchLabels",
            "label value",
        ),
    ],
)
def test_validation_error_names_the_field(rule: dict[str, Any], field: str, complaint: str) -> None:
    causes = validate_create(made(ingress=[rule]))
    assert [(cause.field, complaint in cause.message) for cause in causes] == [(field, True)]


def test_policy_types_must_be_ingress_or_egress() -> None:
    fields = [cause.field for cause in validate_create(made(policyTypes=["Ingress", "Sideways", "Egress"]))]
    assert fields == ["spec.policyTypes", "spec.policyTypes[1]"]


def test_table_shows_the_pod_selector() -> None:
    now = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
    assert [column.name for column in kinds.by_name("NetworkPolicy").columns] == ["Name", "Pod-Selector", "Age"]
    assert kinds.by_name("NetworkPolicy").row(made(podSelector={"matchLabels": {"app": "web"}}), now)[:2] == [
        "p",
        "app=web",
    ]
    assert kinds.by_name("NetworkPolicy").row(made(), now)[:2] == ["p", "<none>"]


def test_named_egress_port_gets_its_own_peer_selection() -> None:
    peer = {"podSelector": {"matchLabels": {"app": "db"}}}
    ports = [{"port": "sql"}, {"port": 80}]
    assert [each.port for each in peer_selections(made(ingress=[{"from": [peer], "ports": ports}]))] == [None]
    selections = list(peer_selections(made(policyTypes=["Egress"], egress=[{"to": [peer], "ports": ports}])))
    assert [each.port.name if each.port is not None else None for each in selections] == [None, "sql"]
    (everybody,) = peer_selections(made(policyTypes=["Egress"], egress=[{"ports": ports[:1]}]))
    assert everybody.port is not None and everybody.namespaces is not None
