"""Tests that the regular expressions of Ingresses cannot stall the proxy, and that ordinary ones keep working."""

from __future__ import annotations

import pytest

from orchestr8.master.ingress.classic import routing
from orchestr8.master.ingress.classic.annotation_reader import PREFIX
from orchestr8.master.ingress.proxy.regex_budget import TOO_COMPLEX
from tests.support.ingress.classic.annotated import CLASS, A
from tests.support.ingress.classic.objects import ingress, view_of
from tests.support.ingress.classic.other_namespaces import of
from tests.support.ingress.proxy.routes import HTTP

REGEX, OFFICE = {"use-regex": "true"}, {"allowlist-source-range": "192.0.2.1"}
NEIGHBOUR = of("other", ingress("web", ("other.com", "Prefix", "/", "a:80"))), of("other", A)
LENGTHS = (200, 1000, 4000, 8000, 30_000)


def paths(name, host, texts, annotations=REGEX):
    rules = ((host, "ImplementationSpecific", text, "a:80") for text in texts)
    return ingress(name, *rules, annotations={PREFIX + key: value for key, value in annotations.items()})


@pytest.mark.parametrize("host", ["h.com", "*.com", ""])
def test_proxy_survives_thousands_of_backtracking_paths(serve, host):
    costly = [paths(f"costly-{part}", host, (f"/.*.*a*[!#]{part}{n}" for n in range(600))) for part in range(4)]
    view = view_of(*costly, paths("plain", host, ["/ok", "/v[0-9]+/ok"]), A, CLASS, *NEIGHBOUR)
    proxy = serve(view)
    pid = proxy.pid
    for length in LENGTHS:
        assert proxy.ask(HTTP, "h.com", "/" + "a" * length + "-0123456789").status == 404
    assert f"\nPid: {pid}\n" in proxy.query("show info")
    assert [proxy.ask(HTTP, "h.com", path).status for path in ("/ok", "/v1/ok", "/ok/" + "a" * 30_000)] == [200] * 3
    assert proxy.ask(HTTP, "other.com").status == 200
    problems = routing.ingress_routes(view).problems
    assert sorted(problems) == [*(f"shop/costly-{part}" for part in range(4)), "shop/plain"]
    assert all(TOO_COMPLEX in text for (text,) in problems.values())


def test_proxy_survives_backtracking_origins_canaries_and_rewrites(serve):
    origins = ",".join(f"https://*a*a*a*{number}" for number in range(400))
    cors = {"enable-cors": "true", "cors-allow-origin": origins, "rewrite-target": "/$1"}
    canary = {"canary": "true", "canary-by-header": "x-mark", "canary-by-header-pattern": "(.*)(.*)a*+[!#]"}
    costly = paths("main", "h.com", ["/(.*)"], cors), paths("canary", "h.com", ["/(.*)"], canary)
    view = view_of(*costly, A, CLASS)
    proxy = serve(view)
    assert routing.ingress_routes(view).problems == {}
    for length in (200, 1000, 15_000):
        headers = {"Origin": "https://" + "a" * length + "0123456789-", "X-Mark": "a" * length}
        answer = proxy.ask(HTTP, "h.com", headers=headers)
        assert answer.status == 200 and "access-control-allow-origin" not in answer.headers
    assert "access-control-allow-origin" in proxy.ask(HTTP, "h.com", headers={"Origin": "https://xaxaxax7"}).headers


def test_restricted_path_beyond_the_budget_is_rejected_and_other_prefixes_are_served(serve):
    restricted = paths("admin", "h.com", (f"/admin/.*/{number}x" for number in range(300)), REGEX | OFFICE)
    proxy = serve(view_of(restricted, paths("root", "h.com", ["/"]), A, CLASS))
    asked = ("/admin/a/7x", "/ADMIN/" + "a" * 8000 + "/7x", "/shop/" + "a" * 8000)
    assert [proxy.ask(HTTP, "h.com", path).status for path in asked] == [403, 404, 200]


def test_ordinary_expressions_match_long_paths(asking):
    services = paths("api", "h.com", (f"/api{n}(/|$)(.*)" for n in range(200)), {"rewrite-target": "/$2"})
    admin = paths("admin", "h.com", (f"/admin{n}(/|$)(.*)" for n in range(50)), REGEX | OFFICE)
    files = paths("files", "h.com", (rf"/(.*)\.type{n}$" for n in range(24)))
    ask = asking(services, admin, files)
    for length in LENGTHS:
        assert ask("/api7/" + "a" * length).seen["path"] == "/" + "a" * length
        assert ask("/admin7/" + "a" * length).status == 403
    assert ask("/" + "a" * 900 + ".type7").status == 200
