"""Tests of certificate orders for Gateway listeners, and of serving the ACME challenge."""

from __future__ import annotations

import pytest

from orchestr8.api.cluster.dns01_settings import Dns01Solver
from orchestr8.api.cluster.ingress_settings import AcmeSettings
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.acme.certificate_orders import due_orders
from tests.support.ingress.gateway.manifests import (
    ALL,
    core,
    editor,
    filter_of,
    gateway,
    https,
    ingress,
    listener,
    listener_set,
    route,
    rule,
)

DIRECTORY = "https://ca.invalid/directory"  # never contacted


@pytest.fixture
def lab(lab):
    lab.patch("ClusterSettings", "cluster", {"spec": {"ingress": {"enabled": True, "acme": {"directory": DIRECTORY}}}})
    return lab


def orders(lab):
    return {each.name: each.hosts for each in due_orders(lab.view, AcmeSettings(directory=DIRECTORY), lab.now.wall)}


def test_a_missing_secret_is_ordered_for_the_hosts_of_its_listeners(lab):
    wanted = [https("a", "a.test", secret="new"), https("b", "b.test", secret="new", protocol="TLS")]
    left = [
        https("own", "c.test"),
        https("star", "*.d.test", secret="star"),
        https("any", secret="any"),
        https("foreign", "e.test", secret="other/new"),
        https("odd", "f.test", secret="No Name"),
    ]
    lab.apply(
        gateway(*wanted, *left, allowedListeners=ALL), listener_set("third/more", https("g", "g.test", secret="g"))
    )
    assert orders(lab) == {"default/new": ("a.test", "b.test"), "third/g": ("g.test",)}


def test_wildcard_listener_is_ordered_only_in_an_allowed_namespace(lab):
    lab.apply(gateway(https("star", "*.d.test", secret="star"), allowedListeners=ALL))
    lab.apply(listener_set("third/more", https("g", "*.g.d.test", secret="g")))
    settings = AcmeSettings(directory=DIRECTORY, dns01=(Dns01Solver(domain="d.test", namespaces=("default",)),))
    assert [each.hosts for each in due_orders(lab.view, settings, lab.now.wall)] == [("*.d.test",)]


@pytest.mark.parametrize("has_redirect", [False, True])
def test_challenge_is_served_on_port_80_while_the_certificate_is_missing(lab, has_redirect):
    lab.apply(gateway(https(hostname="a.test", secret="new"), *([listener()] if has_redirect else [])))
    lab.apply(route(rule([], filters=[filter_of("RequestRedirect", scheme="https")])))
    lab.apply(core("ConfigMap", f"kube-system/{names.CHALLENGES}", data={"token": "token.key"}))
    assert lab.ask("a.test/.well-known/acme-challenge/token").body == b"token.key"
    assert lab.reaches("a.test") == ("302" if has_redirect else "404")


def test_no_certificate_is_ordered_for_a_host_of_another_namespace(lab):
    lab.apply(
        ingress("a", "a.test"), gateway(listener(hostname="*.b.test"), listener("any")), route(hostnames=["c.test"])
    )
    hosts = ("a.test", "x.b.test", "c.test", "free.test")
    lab.apply(editor("ot", "other", "admin"), editor("th", "third"))
    listeners = (https(f"l{n}", host, secret=f"s{n}") for n, host in enumerate(hosts))
    lab.apply(gateway(*listeners, name="other/main"), user="ot")
    lab.apply(*(ingress(f"third/i{n}", host, secret=f"s{n}") for n, host in enumerate(hosts)), user="th")
    assert orders(lab) == {"other/s3": ("free.test",)}


def test_issuer_annotation_defers_to_cert_manager_once_it_is_installed(lab):
    asking = [gateway(https(hostname="a.test", secret="a")), ingress("b", "b.test", secret="b")]
    for each in asking:
        each["metadata"]["annotations"] = {"cert-manager.io/cluster-issuer": "letsencrypt"}
    lab.apply(*asking)
    assert orders(lab).keys() == {"default/a", "default/b"}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {
        "group": "cert-manager.io",
        "names": {"kind": "Certificate", "plural": "certificates"},
        "scope": "Namespaced",
    }
    definition = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    lab.apply(
        {**definition, "metadata": {"name": "certificates.cert-manager.io"}, "spec": {**spec, "versions": [version]}}
    )
    assert orders(lab) == {}
