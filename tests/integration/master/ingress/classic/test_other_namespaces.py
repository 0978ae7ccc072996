"""Tests that one namespace's Ingresses, Services and Secrets cannot affect the sites of other namespaces."""

from __future__ import annotations

import base64
import functools
import ipaddress
from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from orchestr8.api.cluster.ingress_settings import AcmeSettings
from orchestr8.master.ingress.acme import certificate_orders
from orchestr8.master.ingress.classic import routing
from orchestr8.master.ingress.routes.backends import routes_of
from orchestr8.master.status.problems.cluster import cluster_problems
from orchestr8.pki import certificates
from tests.support.ingress.classic.objects import AUTHORITY, NOW, backend, ingress, node, service, settings, view_of
from tests.support.ingress.classic.other_namespaces import of, plain_host
from tests.support.ingress.proxy import routes


def site(namespace: str, host: str, secret: str = "", *, minute: int = 0, tls_host: str = "") -> dict[str, Any]:
    tls = {"tls": [{"hosts": [tls_host or host], "secretName": secret}]} if secret else {}
    return of(namespace, ingress(f"web-{minute}", (host, "Prefix", "/", "a:80"), minute=minute, **tls))


def pair(namespace: str, name: str, *hosts: str, key: Any = None) -> dict[str, Any]:
    key = key or ec.generate_private_key(ec.SECP256R1())
    chain = certificates.issue(AUTHORITY, key.public_key(), certificates.master(name, hosts), NOW)
    kind = serialization.PrivateFormat.PKCS8
    pem = key.private_bytes(serialization.Encoding.PEM, kind, serialization.NoEncryption())
    data = {"tls.crt": base64.b64encode(chain).decode(), "tls.key": base64.b64encode(pem).decode()}
    meta = {"name": name, "namespace": namespace}
    return {"kind": "Secret", "metadata": meta, "type": "kubernetes.io/tls", "data": data}


def test_host_serves_only_certificates_from_its_own_namespace(serve) -> None:
    view = view_of(
        site("shop", "shop.example.com", "z-shop"),
        site("shop", "plain.example.com", minute=1),
        site("thief", "thief.example.com", "a-all", minute=2),
        site("thief", "shop.example.com", "a-all", minute=3),
        site("bare", "bare.example.com", minute=4),
        pair("shop", "z-shop", "shop.example.com"),
        pair("thief", "a-all", "shop.example.com", "plain.example.com", "thief.example.com", "bare.example.com"),
    )
    shown = functools.partial(routes.shown, serve(view))
    assert shown("shop.example.com") == "system:master:z-shop"
    assert shown("plain.example.com") == "system:master:z-shop", "the namespace's only certificate is the fallback"
    assert shown("thief.example.com") == "system:master:a-all"
    assert shown("bare.example.com") == "", "another namespace's certificate must not be served"
    problems = routing.ingress_routes(view).problems["thief/web-3"]
    assert problems[-1].startswith("shop.example.com belongs to namespace shop, which supplies its certificate")


KEYS = {
    "P-256": lambda: ec.generate_private_key(ec.SECP256R1()),
    "P-384": lambda: ec.generate_private_key(ec.SECP384R1()),
    "P-521": lambda: ec.generate_private_key(ec.SECP521R1()),
    "RSA": lambda: rsa.generate_private_key(65537, 2048),
    "Ed25519": ed25519.Ed25519PrivateKey.generate,
}


def test_proxy_loads_every_accepted_key_type(serve) -> None:
    sites = [site("shop", f"{number}.com", f"key-{number}", minute=number) for number in range(len(KEYS))]
    secrets = [pair("shop", f"key-{number}", f"{number}.com", key=make()) for number, make in enumerate(KEYS.values())]
    view = view_of(*sites, *secrets)
    shown = functools.partial(routes.shown, serve(view))
    assert [shown(f"{number}.com") for number in range(len(KEYS))] == [
        f"system:master:key-{number}" for number in range(len(KEYS))
    ]


@pytest.mark.parametrize("curve", [ec.SECP256K1, ec.BrainpoolP256R1, ec.SECP224R1])
def test_unsupported_key_affects_only_its_own_site(serve, curve: Any) -> None:
    view = view_of(
        settings(),
        service("a", "10.96.0.1"),
        of("bad", service("a", "10.96.0.2")),
        site("bad", "bad.com", "odd"),
        site("shop", "shop.com", "good", minute=1),
        pair("bad", "odd", "bad.com", key=ec.generate_private_key(curve())),
        pair("shop", "good", "shop.com"),
    )
    (problem,) = cluster_problems(view, NOW)
    assert problem.hurts == "ingress bad/web-0" and "which browsers do not accept" in problem.cause
    shown = functools.partial(routes.shown, serve(view))
    assert (shown("shop.com"), shown("bad.com")) == ("system:master:good", "")


def test_no_certificate_is_ordered_for_a_host_of_another_namespace() -> None:
    thief = site("thief", "x.com", "theirs", minute=1, tls_host="shop.com")
    view = view_of(settings(), site("shop", "shop.com", "mine"), thief)
    orders = certificate_orders.due_orders(view, AcmeSettings(directory="https://acme.example.com/dir"), NOW)
    assert [order.name for order in orders] == ["shop/mine"]


def test_a_foreign_ingress_sets_neither_redirect_nor_default_of_a_host() -> None:
    redirect = {"ingress.orchestr8.io/redirect-to-https": "true"}
    foreign = ingress(
        "more", ("h.com", "Prefix", "/more", "a:80"), minute=1, annotations=redirect,
        tls=[{"hosts": ["i.com"]}], defaultBackend=backend("a:80"),
    )  # fmt: skip
    nobodys = of("other", ingress("rest", minute=2, defaultBackend=backend("gone:80")))
    h = plain_host(view_of(site("shop", "h.com"), of("thief", foreign), nobodys), "h.com")
    assert [rule.redirect for rule in h.rules] == [None, None]
    assert h.default.backends[0].problem == "service other/gone does not exist"


@pytest.mark.parametrize(
    ("name", "allowed", "dialled"),
    [
        ("api.partner.com", [], ()),
        ("api.partner.com", ["api.partner.com"], ("api.partner.com:80",)),
        ("API.partner.com.", ["*.partner.com"], ("api.partner.com:80",)),
        ("a.api.partner.com", ["*.partner.com"], ()),
        ("localhost", ["localhost"], ()),
        ("my.localhost", ["my.localhost"], ()),
        ("w1", ["w1"], ()),
        ("w1.corp.example", ["*.corp.example"], ()),
        ("w1.partner.com", ["w1.partner.com"], ("w1.partner.com:80",)),
        ("localhost.corp.example", ["*.corp.example"], ()),
        ("127.1", ["127.1"], ()),
        ("10.0.0.9", ["10.0.0.9"], ()),
    ],
)
def test_external_name_backend_must_be_on_the_allowlist(
    name: str, allowed: list[str], dialled: tuple[str, ...]
) -> None:
    outside = service("a", "", type="ExternalName", externalName=name)
    masters = {
        "kind": "EndpointSlice",
        "metadata": {"namespace": "default", "name": "kubernetes"},
        "addressType": "IPv4",
        "endpoints": [{"addresses": ["10.0.0.9"]}],
    }
    view = view_of(
        settings(externalNames=allowed), node("w1", "10.0.0.1"), masters, of("shop", outside), site("shop", "h.com")
    )
    (found,) = plain_host(view, "h.com").rules[0].backends
    assert not found.addresses and (("{}:{}".format(*found.external),) if found.external else ()) == dialled
    assert bool(routing.ingress_routes(view).problems) == (not dialled)


def test_cluster_host_and_link_local_addresses_are_forbidden_backends() -> None:
    masters = {"kind": "EndpointSlice", "metadata": {"namespace": "default", "name": "kubernetes"}}
    masters |= {"addressType": "IPv4", "endpoints": [{"addresses": ["10.0.0.9"]}]}
    view = view_of(node("w1", "10.0.0.1"), masters, of("default", service("kubernetes", "10.96.0.1")))
    networks = [ipaddress.ip_network(each) for each in routes_of(view, ()).forbidden]
    refused = ["10.0.0.1", "10.0.0.9", "10.96.0.1", "127.0.0.2", "0.0.0.0", "169.254.1.1", "::1", "::", "fe80::1"]
    asked = [*refused, "10.0.0.2", "192.0.2.1", "2001:db8::1"]
    assert [each for each in asked if any(ipaddress.ip_address(each) in network for network in networks)] == refused


def test_weak_certificate_affects_only_its_own_site(serve) -> None:
    weak = pair("bad", "odd", "bad.com", key=rsa.generate_private_key(65537, 1024))
    sites = site("bad", "bad.com", "odd"), site("shop", "shop.com", "good", minute=1)
    view = view_of(*sites, weak, pair("shop", "good", "shop.com"))
    assert "for RSA with 1024 bits: use 2048 or more" in routing.ingress_routes(view).problems["bad/web-0"][-1]
    assert [routes.shown(serve(view), host) for host in ("shop.com", "bad.com")] == ["system:master:good", ""]
