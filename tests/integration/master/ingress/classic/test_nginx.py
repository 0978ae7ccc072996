"""Tests that real HAProxy honours the ingress-nginx annotations, and that unsupported ones are reported."""

from __future__ import annotations

import base64
import random

import pytest

from orchestr8.master.ingress.classic import nginx, routing
from tests.support.ingress.classic.objects import ingress, service, tls, view_of
from tests.support.ingress.classic.other_namespaces import of, plain_host
from tests.support.ingress.proxy.filters import SECRET_HASH
from tests.support.ingress.proxy.hostile_text import hostile
from tests.support.ingress.proxy.routes import HTTP, HTTPS, TRUST, certificate, shown

A, B = service("a", "10.96.0.1"), service("b", "10.96.0.2")
CLASS = {"kind": "IngressClass", "metadata": {"name": "nginx"}, "spec": {"controller": "orchestr8.io/ingress"}}
TLS = {"tls": [{"hosts": ["h.com"], "secretName": "have"}]}
APR1 = "$apr1$abcdefgh$0123456789012345678901"


def web(annotations, path="/", *, name="web", host="h.com", target="a:80", **more):
    prefixed = {nginx.PREFIX + key: value for key, value in annotations.items()}
    return ingress(name, (host, "ImplementationSpecific", path, target), annotations=prefixed, **more)


def secret(name, data):
    encoded = {key: base64.b64encode(value.encode()).decode() for key, value in data.items()}
    return {"kind": "Secret", "metadata": {"name": name, "namespace": "shop"}, "data": encoded}


@pytest.fixture
def asking(serve):
    def served(*objects):
        view = view_of(*objects, A, B, CLASS, tls("have"))
        assert (routing.ingress_routes(view).problems, routing.ingress_routes(view).ignored) == ({}, {})
        proxy = serve(view)
        return lambda path="/", tls=False, **how: proxy.ask(HTTPS if tls else HTTP, "h.com", path, tls=tls, **how)

    return served


@pytest.fixture
def own_backend(proxy, echoes):
    """Return a function that starts an echo server on its own address and returns a Service for it."""

    def start(name, port, **how):
        address, _ = echoes.start(name, address=(proxy.address.replace("127.77.", "127.96."), port), **how)
        return service(name, address, ("http", port))

    return start


def test_regex_and_rewrite_paths_are_matched_by_length(asking):
    ask = asking(
        web({"rewrite-target": "/$2"}, "/app(/|$)(.*)"),
        web({"rewrite-target": "$1"}, "/cut(/.*)", name="cut"),
        web({"rewrite-target": "/fixed"}, "/old", name="old"),
        web({"rewrite-target": "/"}, "/", name="root"),
        web({"use-regex": "true"}, "/v[0-9]+/x$", name="regex", target="b:80"),
        web({}, "/plain", name="plain", target="b:80"),
    )
    wanted = {
        "/app/a/b?q=1": "1 /a/b?q=1",
        "/APP": "1 /",
        "/cut/a": "1 /a",
        "/older/a": "1 /fixed",
        "/else": "1 /else",
        "/v12/x": "2 /v12/x",
        "/v12/xy": "1 /v12/xy",
        "/plain/a": "2 /plain/a",
        "/plainer": "1 /plainer",
    }
    assert {path: f"{ask(path).backend[8]} {ask(path).seen['path']}" for path in wanted} == wanted


@pytest.mark.parametrize(
    ("annotations", "spec", "status"),
    [
        ({}, TLS, 200),
        ({}, {**TLS, "ingressClassName": "nginx"}, 308),
        ({}, {"ingressClassName": "nginx"}, 200),
        ({"ssl-redirect": "False"}, {**TLS, "ingressClassName": "nginx"}, 200),
        ({"ssl-redirect": "true"}, TLS, 308),
        ({"force-ssl-redirect": "true"}, {}, 308),
    ],
)
def test_https_redirect_matches_nginx(asking, annotations, spec, status):
    solver = web(annotations, "/.well-known/acme-challenge/x", name="solver", **spec)
    ask = asking(web(annotations, **spec), solver)
    assert (ask().status, ask("/.well-known/acme-challenge/x").status) == (status, 200)


def test_size_timeout_rate_and_source_limits_are_enforced(asking):
    ask = asking(
        web({"proxy-body-size": "1K", "proxy-buffer-size": "16k", "proxy-request-buffering": "off"}),
        web({"proxy-body-size": "0", "upstream-vhost": "inner.com"}, "/any", name="any"),
        web({"proxy-read-timeout": "1", "proxy-send-timeout": "1s", "proxy-connect-timeout": "2"}, "/t", name="t"),
        web({"limit-rps": "1"}, "/rate", name="rate"),
        web({"whitelist-source-range": "10.0.0.0/8, 192.168.0.1"}, "/inside", name="inside"),
    )
    assert [ask(method="POST", body=b"x" * size).status for size in (1024, 1025)] == [200, 413]
    assert ask("/any", method="POST", body=b"x" * 5000).seen["host"] == "inner.com"
    assert len(ask(headers={"x-echo-set-header": "big:" + "x" * 16384}).headers["big"]) == 16384
    assert (ask("/t", headers={"x-echo-delay": "60"}).status, ask("/inside").status) == (504, 403)
    assert {ask("/rate").status for _ in range(30)} == {200, 503}


def test_backend_protocol_annotation_is_honoured(asking, own_backend):
    pair = certificate("inner")
    ways = {"HTTPS": {"tls": pair}, "GRPC": {"http2": True}, "grpcs": {"tls": pair, "http2": True}}
    objects = []
    for port, (protocol, how) in enumerate(ways.items(), 9000):
        name = protocol.lower()
        objects += [own_backend(name, port, **how)]
        objects += [web({"backend-protocol": protocol}, f"/{name}", name=name, target=f"{name}:{port}")]
    ask = asking(*objects)
    assert [ask(f"/{name}").backend for name in ("https", "grpc", "grpcs")] == ["https", "grpc", "grpcs"]


def test_tls_passthrough_coexists_with_tls_termination(asking, own_backend, proxy):
    inner = own_backend("inner", 9443, tls=certificate("inner"))
    passed = web({"ssl-passthrough": "true"}, name="passed", host="p.com", target="inner:9443")
    assert asking(web({}, **TLS), passed, inner)(tls=True).status == 200
    assert (shown(proxy, "p.com"), shown(proxy, "h.com")) == ("inner", "system:master:have")


def test_cookie_affinity_pins_a_client_to_a_pod(asking):
    pods = {"kind": "EndpointSlice", "addressType": "IPv4", "ports": [{"name": "http", "port": 8080}]}
    pods["metadata"] = {"name": "a-1", "namespace": "shop", "labels": {"kubernetes.io/service-name": "a"}}
    pods["endpoints"] = [{"addresses": [f"10.70.1.{number}"], "conditions": {"ready": True}} for number in (2, 3)]
    cookie = {f"session-cookie-{key}": value for key, value in (("name", "route"), ("expires", "60"), ("path", "/a"))}
    ask = asking(web({"affinity": "cookie", "affinity-mode": "persistent", **cookie}), pods)
    first = ask()
    given, *attributes = first.headers["set-cookie"].split("; ")
    assert given.startswith("route=") and {"Max-Age=60", "Path=/a"} <= set(attributes)
    assert {ask(headers={"Cookie": given}).backend for _ in range(4)} == {first.backend}
    assert {ask().backend for _ in range(4)} == {"10.70.1.2:8080", "10.70.1.3:8080"}


def test_cors_allows_credentials_only_for_listed_origins(asking):
    named = {"enable-cors": "true", "cors-allow-origin": "https://a.com, https://b.com"}
    ask = asking(web({"enable-cors": "true"}), web(named, "/named", name="named"))
    preflight = {"method": "OPTIONS", "headers": {"Origin": "https://b.com", "Access-Control-Request-Method": "PUT"}}
    for path, credentials in (("/", None), ("/named", "true")):
        headers = ask(path, **preflight).headers
        assert (
            headers["access-control-allow-origin"] == "https://b.com"
            and "PUT" in headers["access-control-allow-methods"]
        )
        assert headers.get("access-control-allow-credentials") == credentials


def test_basic_auth_and_client_certificates_are_required(asking, proxy):
    users = secret("users", {"auth": f"\ufeffann:{SECRET_HASH}\r\n# nobody\r\n"})
    ask = asking(web({"auth-type": "basic", "auth-secret": "shop/users", "auth-realm": "Shop"}), users)
    login = {"Authorization": f"Basic {base64.b64encode(b'ann:secret').decode()}"}
    assert (ask().headers["www-authenticate"], ask(headers=login).status) == ('Basic realm="Shop"', 200)
    ask = asking(web({"auth-tls-secret": "shop/ca"}, **TLS), secret("ca", {"ca.crt": TRUST}))
    assert (ask().status, ask(tls=True, client=certificate("ann")).status) == (308, 200)
    with pytest.raises(OSError):
        ask(tls=True)


@pytest.mark.parametrize(
    ("annotations", "named"),
    [
        ({"auth-url": "http://sso"}, "auth-url"),
        ({"auth-type": "digest", "auth-secret": "users"}, "auth-type"),
        ({"auth-type": "basic", "auth-secret": "gone"}, "auth-secret"),
        ({"auth-type": "basic", "auth-secret": "other/users"}, "auth-secret"),
        ({"auth-type": "basic", "auth-secret": "apr1"}, "htpasswd -B"),
        ({"whitelist-source-range": "10.0.0.0/33"}, "whitelist-source-range"),
        ({"rewrite-target": "/$host"}, "rewrite-target"),
    ],
)
def test_unenforceable_access_control_returns_503_and_is_reported(serve, annotations, named):
    users = secret("users", {"auth": f"ann:{SECRET_HASH}"})
    view = view_of(web(annotations), users, of("other", users), secret("apr1", {"auth": f"ann:{APR1}"}), A)
    (problem,) = routing.ingress_routes(view).problems["shop/web"]
    assert named in problem and serve(view).ask(HTTP, "h.com").status == 503


def test_unsupported_annotations_are_reported_and_the_rest_is_served(serve):
    idle = {
        "configuration-snippet": "more_set_headers x;",
        "server-snippet": "return 404;",
        "backend-protocol": "FCGI",
        "session-cookie-hash": "sha1",
        "proxy-buffer-size": "128k",
        "proxy-request-buffering": "on",
        "proxy-body-size": "large",
        "upstream-vhost": "$service_name",
        "canary": "true",
    }
    view = view_of(web(idle), A)
    named = [text.split()[1].removeprefix(nginx.PREFIX) for text in routing.ingress_routes(view).ignored["shop/web"]]
    assert sorted(named) == sorted(idle) and serve(view).ask(HTTP, "h.com").status == 200


@pytest.mark.parametrize(
    "annotations",
    [{"use-regex": "true"}, {"rewrite-target": "/$1"}, {"ssl-passthrough": "true"}, {"auth-tls-secret": "ca"}],
)
def test_annotations_in_another_namespace_do_not_affect_the_host_owner(serve, annotations):
    theirs = [web(annotations, "/(.*)", name="more", minute=1, target="b:80"), B, secret("ca", {"ca.crt": TRUST})]
    view = view_of(web({}, **TLS), tls("have"), A, *(of("thief", each) for each in theirs))
    assert serve(view).ask(HTTPS, "h.com", "/any", tls=True).backend == "10.96.0.1:80"
    assert all(rule.redirect is None for rule in plain_host(view, "h.com").rules)


def test_traefik_middlewares_are_reported_as_unsupported():
    marked = ingress(annotations={"traefik.ingress.kubernetes.io/router.middlewares": "shop-auth@kubernetescrd"})
    assert "router.middlewares has no effect" in routing.ingress_routes(view_of(marked)).ignored["shop/web"][0]


def test_hostile_text_does_not_affect_other_ingresses(serve):
    rng = random.Random(0)
    valid = {"enable-cors": "true", "affinity": "cookie", "auth-type": "basic", "auth-secret": "users"}
    names = [*valid, "rewrite-target", "use-regex", "proxy-body-size", "proxy-read-timeout", "limit-rps", "auth-realm"]
    names += ["whitelist-source-range", "upstream-vhost", "auth-tls-secret", "backend-protocol", "cors-max-age"]
    names += [f"cors-allow-{each}" for each in ("origin", "methods", "headers")]
    names += [f"session-cookie-{each}" for each in ("name", "path", "max-age")]

    def text():
        return hostile(rng).replace("\ud800", "")  # JSON cannot encode a lone surrogate

    bad = [web({**valid, name: text()}, name=f"a{n}", host=f"a{n}.com") for n, name in enumerate(names * 12)]
    bad += [web({"use-regex": str(n % 2 == 0)}, f"/{text()}", name=f"p{n}", host=f"p{n}.com") for n in range(100)]
    bad += [web({}, name=f"s{n}", host=f"s{n}.com", target=f"a:x{text()}") for n in range(20)]
    view = view_of(web({}), *bad, A, secret("users", {"auth": f"ann:{SECRET_HASH}\n{text()}:{text()}"}))
    assert serve(view).ask(HTTP, "h.com").status == 200 and "shop/web" not in routing.ingress_routes(view).problems
