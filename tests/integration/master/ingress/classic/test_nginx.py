"""Tests that real HAProxy honours the ingress-nginx annotations, and that unsupported ones are reported."""

from __future__ import annotations

import contextlib
import http.client
import random
import subprocess
from pathlib import Path

import pytest
import wsproto
import wsproto.events

from orchestr8.master.ingress.classic import routing
from orchestr8.master.ingress.classic.annotation_reader import PREFIX
from tests.support.haproxy import Http2Stream
from tests.support.ingress.classic.annotated import TLS, A, B, endpoints, login, read_manifests, secret, web
from tests.support.ingress.classic.objects import ingress, service, tls, view_of
from tests.support.ingress.classic.other_namespaces import of, plain_host
from tests.support.ingress.proxy.filters import SECRET_HASH
from tests.support.ingress.proxy.hostile_text import hostile
from tests.support.ingress.proxy.routes import HTTP, HTTPS, TRUST, certificate, shown

CANARY_OPTIONS = ("header", "header-value", "header-pattern", "cookie")
MANIFESTS = Path(__file__).with_name("manifests")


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


@pytest.mark.parametrize(
    "annotations", [{"force-ssl-redirect": "true"}, {"permanent-redirect": "https://$best_http_host/new"}]
)
def test_redirect_does_not_repeat_a_malformed_host(asking, annotations):
    ask = asking(web(annotations))
    for host in ("h.com", "h.com.", "H.com:80"):
        assert ask(headers={"Host": host}).headers["location"].lower().startswith("https://h.com")
    for host in ("h.com:80@evil.test", "h.com:.evil.test", "h.com:80/x"):
        assert ask(headers={"Host": host}).status == 400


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
    pods = endpoints("a", "10.70.1.2", "10.70.1.3")
    cookie = {f"session-cookie-{key}": value for key, value in (("name", "route"), ("expires", "60"), ("path", "/a"))}
    ask = asking(web({"affinity": "cookie", "affinity-mode": "persistent", **cookie}), pods)
    first = ask()
    given, *attributes = first.headers["set-cookie"].split("; ")
    assert given.startswith("route=") and {"Max-Age=60", "Path=/a"} <= set(attributes)
    assert {ask(headers={"Cookie": given}).backend for _ in range(4)} == {first.backend}
    assert {ask().backend for _ in range(4)} == {"10.70.1.2:8080", "10.70.1.3:8080"}


def test_everyday_ingresses_behave_as_under_nginx(serve):
    view = view_of(*read_manifests(MANIFESTS / "everyday.yaml"))
    proxy = serve(view)
    statuses = [proxy.ask(HTTP, "login.test", headers=login("jo", word)).status for word in ("open", "shut")]
    assert (statuses, proxy.ask(HTTP, "login.test").status) == ([200, 401], 401)
    redirects = [proxy.ask(HTTP, host) for host in ("root.test", "moved.test")]
    assert [(each.status, each.headers["location"]) for each in redirects] == [
        (302, "/start"),
        (301, "https://new.example.org"),
    ]
    assert [proxy.ask(HTTP, "root.test", "/start").status, proxy.ask(HTTP, "api.test", "/api.json").status] == [
        200,
        200,
    ]
    assert (routing.ingress_routes(view).problems, routing.ingress_routes(view).ignored) == ({}, {})


def test_every_htpasswd_format_accepts_only_its_password(asking):
    def hashed(option, password):
        command = ["openssl", "passwd", option, "-stdin"]
        return subprocess.run(command, input=password, capture_output=True, text=True, check=True).stdout.strip()

    passwords = ["a", "with: colon", "pässwörd", "x" * 16, "y" * 33, "z" * 255]
    users = {f"user {n}": (password, hashed("-apr1", password)) for n, password in enumerate(passwords)}
    users |= {"sha1": ("secret", "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="), "sha512": ("other", hashed("-6", "other"))}
    lines = "".join(f"{name}:{stored}\n" for name, (_, stored) in users.items())
    ask = asking(web({"auth-type": "basic", "auth-secret": "users"}), secret("users", {"auth": lines}))
    for name, (password, stored) in users.items():
        tried = (password, password[:-1], password + "x", stored)
        assert [ask(headers=login(name, each)).status for each in tried] == [200, 401, 401, 401], name
    for header in ("Basic", "Basic !", "Basic dXNlciAw", "Bearer dXNlciAwOmE=", login("nobody", "a")["Authorization"]):
        assert ask(headers={"Authorization": header}).status == 401


@pytest.mark.parametrize(
    ("annotations", "status", "location"),
    [
        (
            {"permanent-redirect": "https://new.com$request_uri", "permanent-redirect-code": "308"},
            308,
            "https://new.com/a%20b?q=1",
        ),
        ({"temporal-redirect": "$scheme://www.${host}/100%25"}, 302, "http://www.h.com/100%25"),
    ],
)
def test_redirects_expand_variables_and_need_no_service(asking, annotations, status, location):
    answer = asking(web(annotations, target="none:80"))("/a%20b?q=1")
    assert (answer.status, answer.headers["location"]) == (status, location)


def test_www_redirect_never_takes_a_host_that_is_served(asking, proxy):
    both = {"from-to-www-redirect": "true"}
    others = web(both, name="www", host="www.w.com"), web(both, name="x", host="x.com")
    asking(web(both), *others, web({}, name="taken", host="www.x.com", target="b:80"))
    moved = [proxy.ask(HTTP, host, "/p?q") for host in ("www.h.com", "w.com")]
    assert [(each.status, each.headers["location"]) for each in moved] == [
        (308, f"http://{host}:{HTTP}/p?q") for host in ("h.com", "www.w.com")
    ]
    assert proxy.ask(HTTP, "www.x.com").backend == "10.96.0.2:80"


@pytest.mark.parametrize("among_regexes", [False, True])
def test_implementation_specific_path_depends_on_the_class(asking, among_regexes):
    paths = {"/api": "nginx", "/dir/": "nginx", "/dot/.": "nginx", "/plain": None, "/star/*": None}
    objects = [
        web({}, path, name=f"p{n}", target="b:80", ingressClassName=name)
        for n, (path, name) in enumerate(paths.items())
    ]
    longer = ingress("longer", ("h.com", "Prefix", "/api/v1", "a:80"), ingressClassName="nginx")
    ask = asking(web({"use-regex": str(among_regexes)}), longer, *objects)
    taken = ["/api", "/api.json", "/api/v10", "/dir/x", "/dot/.git", "/plain/x", "/star/x"]
    others = ["/ap", "/api/v1/x", "/dirty", "/dot", "/plainer", "/stars"]
    assert [path for path in (*taken, *others) if ask(path).backend == "10.96.0.2:80"] == taken


def test_body_size_limits_uploads_without_a_content_length(asking, proxy):
    asking(web({"proxy-body-size": "100k"}), web({"proxy-body-size": "1k"}, "/small", name="small"))

    def chunked(size_bytes, path="/", **headers):
        connection = http.client.HTTPConnection("h.com")
        with proxy.connect(HTTP) as connection.sock:
            with contextlib.suppress(ConnectionError):  # the response can arrive before the upload ends
                connection.request("POST", path, (b"x" * 512 for _ in range(size_bytes // 512)), headers)
            with connection.getresponse() as response:
                return response.status, "x-echo-backend" in response.headers

    assert [chunked(size) for size in (102_400, 102_912)] == [(200, True), (413, False)]
    assert chunked(2048, "/small", Upgrade="other") == (413, False)
    for size, status in ((1024, 200), (1025, 413)):
        with proxy.connect(HTTP, http2=True) as peer:
            assert Http2Stream(peer, "h.com", "/small", "POST", {}).finish(b"x" * size).status == status


def test_body_size_does_not_limit_a_websocket(asking, proxy):
    asking(web({"proxy-body-size": "1k"}))
    client = wsproto.WSConnection(wsproto.ConnectionType.CLIENT)
    with proxy.connect(HTTP) as peer:
        for event in (wsproto.events.Request("h.com", "/"), *[wsproto.events.Message("x" * 600)] * 4):
            peer.sendall(client.send(event))
            while not list(client.events()):
                data = peer.recv(65536)
                assert data, "the connection was closed"
                client.receive_data(data)


def test_session_cookie_has_the_requested_attributes(asking):
    options = {"secure": "true", "samesite": "strict", "domain": ".h.com", "change-on-failure": "true"}
    annotations = {"affinity": "cookie", **{f"session-cookie-{name}": value for name, value in options.items()}}
    cookie = asking(web(annotations), endpoints("a", "10.70.1.2"))().headers["set-cookie"]
    assert {"Secure", "SameSite=Strict", "Domain=.h.com", "HttpOnly"} <= set(cookie.split("; "))


def test_hash_keeps_a_key_on_its_pod_when_another_pod_leaves(asking):
    def pods_by_key(*numbers):
        pods = endpoints("a", *(f"10.70.1.{number}" for number in numbers))
        ask = asking(web({"upstream-hash-by": "${arg_k}-$http_x_tenant"}), pods)
        return [ask(f"/{numbers[0]}?k={key % 8}", headers={"X-Tenant": str(key // 8)}).backend for key in range(48)]

    before, after = pods_by_key(2, 3, 4), pods_by_key(3, 4)
    assert len(set(before)) == 3
    assert all(old in (new, "10.70.1.2:8080") for old, new in zip(before, after, strict=True))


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
    assert (ask().headers["www-authenticate"], ask(headers=login("ann", "secret")).status) == (
        'Basic realm="Shop"',
        200,
    )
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
        ({"auth-type": "basic", "auth-secret": "plain"}, "htpasswd"),
        ({"whitelist-source-range": "10.0.0.0/33"}, "whitelist-source-range"),
        ({"rewrite-target": "/$host"}, "rewrite-target"),
        ({"permanent-redirect": "new.com"}, "permanent-redirect"),
        ({"temporal-redirect": "https://new.com/$1"}, "$1"),
    ],
)
def test_unenforceable_access_control_returns_503_and_is_reported(serve, annotations, named):
    users = secret("users", {"auth": f"ann:{SECRET_HASH}"})
    view = view_of(web(annotations), users, of("other", users), secret("plain", {"auth": "ann:secret"}), A)
    (problem,) = routing.ingress_routes(view).problems["shop/web"]
    assert named in problem and serve(view).ask(HTTP, "h.com").status == 503


def test_unsupported_annotations_are_reported_and_the_rest_is_served(serve):
    idle = {
        "configuration-snippet": "more_set_headers x;",
        "server-snippet": "gzip on;",
        "backend-protocol": "FCGI",
        "session-cookie-hash": "sha1",
        "proxy-buffer-size": "128k",
        "proxy-request-buffering": "on",
        "proxy-body-size": "large",
        "upstream-vhost": "$service_name",
        "canary-weight": "5",
        "upstream-hash-by": "$pid",
        "app-root": "//other.com",
    }
    view = view_of(web(idle), A)
    named = [text.split()[1].removeprefix(PREFIX) for text in routing.ingress_routes(view).ignored["shop/web"]]
    assert sorted(named) == sorted(idle) and serve(view).ask(HTTP, "h.com").status == 200


@pytest.mark.parametrize(
    "annotations",
    [{"use-regex": "true"}, {"rewrite-target": "/$1"}, {"ssl-passthrough": "true"}, {"auth-tls-secret": "ca"}],
)
def test_annotations_in_another_namespace_do_not_affect_the_host_owner(serve, annotations):
    theirs = [web(annotations, "/(.*)", name="more", minute=1, target="b:80"), B, secret("ca", {"ca.crt": TRUST})]
    view = view_of(web({}, **TLS), tls("have"), A, *(of("thief", each) for each in theirs))
    assert serve(view).ask(HTTPS, "h.com", "/any", tls=True).backend == "10.96.0.1:80"
    assert all(rule.redirect is None and rule.https_port is None for rule in plain_host(view, "h.com").rules)


def test_hostile_text_does_not_affect_other_ingresses(serve):
    rng = random.Random(0)
    valid = {"enable-cors": "true", "affinity": "cookie", "auth-type": "basic", "auth-secret": "users"}
    names = [*valid, "rewrite-target", "use-regex", "proxy-body-size", "proxy-read-timeout", "limit-rps", "auth-realm"]
    names += ["whitelist-source-range", "upstream-vhost", "auth-tls-secret", "backend-protocol", "cors-max-age"]
    names += [f"cors-allow-{each}" for each in ("origin", "methods", "headers")]
    names += [f"session-cookie-{each}" for each in ("name", "path", "max-age", "domain", "samesite")]
    names += ["permanent-redirect", "app-root", "upstream-hash-by", "server-snippet"]

    def text():
        return hostile(rng).replace("\ud800", "")  # JSON cannot encode a lone surrogate

    bad = [web({**valid, name: text()}, name=f"a{n}", host=f"a{n}.com") for n, name in enumerate(names * 12)]
    bad += [web({"use-regex": str(n % 2 == 0)}, f"/{text()}", name=f"p{n}", host=f"p{n}.com") for n in range(100)]
    bad += [web({}, name=f"s{n}", host=f"s{n}.com", target=f"a:x{text()}") for n in range(20)]
    for n in range(40):
        texts = {
            "permanent-redirect": f"https://{text()}",
            "app-root": f"/{text()}",
            "upstream-hash-by": f"$http_{text()}",
        }
        bad += [web({name: value}, name=f"{name}{n}", host=f"{name}{n}.com") for name, value in texts.items()]
        canary = {"canary": "true", "canary-by-header": "h", f"canary-by-{rng.choice(CANARY_OPTIONS)}": text()}
        bad += [web({}, name=f"m{n}", host=f"c{n}.com"), web(canary, name=f"c{n}", host=f"c{n}.com")]
    view = view_of(web({}), *bad, A, secret("users", {"auth": f"ann:{SECRET_HASH}\n{text()}:{text()}"}))
    assert serve(view).ask(HTTP, "h.com").status == 200 and "shop/web" not in routing.ingress_routes(view).problems
