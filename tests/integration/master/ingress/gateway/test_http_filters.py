"""Tests of HTTPRoute filters, timeouts and backend protocols."""

from __future__ import annotations

import http.client
import time
from contextlib import closing

import pytest
import websocket

from tests.support.ingress.gateway.manifests import backend, filter_of, gateway, https, listener, route, rule, values
from tests.support.ingress.proxy.routes import TRUST

conformance = pytest.mark.conformance
CHANGES = {"set": values(Set="new"), "add": values(Add="more"), "remove": ["Gone"]}
SENT = {"set": "old", "add": "first", "gone": "here", "kept": "same"}
CHANGED = {"set": "new", "add": "first,more", "gone": None, "kept": "same"}
ORIGIN = "access-control-allow-origin"


def redirect(path, /, **to):
    return rule([], path, filters=[filter_of("RequestRedirect", **to)])


def rewrite(path, /, **to):
    return rule("v1", path, filters=[filter_of("URLRewrite", **to)])


def full(path):
    return {"type": "ReplaceFullPath", "replaceFullPath": path}


def start(path):
    return {"type": "ReplacePrefixMatch", "replacePrefixMatch": path}


def sent_to(lab, url, **how):
    answer = lab.ask(url, **how)
    return f"{answer.status} {answer.headers['location']}"


def of(headers):
    return {name: headers.get(name) for name in SENT}


@conformance("HTTPRouteRequestHeaderModifier", "HTTPRouteBackendRequestHeaderModifier")
@pytest.mark.parametrize("of_backend", [False, True])
def test_headers_of_a_request_are_set_added_and_removed(lab, of_backend):
    filters = [filter_of("RequestHeaderModifier", **CHANGES)]
    lab.apply(gateway(), route(rule([backend("v1", filters=filters)]) if of_backend else rule("v1", filters=filters)))
    assert of(lab.ask(headers=SENT).seen["headers"]) == CHANGED
    assert of(lab.ask().seen["headers"]) == {"set": "new", "add": "more", "gone": None, "kept": None}


@conformance("HTTPRouteRequestHeaderModifierBackendWeights")
def test_each_backend_gets_its_own_headers(lab):
    marked = [
        backend(name, filters=[filter_of("RequestHeaderModifier", set=values(meant=name))]) for name in ("v1", "v2")
    ]
    lab.apply(gateway(), route(rule(marked)))
    answers = [lab.ask() for _ in range(40)]
    assert {(each.backend, each.seen["headers"]["meant"]) for each in answers} == {("v1", "v1"), ("v2", "v2")}


@conformance("HTTPRouteResponseHeaderModifier")
def test_headers_of_a_response_are_set_added_and_removed(lab):
    filters = [
        filter_of("ResponseHeaderModifier", **CHANGES),
        filter_of("RequestHeaderModifier", set=values(asked="so")),
    ]
    lab.apply(gateway(), route(rule("v1", filters=filters)))
    answer = lab.ask(headers={"x-echo-set-header": ",".join(f"{name}:{value}" for name, value in SENT.items())})
    assert (of(answer.headers), answer.seen["headers"]["asked"]) == (CHANGED, "so")


def test_header_values_are_not_interpreted_by_haproxy(lab):
    texts = ["%[env(HOME)] %%", "' if TRUE #", '"${ADDRESS}" \\n', "a,b) }"]
    changes = [{"name": f"h{index}", "value": text} for index, text in enumerate(texts)]
    broken = filter_of("RequestHeaderModifier", set=values(a="b\n  http-request return status 418"))
    rules = rule("v1", {"headers": changes}, filters=[filter_of("ResponseHeaderModifier", set=changes)])
    lab.apply(gateway(), route(rules, rule("v2", "/broken", filters=[broken])))
    answer = lab.ask(headers={each["name"]: each["value"] for each in changes})
    assert [answer.headers[each["name"]] for each in changes] == texts
    assert (lab.reaches("/broken"), lab.parents()[0]["PartiallyInvalid"]) == ("500", "UnsupportedValue")


@conformance("HTTPRouteRedirectHostAndStatus", "HTTPRoute303Redirect", "HTTPRoute307Redirect", "HTTPRoute308Redirect")
def test_a_redirect_has_its_host_and_status(lab):
    codes = (301, 303, 307, 308)
    lab.apply(gateway(), route(redirect("/to", hostname="b.test"), *(redirect(f"/{n}", statusCode=n) for n in codes)))
    assert sent_to(lab, "a.test/to/x?q=1") == "302 http://b.test/to/x?q=1"
    assert [sent_to(lab, f"a.test/{n}", method="POST") for n in codes] == [f"{n} http://a.test/{n}" for n in codes]


@conformance("HTTPRouteRedirectPath")
def test_redirect_replaces_the_full_path_or_the_prefix(lab):
    rules = redirect("/old", path=start("/new")), redirect("/all", path=full("/one"), hostname="b.test", statusCode=301)
    lab.apply(gateway(), route(*rules))
    assert [sent_to(lab, f"a.test{path}") for path in ("/old", "/old/x", "/all/x")] == [
        *("302 http://a.test/new", "302 http://a.test/new/x", "301 http://b.test/one")
    ]


@conformance("HTTPRouteRedirectScheme", "HTTPRouteRedirectPort", "HTTPRouteRedirectPortAndScheme")
def test_redirect_port_defaults_to_the_scheme_or_the_listener(lab):
    asked = [
        {},
        {"port": 80},
        {"port": 8083},
        {"scheme": "https"},
        {"scheme": "https", "port": 443},
        {"scheme": "http"},
    ]
    rules = [redirect(f"/{index}", path=full("/"), **to) for index, to in enumerate(asked)]
    lab.apply(gateway(listener(), listener("high", port=8080), https()), route(*rules))

    def places(**how):
        urls = (sent_to(lab, f"example.com:{how['port']}/{index}", **how) for index in range(len(asked)))
        return " ".join(each.removeprefix("302 ").replace("://example.com", "").rstrip("/") for each in urls)

    assert places(port=80) == "http http http:8083 https https http"
    assert places(port=8080) == "http:8080 http http:8083 https https http"
    assert places(port=443, trust=TRUST) == "https https:80 https:8083 https https http"


@conformance("HTTPRouteRewriteHost", "HTTPRouteRewritePath")
def test_host_and_path_are_rewritten_for_the_backend(lab):
    both = rewrite("/both", hostname="inner.test", path=full("/one"))
    both["filters"].append(filter_of("RequestHeaderModifier", **CHANGES))
    rules = rewrite("/a/b", path=start("/c")), rewrite("/strip", path=start("/")), rewrite("/bare", path=start(""))
    lab.apply(gateway(), route(*rules, both))
    paths = ("/a/b/x?q=1", "/a/b", "/strip/x", "/strip", "/strip/", "/bare/x")
    assert [lab.ask(path).seen["path"] for path in paths] == ["/c/x?q=1", "/c", "/x", "/", "/", "/x"]
    seen = lab.ask("/both/x", headers=SENT).seen
    assert (seen["host"], seen["path"], of(seen["headers"])) == ("inner.test", "/one", CHANGED)


@conformance("HTTPRouteTimeoutRequest", "HTTPRouteTimeoutBackendRequest")
@pytest.mark.parametrize("field", ["request", "backendRequest"])
def test_a_backend_that_is_too_slow_gives_504(lab, field):
    limits = {"/short": "50ms", "/long": "1m30s", "/none": "0s"}
    lab.apply(gateway(), route(*(rule("v1", path, timeouts={field: limit}) for path, limit in limits.items())))
    assert lab.reaches("/short", headers={"x-echo-delay": "15"}) == "504"
    assert lab.reaches("/long", "/none", headers={"x-echo-delay": "0.1"}) == "v1 v1"


def test_request_timeout_applies_to_active_streams_but_not_to_websockets(lab):
    """The timeout is long because it also limits the WebSocket handshake and the stream's response headers."""
    lab.apply(gateway(), route(rule("v1", timeouts={"request": "6s"})))
    port = lab.port()
    with closing(websocket.create_connection("ws://any.test/", socket=lab.proxy.connect(port))) as opened:
        with lab.proxy.connect(port) as peer, http.client.HTTPResponse(peer) as answer:
            peer.sendall(b"POST /stream HTTP/1.1\r\nHost: any.test\r\nTransfer-Encoding: chunked\r\n\r\n")
            answer.begin()
            with pytest.raises((ConnectionError, http.client.IncompleteRead)):
                for _ in range(600):
                    peer.sendall(b"1\r\nx\r\n")
                    assert answer.read(1) == b"x"
                    time.sleep(0.05)  # keeps the stream active without using a whole core
        opened.send("later")
        assert (answer.status, opened.recv()) == (200, "later")


@conformance("HTTPRouteCORS")
def test_cors_headers_are_sent_only_for_allowed_origins(lab):
    named = {"allowOrigins": ["https://a.test", "https://*.b.test"], "allowMethods": ["GET", "PUT"], "maxAge": 60}
    named |= {"allowHeaders": ["x-one", "x-two"], "exposeHeaders": ["x-out"], "allowCredentials": True}
    every = {"allowOrigins": ["*"], "allowMethods": ["*"], "allowHeaders": ["*"]}
    policies = {"/named": named, "/open": every, "/trusting": every | {"allowCredentials": True}}
    lab.apply(
        gateway(), route(*(rule("v1", path, filters=[filter_of("CORS", **each)]) for path, each in policies.items()))
    )

    def preflight(path, origin):
        asked = {"origin": origin, "access-control-request-method": "PUT", "access-control-request-headers": "x-one"}
        answer = lab.ask(path, method="OPTIONS", headers=asked)
        assert answer.status in (200, 204) and not answer.backend
        marks = {name: value for name, value in answer.headers.items() if name.startswith("access-control-")}
        return {name.removeprefix("access-control-"): value.replace(" ", "") for name, value in marks.items()}

    for origin in ("https://a.test", "https://x.b.test", "https://x.y.b.test"):
        assert preflight("/named", origin) == {
            "allow-origin": origin,
            "allow-methods": "GET,PUT",
            "allow-headers": "x-one,x-two",
            "expose-headers": "x-out",
            "max-age": "60",
            "allow-credentials": "true",
        }
        assert lab.ask("/named", headers={"origin": origin}).headers[ORIGIN] == origin
    for origin in ("https://ab.test", "http://a.test", "https://a.test.evil.test"):
        assert preflight("/named", origin) == {}
        assert ORIGIN not in lab.ask("/named", headers={"origin": origin}).headers
    origin = "https://c.test:8443"
    opened = preflight("/open", origin)
    assert opened["allow-origin"] in ("*", origin) and opened["allow-methods"] in ("*", "PUT")
    assert "allow-credentials" not in opened
    assert preflight("/trusting", origin) == {
        "allow-origin": origin,
        "allow-methods": "PUT",
        "allow-headers": "x-one",
        "max-age": "5",
        "allow-credentials": "true",
    }
    marked = [lab.ask(path, headers={"origin": origin}).headers for path in ("/open", "/trusting")]
    assert [each.get("access-control-allow-credentials") for each in marked] == [None, "true"]


@conformance("HTTPRouteBackendProtocolH2C")
def test_h2c_app_protocol_uses_cleartext_http2(lab):
    lab.apply(gateway(), route(rule([backend("v1", 8081)])))
    assert (lab.reaches(http2=True), lab.reaches()) == ("v1", "v1")


@conformance("HTTPRouteBackendProtocolWebSocket")
def test_a_websocket_reaches_its_backend_and_outlives_changes_of_routes(lab):
    lab.apply(gateway(), route())
    with lab.proxy.connect(lab.port()) as peer:
        socket = websocket.create_connection("ws://any.test/", socket=peer)
        for name in ("v2", "v3"):
            lab.apply(route(rule(name)))
            assert lab.reaches() == name
            socket.send(name)
            assert socket.recv() == name
            socket.send_binary(b"\0\1")
            assert socket.recv() == b"\0\1"
