"""Tests of how rules modify requests and responses, in real HAProxy."""

from __future__ import annotations

import base64
import socket
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import dns.message
import dns.rdatatype
import dns.rrset
import pytest

from orchestr8.master.ingress.routes.model import (
    AccessRules,
    BackendTls,
    BasicAuth,
    Cors,
    HeaderChanges,
    Match,
    PathChange,
    Redirect,
    Routes,
    Rule,
    RuleBackend,
    SessionCookie,
    Timeouts,
)
from orchestr8.pki import ca
from tests.support.ingress.classic.objects import NOW
from tests.support.ingress.proxy.filters import SECRET_HASH
from tests.support.ingress.proxy.routes import HTTP, TRUST, certificate, listener, to


@pytest.fixture(scope="module")
def a(echoes):
    return echoes.start("a")


@pytest.fixture(scope="module")
def b(echoes):
    return echoes.start("b")


def serve(proxy, *rules, **more):
    proxy.serve(Routes(listeners=(listener(*rules),), **more))
    return lambda path="/", **how: proxy.ask(HTTP, "h.com", path, **how)


def test_forwarded_headers_are_set_and_cannot_be_spoofed(proxy, a):
    lies = {"X-Forwarded-For": "10.1.1.1", "X-Real-IP": "10.1.1.1", "X-Forwarded-Proto": "https"}
    seen = serve(proxy, to(a))("/x?y=1", headers=lies).seen
    forwarded = [
        seen["headers"][name] for name in ("x-forwarded-for", "x-real-ip", "x-forwarded-proto", "x-forwarded-host")
    ]
    assert (seen["host"], seen["path"], forwarded) == ("h.com", "/x?y=1", ["127.0.0.1", "127.0.0.1", "http", "h.com"])


def test_headers_are_set_added_and_removed_both_ways(proxy, a):
    changes = HeaderChanges(set=(("X-Set", "new"),), add=(("X-Add", "two"),), remove=("X-Gone",))
    ask = serve(proxy, to(a, request_headers=changes, response_headers=changes))
    sent = {"X-Set": "old", "X-Add": "one", "X-Gone": "1", "x-echo-set-header": "X-Set:old,X-Add:one,X-Gone:1"}
    answer = ask(headers=sent)
    for headers in (answer.seen["headers"], answer.headers):
        assert (headers["x-set"], headers["x-add"], "x-gone" in headers) == ("new", "one,two", False)


def test_paths_and_hosts_are_rewritten(proxy, a):
    def rewriting(path, kind, value, path_type="Prefix"):
        matches = (Match(path=path, path_type=path_type),)
        return to(a, matches=matches, rewrite_path=PathChange(kind=kind, value=value), rewrite_host="other.com")

    ask = serve(
        proxy,
        rewriting("/full", "Full", "/new"),
        rewriting("/p/q", "Prefix", "/new/"),
        rewriting("/strip/", "Prefix", "/"),
        rewriting("/re(/|$)(.*)", "Regex", "/x/$2", "Regex"),
        rewriting("/", "Prefix", "/public"),
    )
    wanted = {
        "/full/x?q=1": "/new?q=1",
        "/p/q": "/new",
        "/p/q/": "/new/",
        "/p/q/r?s": "/new/r?s",
        "/%70//q/r": "/new/r",
        "/strip": "/",
        "/strip/x/y": "/x/y",
        "/re/a%20b?q": "/x/a%20b?q",
        "/re": "/x/",
        "/else": "/public/else",
        "/else/../../up": "/public/up",
    }
    assert {path: ask(path).seen["path"] for path in wanted} == wanted
    assert ask().seen["host"] == "other.com"
    assert [ask(path).status for path in ("/p%2Fq", "/%72e/x", "/%2e%2e/up", "/a%00", "/%zz")] == [400] * 5


def test_redirects_use_the_public_port(proxy):
    def redirecting(path, /, **how):
        return Rule(matches=(Match(path=path),), redirect=Redirect(**how))

    rules = (
        redirecting("/host", host="other.com", status=301),
        redirecting("/secure", scheme="https", status=308),
        redirecting("/port", scheme="https", port=8443),
        redirecting("/old", path=PathChange(kind="Prefix", value="/new"), port=80),
    )
    proxy.serve(Routes(listeners=(listener(*rules, public_port=81),)))
    answers = [proxy.ask(HTTP, "h.com:81", f"{path}/x?q") for path in ("/host", "/secure", "/port", "/old")]
    assert [(each.status, each.headers["location"]) for each in answers] == [
        (301, "http://other.com:81/host/x?q"),
        (308, "https://h.com/secure/x?q"),
        (302, "https://h.com:8443/port/x?q"),
        (302, "http://h.com/new/x?q"),
    ]


def test_requests_are_split_by_weight_and_a_missing_backend_fails_its_share(proxy, a, b):
    def shared(path, *backends):
        return Rule(matches=(Match(path=path),), backends=backends)

    marked = HeaderChanges(set=(("x-mark", "b"),))
    ask = serve(
        proxy,
        shared(
            "/w", RuleBackend(addresses=(a,), weight=3), RuleBackend(addresses=(b,)), RuleBackend(status=500, weight=0)
        ),
        shared("/half", RuleBackend(addresses=(a,)), RuleBackend(status=500)),
        shared("/own", RuleBackend(addresses=(a,)), RuleBackend(addresses=(b,), request_headers=marked)),
        shared("/none"),
    )
    weighted = Counter(ask("/w").backend for _ in range(100))
    assert weighted.keys() == {"a", "b"} and 70 <= weighted["a"] <= 80
    assert {(each.status, each.backend) for each in (ask("/half") for _ in range(40))} == {(200, "a"), (500, "")}
    own = {(each.backend, each.seen["headers"].get("x-mark")) for each in (ask("/own") for _ in range(40))}
    assert own == {("a", None), ("b", "b")}
    assert ask("/none").status == 500


def test_session_cookie_pins_a_client_to_a_backend(proxy, a, b):
    session = SessionCookie(cookie="route", max_age_seconds=60, path="/app")
    ask = serve(proxy, Rule(backends=(RuleBackend(addresses=(a, b)),), session=session))
    first = ask()
    cookie, *attributes = first.headers["set-cookie"].split("; ")
    assert {"Max-Age=60", "Path=/app", "HttpOnly"} <= set(attributes)
    assert {ask(headers={"Cookie": cookie}).backend for _ in range(6)} == {first.backend}
    assert {ask().backend for _ in range(6)} == {"a", "b"}


def test_backend_timeout_returns_504(proxy, a):
    ask = serve(
        proxy, to(a, timeouts=Timeouts(silence_seconds=0.05)), to(a, "/any", timeouts=Timeouts(silence_seconds=0))
    )
    assert ask(headers={"x-echo-delay": "60"}).status == 504
    assert ask("/any", headers={"x-echo-delay": "0.1"}).status == 200


def test_cors_headers_are_sent_only_for_allowed_origins(proxy, a):
    cors = Cors(origins=("https://*.a.com",), methods=("*",), headers=("x-a", "x-b"), expose=("x-c",), credentials=True)
    ask = serve(proxy, to(a, cors=cors))

    def marks(origin, **how):
        answer = ask(headers={"Origin": origin, **how.pop("headers", {})}, **how)
        prefix = "access-control-"
        return answer.status, {k.removeprefix(prefix): v for k, v in answer.headers.items() if k.startswith(prefix)}

    allowed = {"allow-origin": "https://x.y.a.com", "allow-credentials": "true", "expose-headers": "x-c"}
    preflight = {"method": "OPTIONS", "headers": {"Access-Control-Request-Method": "PUT"}}
    assert marks("https://x.y.a.com") == (200, allowed)
    more = {"allow-methods": "PUT", "allow-headers": "x-a, x-b", "max-age": "5"}
    assert marks("https://x.y.a.com", **preflight) == (204, allowed | more)
    assert (marks("https://x.a.com.evil.com"), marks("https://xa.com", **preflight)) == ((200, {}), (204, {}))


def test_access_rules_apply_regardless_of_path_encoding(proxy, a):
    auth = BasicAuth(realm='the "shop"', users=(("ann", SECRET_HASH),))
    ask = serve(
        proxy,
        to(a),
        to(a, "/admin", access=AccessRules(basic_auth=auth)),
        to(a, "/inside", access=AccessRules(allowed=("10.0.0.0/8", "fd00::/8"))),
        to(a, "/here", access=AccessRules(allowed=("127.0.0.0/8",))),
        to(a, "/others", access=AccessRules(denied=("127.0.0.1",))),
        to(a, "/small", access=AccessRules(body_bytes_max=3)),
        to(a, "/slow", access=AccessRules(requests_per_second=1, counter="shop/web")),
    )
    for path in ("/admin", "/%61dmin", "//admin/", "/x/../admin", "/./admin", "/admin%2Fx"):
        assert (path, ask(path).status) == (path, 401)
    assert ask("/admin").headers["www-authenticate"] == r'Basic realm="the \"shop\""'
    logins = [{"Authorization": f"Basic {base64.b64encode(each).decode()}"} for each in (b"ann:secret", b"ann:wrong")]
    assert [ask("/admin", headers=each).status for each in logins] == [200, 401]
    assert [ask(path).status for path in ("/inside", "/here", "/others")] == [403, 200, 403]
    assert [ask("/small", method="POST", body=body).status for body in (b"abc", b"abcd")] == [200, 413]
    statuses = [ask("/slow").status for _ in range(30)]
    assert statuses[:5] == [200] * 5 and 503 in statuses


def test_backend_protocol_and_tls_verification_are_honoured(proxy, echoes):
    secure = echoes.start("secure", tls=certificate("b.com"))
    demanding = echoes.start("demanding", tls=certificate("b.com"), clients=TRUST)

    def tls(path, address=secure, **how):
        return Rule(matches=(Match(path=path),), backends=(RuleBackend(addresses=(address,), tls=BackendTls(**how)),))

    ask = serve(
        proxy,
        Rule(backends=(RuleBackend(addresses=(echoes.start("h2c", http2=True),), http2=True),), grpc=True),
        Rule(matches=(Match(path="/gone"),), backends=(RuleBackend(status=500),), grpc=True),
        tls("/any"),
        tls("/h2", echoes.start("h2", tls=certificate("b.com"), http2=True)),
        tls("/verified", server_name="b.com", authorities=TRUST),
        tls("/client", demanding, server_name="b.com", authorities=TRUST, client_certificate=certificate("proxy")),
        tls("/name", server_name="c.com", authorities=TRUST),
        tls("/other", server_name="b.com", authorities=ca.create(NOW).certificate_pem.decode()),
        tls("/system", server_name="b.com", authorities=""),
    )
    call = ask("/pkg.Service/Method", method="POST", http2=True)
    assert (call.backend, call.trailers, ask("/gone", http2=True).status) == ("h2c", {"grpc-status": "0"}, 503)
    assert [ask(path).backend for path in ("/any", "/h2", "/client")] == ["secure", "h2", "demanding"]
    assert ask("/verified").seen["server_name"] == "b.com"
    with ThreadPoolExecutor() as together:  # each request is retried for a few seconds
        assert [each.status for each in together.map(ask, ("/name", "/other", "/system"))] == [503] * 3


def test_external_name_that_resolves_to_a_forbidden_address_is_blocked(proxy, echoes, a):
    port = echoes.start("outside", address=(proxy.address, 9001))[1]
    forbidden, _ = echoes.start("forbidden", address=(proxy.address.replace("127.77.", "127.78."), port))
    known = {"good.example.": proxy.address, "turning.example.": proxy.address}

    def answer(server):
        while (asked := server.recvfrom(512))[0]:
            response = dns.message.make_response(dns.message.from_wire(asked[0]))
            (question,) = response.question
            if question.rdtype == dns.rdatatype.A and (address := known.get(str(question.name))):
                response.answer.append(dns.rrset.from_text(question.name, 1, "IN", "A", address))
            server.sendto(response.to_wire(), asked[1])

    def outside(name, *more):
        backends = (RuleBackend(external=(f"{name}.example", port)), *more)
        return Rule(matches=(Match(path=f"/{name}{len(more) or ''}"),), backends=backends)

    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind((proxy.address, int(proxy.nameserver.partition(":")[2])))
        serving = threading.Thread(target=answer, args=(server,))
        serving.start()
        try:
            rules = (
                outside("good"),
                outside("turning"),
                outside("unknown"),
                outside("good", RuleBackend(addresses=(a,))),
            )
            ask = serve(proxy, *rules, forbidden=("127.78.0.0/16",))
            known["turning.example."] = forbidden  # change DNS after the proxy has loaded its configuration
            assert [ask(path).status for path in ("/good", "/turning", "/unknown")] == [200, 503, 503]
            assert {ask("/good1").backend for _ in range(40)} == {"outside", "a"}
        finally:
            server.sendto(b"", server.getsockname())
            serving.join()
