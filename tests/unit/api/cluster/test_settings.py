"""Tests of ClusterSettings: the singleton name, delivery to nodes, defaults and DNS validation."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.cluster.settings import DEFAULTS, NAME, ClusterSettings, without_defaults
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.validation.objects import validate_create
from orchestr8.worker.agent.assignments import Assignments


def test_settings_object_must_have_the_singleton_name() -> None:
    assert validate_create(DEFAULTS) == ()
    (cause,) = validate_create(ClusterSettings(metadata=ObjectMeta(name="mine")))
    assert cause.field == "metadata.name"
    assert f'named "{NAME}"' in cause.message


def test_node_uses_defaults_until_it_receives_settings() -> None:
    assert Assignments().settings() is DEFAULTS
    cluster_settings = ClusterSettings(metadata=ObjectMeta(name=NAME, labels={"a": "b"}))
    message = {
        "full": True,
        "revision": 7,
        "objects": [{"kind": "ClusterSettings", "data": codec.encode(cluster_settings)}],
    }
    assert Assignments().accept(message).settings() == cluster_settings


@pytest.mark.parametrize(
    ("dns", "field", "complaint"),
    [
        ({"upstreams": ["ns.example.com"]}, "spec.dns.upstreams[0]", "10.0.0.2:5353"),
        ({"upstreams": ["10.0.0.2:0"]}, "spec.dns.upstreams[0]", "IP address"),
        ({"upstreams": ["10.0.0.2"] * 9}, "spec.dns.upstreams", "more than 8"),
        ({"domains": [{"suffix": "a b", "servers": ["10.0.0.2"]}]}, "spec.dns.domains[0].suffix", "subdomain"),
        ({"domains": [{"suffix": ".", "servers": ["10.0.0.2"]}]}, "spec.dns.domains[0].suffix", "upstreams"),
        ({"domains": [{"suffix": "x.cluster.local", "servers": ["10.0.0.2"]}]}, "spec.dns.domains[0].suffix", "nodes"),
        ({"domains": [{"suffix": "corp", "servers": []}]}, "spec.dns.domains[0].servers", "Required"),
        ({"domains": [{"suffix": "corp", "servers": ["x"]}]}, "spec.dns.domains[0].servers[0]", "IP address"),
        ({"domains": [{"suffix": name, "servers": ["10.0.0.2"]} for name in ("corp", "Corp.")]},
         "spec.dns.domains[1].suffix", "Duplicate"),
    ],
)  # fmt: skip
def test_dns_validation_error_names_the_field(dns: dict[str, Any], field: str, complaint: str) -> None:
    value = {"metadata": {"name": NAME}, "spec": {"dns": dns}}
    (cause,) = validate_create(codec.from_builtins("ClusterSettings", value))
    assert (cause.field, complaint in cause.message) == (field, True), cause.message


@pytest.mark.parametrize(
    ("spec", "field"),
    [
        ({"ingress": {"httpPort": 443, "httpsPort": 443}}, "spec.ingress.httpPort"),
        ({"ingress": {"httpsPort": 80}}, "spec.ingress.httpsPort"),
        ({"ingress": {"httpPort": 8080, "httpsPort": 8080}}, "spec.ingress.httpsPort"),
        ({"network": {"vxlanPort": 51821}}, "spec.network.vxlanPort"),
        ({"network": {"wireguardPort": 4789}}, "spec.network.wireguardPort"),
    ],
)
def test_two_settings_cannot_have_one_port_even_if_it_is_a_default(spec: dict[str, Any], field: str) -> None:
    settings = codec.from_builtins("ClusterSettings", without_defaults({"metadata": {"name": NAME}, "spec": spec}))
    assert [each.field for each in validate_create(settings)] == [field]
