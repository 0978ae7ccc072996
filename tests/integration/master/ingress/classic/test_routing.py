"""Tests of Ingress routing with real HAProxy."""

from __future__ import annotations

import base64
from typing import Any

import pytest

from orchestr8.master.ingress.classic import routing
from orchestr8.master.ingress.routes.model import BackendTls
from orchestr8.pki import ca
from orchestr8.store.view import View
from tests.support.ingress.classic.objects import ingress, service, settings, tls, view_of
from tests.support.ingress.classic.other_namespaces import plain_host
from tests.support.ingress.proxy.routes import HTTP, HTTPS

A = service("a", "10.96.0.1")
B = service("b", "10.96.0.2", ("web", 8080), ("admin", 9000))


@pytest.fixture
def dialled(serve):
    """Return a function that returns the backend of a request, or the status if the proxy itself responds."""

    def backend_of(view: View, host: str, path: str) -> str:
        answer = serve(view).ask(HTTP, host, path)
        return answer.backend or str(answer.status)

    return backend_of


# From the examples on the Kubernetes page "Ingress": path type, rule path, request path, whether it matches.
TRUTH = [
    ("Prefix", "/", "/any/path", True),
    ("Exact", "/foo", "/foo", True),
    ("Exact", "/foo", "/bar", False),
    ("Exact", "/foo", "/foo/", False),
    ("Exact", "/foo/", "/foo", False),
    ("Prefix", "/foo", "/foo", True),
    ("Prefix", "/foo", "/foo/", True),
    ("Prefix", "/foo/", "/foo", True),
    ("Prefix", "/foo/", "/foo/", True),
    ("Prefix", "/aaa/bb", "/aaa/bbb", False),
    ("Prefix", "/aaa/bbb", "/aaa/bbb", True),
    ("Prefix", "/aaa/bbb/", "/aaa/bbb", True),
    ("Prefix", "/aaa/bbb", "/aaa/bbb/", True),
    ("Prefix", "/aaa/bbb", "/aaa/bbb/ccc", True),
    ("Prefix", "/aaa/bbb", "/aaa/bbbxyz", False),
    ("Prefix", "/Foo", "/foo", False),
    ("ImplementationSpecific", "", "/any", True),
    ("Prefix", "/a.b", "/axb", False),
]


@pytest.mark.parametrize(("kind", "path", "asked", "matches"), TRUTH)
def test_path_matching_follows_the_kubernetes_examples(
    dialled, kind: str, path: str, asked: str, matches: bool
) -> None:
    view = view_of(ingress("web", ("h.example.com", kind, path, "a:80")), A)
    assert dialled(view, "h.example.com", asked) == ("10.96.0.1:80" if matches else "404")


@pytest.mark.parametrize(
    ("rule", "asked", "matches"),
    [
        ("*.foo.com", "bar.foo.com", True),
        ("*.foo.com", "baz.bar.foo.com", False),
        ("*.foo.com", "foo.com", False),
        ("a.foo.com", "b.foo.com", False),
        ("", "anything", True),
    ],
)
def test_host_matching_supports_wildcards_and_catch_all(dialled, rule: str, asked: str, matches: bool) -> None:
    view = view_of(ingress("web", (rule, "Prefix", "/", "a:80")), A)
    assert dialled(view, asked, "/") == ("10.96.0.1:80" if matches else "404")


def test_the_most_specific_host_and_path_win_and_exact_before_prefix(dialled) -> None:
    view = view_of(
        ingress("any", ("", "Prefix", "/", "a:80")),
        ingress("wild", ("*.x.com", "Prefix", "/", "a:80")),
        ingress("one", ("w.x.com", "Prefix", "/p", "a:80"), ("w.x.com", "Prefix", "/p/q", "b:web")),
        ingress("exact", ("w.x.com", "Exact", "/p", "b:admin")),
        A,
        B,
    )
    assert dialled(view, "w.x.com", "/p/q/r") == "10.96.0.2:8080"
    assert dialled(view, "w.x.com", "/p") == "10.96.0.2:9000"
    assert dialled(view, "w.x.com", "/p/other") == "10.96.0.1:80"
    assert dialled(view, "w.x.com", "/nothing") == "404"


def test_default_backend_receives_unmatched_requests(dialled) -> None:
    default = {"service": {"name": "b", "port": {"name": "admin"}}}
    view = view_of(ingress("web", ("h.com", "Exact", "/a", "a:80")), ingress("rest", defaultBackend=default), A, B)
    assert dialled(view, "h.com", "/b") == "10.96.0.2:9000"
    assert dialled(view, "other.com", "/") == "10.96.0.2:9000"


def test_older_ingress_wins_a_conflict_and_the_newer_is_reported(dialled) -> None:
    view = view_of(
        ingress("old", ("h.com", "Prefix", "/", "a:80")),
        ingress("new", ("h.com", "Prefix", "/", "b:web"), minute=1),
        A,
        B,
    )
    assert dialled(view, "h.com", "/") == "10.96.0.1:80"
    assert routing.ingress_routes(view).problems == {"shop/new": ("h.com/ belongs to an older Ingress",)}


def test_an_ingress_of_another_class_is_not_served() -> None:
    other = {"kind": "IngressClass", "metadata": {"name": "nginx"}, "spec": {"controller": "k8s.io/ingress-nginx"}}
    own = {"kind": "IngressClass", "metadata": {"name": "own"}, "spec": {"controller": "orchestr8.io/ingress"}}
    view = view_of(
        other,
        own,
        ingress("theirs", ("a.com", "Prefix", "/", "a:80"), ingressClassName="nginx"),
        ingress("ours", ("b.com", "Prefix", "/", "a:80"), ingressClassName="own"),
        ingress("old", ("c.com", "Prefix", "/", "a:80"), annotations={"kubernetes.io/ingress.class": "nginx"}),
        ingress("nobodys", ("d.com", "Prefix", "/", "a:80"), ingressClassName="unknown"),
        A,
    )
    assert [each.metadata.name for each in routing.served_ingresses(view)] == ["ours"]


def test_missing_service_returns_503_and_is_reported(dialled) -> None:
    view = view_of(ingress("web", ("h.com", "Prefix", "/", "none:80"), ("h.com", "Prefix", "/b", "b:none")), B)
    assert dialled(view, "h.com", "/") == "503" == dialled(view, "h.com", "/b")
    problems = routing.ingress_routes(view).problems["shop/web"]
    assert problems == ("service shop/none does not exist", "service shop/b has no port none")


def test_headless_service_routes_to_its_ready_endpoints(dialled) -> None:
    slice_ = {
        "kind": "EndpointSlice",
        "metadata": {"name": "a-1", "namespace": "shop", "labels": {"kubernetes.io/service-name": "a"}},
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": 8080}],
        "endpoints": [
            {"addresses": ["10.70.1.2"], "conditions": {"ready": True}},
            {"addresses": ["10.70.1.3"], "conditions": {"ready": False}},
        ],
    }
    view = view_of(ingress("web", ("h.com", "Prefix", "/", "a:80")), service("a", "None"), slice_)
    assert dialled(view, "h.com", "/") == "10.70.1.2:8080"


def test_app_protocol_selects_the_backend_transport() -> None:
    def transport(**more: Any) -> Any:
        spoken = service("a", "10.96.0.1", ports=[{"port": 80, **more}])
        view = view_of(ingress("web", ("h.com", "Prefix", "/", "a:80")), spoken)
        (backend,) = plain_host(view, "h.com").rules[0].backends
        return backend.tls, backend.http2

    assert transport() == (None, False)
    assert transport(appProtocol="https") == (BackendTls(authorities=None), False)
    assert transport(appProtocol="kubernetes.io/h2c") == (None, True)


def test_certificates_are_loaded_from_secrets_and_missing_ones_are_reported() -> None:
    view = view_of(
        ingress("web", ("h.com", "Prefix", "/", "a:80"), tls=[{"hosts": ["h.com"], "secretName": "have"}]),
        ingress("other", ("i.com", "Prefix", "/", "a:80"), tls=[{"hosts": ["i.com"], "secretName": "lack"}]),
        tls("have"),
        A,
        settings(httpsPort=8443),
    )
    wanted = routing.ingress_routes(view)
    (pair,) = wanted.certificates
    assert "BEGIN CERTIFICATE" in pair.chain and "PRIVATE KEY" in pair.key
    assert {each.port for each in wanted.listeners if each.protocol == "HTTPS"} == {8443}
    assert wanted.problems == {"shop/other": ("secret shop/lack does not exist",)}


def test_a_certificate_may_have_any_bytes_between_its_blocks() -> None:
    secret = tls("have")
    chain = "friendlyName: Schlüssel\n".encode("latin-1") + base64.b64decode(secret["data"]["tls.crt"])
    secret["data"]["tls.crt"] = base64.b64encode(chain).decode()
    view = view_of(ingress("web", ("h.com", "Prefix", "/", "a:80"), tls=[{"secretName": "have"}]), secret, A)
    (certificate,) = routing.ingress_routes(view).certificates
    assert "BEGIN CERTIFICATE" in certificate.chain


def test_acme_challenges_precede_redirects_and_redirects_precede_rules(serve) -> None:
    challenges = {"namespace": "kube-system", "name": "orchestr8-ingress-challenges"}
    view = view_of(
        ingress(
            "web",
            ("h.com", "Prefix", "/", "a:80"),
            tls=[{"hosts": ["h.com"], "secretName": "have"}],
            annotations={"ingress.orchestr8.io/redirect-to-https": "true"},
        ),
        tls("have"),
        A,
        {"kind": "ConfigMap", "metadata": challenges, "data": {"TOKEN": "TOKEN.thumb"}},
    )
    assert serve(view).ask(HTTP, "h.com", "/.well-known/acme-challenge/TOKEN").body == b"TOKEN.thumb"
    moved = serve(view).ask(HTTP, "h.com", "/any?q")
    assert (moved.status, moved.headers["location"]) == (308, "https://h.com/any?q")
    assert serve(view).ask(HTTPS, "h.com", tls=True).backend == "10.96.0.1:80"


def test_host_listed_only_under_tls_uses_wildcard_and_catch_all_rules(dialled) -> None:
    named = [{"hosts": ["h.com", "a.w.com"], "secretName": "have"}]
    rules = ("", "Prefix", "/", "a:80"), ("*.w.com", "Prefix", "/", "b:web")
    view = view_of(ingress("web", *rules, tls=named), tls("have"), A, B)
    assert (dialled(view, "h.com", "/"), dialled(view, "a.w.com", "/")) == ("10.96.0.1:80", "10.96.0.2:8080")


def with_long_chain(secret: dict[str, Any]) -> dict[str, Any]:
    chain = base64.b64decode(secret["data"]["tls.crt"]) * 200
    return {**secret, "data": {**secret["data"], "tls.crt": base64.b64encode(chain).decode()}}


@pytest.mark.parametrize(
    ("secret", "wrong"),
    [
        (tls("t", key=ca.key_to_pem(ca.new_key())), "holds a certificate and a key that do not belong together"),
        (tls("t", key=b"none"), "holds no private key that can be read without a password"),
        (with_long_chain(tls("t")), "holds more than 64 KiB: keep only the certificate and its issuers"),
        ({**tls("t"), "data": {"tls.crt": "eA==", "tls.key": "eA=="}}, "holds no certificate that can be read"),
    ],
)
def test_invalid_certificate_does_not_affect_others(secret: dict[str, Any], wrong: str) -> None:
    view = view_of(
        ingress("good", ("h.com", "Prefix", "/", "a:80"), tls=[{"hosts": ["h.com"], "secretName": "good"}]),
        ingress("bad", ("i.com", "Prefix", "/", "a:80"), tls=[{"hosts": ["i.com"], "secretName": "t"}]),
        tls("good"),
        secret,
        A,
    )
    wanted = routing.ingress_routes(view)
    assert [each.secret for each in wanted.certificates] == ["shop/good"]
    assert wanted.problems == {"shop/bad": (f"secret shop/t {wrong}",)}
