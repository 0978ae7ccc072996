"""Tests of hostile text in every field of the model, with real HAProxy.

The text must either be treated literally or invalidate only its own rule.
"""

from __future__ import annotations

import random
from urllib.parse import quote, unquote

import msgspec
import pytest
from msgspec.structs import replace

from orchestr8.master.ingress.proxy.checks import rule_problem
from orchestr8.master.ingress.routes import model as m
from tests.support.ingress.proxy.filters import SECRET_HASH
from tests.support.ingress.proxy.hostile_text import PIECES, WHOLE, hostile
from tests.support.ingress.proxy.routes import HTTP, HTTPS, TRUST, certificate, listener, to
from tests.support.seeds import seeds

EXPRESSION_PIECES = [
    *"()[]{}|*+?^$.\\-:=,a1 '#",
    *("(?", "(?:", "(?i)", "(?=", "(?<=", "(?P<a>", "(*", "[^", "[:", ":]", "[.", ".]", "[a-z]", "\\d", "\\w", "\\b"),
    *("\\Q", "\\K", "\\1", "\\]", "\\\\", "{2}", "{9,1}", "{999}", "{1,}", "(a)", "[:a:]"),
]


def full_rules(address) -> list[m.Rule]:
    """Return rules that use every string field. Their backends are never contacted."""
    changes = m.HeaderChanges(set=(("a", "b"),), add=(("c", "d"),), remove=("e",))
    values = (m.ValueMatch(name="a", value="b"), m.ValueMatch(name="c", value="d", regex=True))
    tls = m.BackendTls(server_name="b.com", authorities=TRUST)
    auth = m.BasicAuth(realm="r", users=(("ann", SECRET_HASH),))
    full = m.Rule(
        matches=(m.Match(path="/a", method="GET", headers=values, query=values), m.Match(path="/b", path_type="Exact")),
        backends=(
            m.RuleBackend(addresses=(address,), tls=tls, request_headers=changes, response_headers=changes),
            m.RuleBackend(external=("out.example", 80)),
        ),
        request_headers=changes,
        response_headers=changes,
        rewrite_host="a.com",
        rewrite_path=m.PathChange(kind="Prefix", value="/x"),
        cors=m.Cors(origins=("https://a.com",), methods=("GET",), headers=("a",), expose=("b",)),
        access=m.AccessRules(allowed=("10.0.0.0/8",), denied=("10.0.0.1",), basic_auth=auth, requests_per_second=1),
        session=m.SessionCookie(cookie="c", path="/p"),
    )
    redirect = m.Redirect(scheme="https", host="a.com", path=m.PathChange(kind="Full", value="/x"))
    by_regex = m.Rule(
        matches=(m.Match(path="/(a)", path_type="Regex"),), backends=(m.RuleBackend(addresses=(address,)),)
    )
    return [full, m.Rule(redirect=redirect), replace(by_regex, rewrite_path=m.PathChange(kind="Regex", value="/$1"))]


def with_each_text(value, make):
    """Yield one copy of ``value`` per string in it, with that string replaced by ``make()``."""
    if isinstance(value, str):
        yield make()
    elif isinstance(value, tuple):
        for index, item in enumerate(value):
            yield from ((*value[:index], each, *value[index + 1 :]) for each in with_each_text(item, make))
    elif isinstance(value, msgspec.Struct):
        for name in value.__struct_fields__:
            if name not in ("path_type", "kind"):  # these fields never hold user input
                yield from (replace(value, **{name: each}) for each in with_each_text(getattr(value, name), make))


@pytest.mark.parametrize("seed", seeds(3))
def test_hostile_text_never_breaks_the_configuration_or_other_routes(proxy, echoes, seed):
    rng, good, pair = random.Random(seed), echoes.start("good"), (certificate("good.com"),)
    rules = [each for rule in full_rules(good) * 12 for each in with_each_text(rule, lambda: hostile(rng))]
    assert 0.2 < sum(not rule_problem(rule) for rule in rules) / len(rules) < 0.8
    listeners = [listener(rule, host=f"h{number}.com") for number, rule in enumerate(rules)]
    for _ in range(30):
        clients = m.ClientCertificates(authorities=hostile(rng))
        secure = {"port": HTTPS, "protocol": rng.choice(["HTTPS", "TLS"]), "certificates": pair}
        listeners.append(listener(rng.choice(rules), host=hostile(rng), client_certificates=clients, **secure))
    listeners.append(listener(to(good), host="good.com"))
    listeners.append(listener(to(good), host="good.com", port=HTTPS, protocol="HTTPS", certificates=pair))
    challenges = tuple((hostile(rng), hostile(rng)) for _ in range(50))
    proxy.serve(m.Routes(listeners=tuple(listeners), challenges=challenges))
    assert proxy.ask(HTTP, "good.com").backend == proxy.ask(HTTPS, "good.com", trust=TRUST).backend == "good"


@pytest.mark.parametrize("seed", seeds(2))
def test_accepted_text_is_matched_and_forwarded_literally(proxy, echoes, seed):
    rng, echo = random.Random(seed), echoes.start("echo")
    rules = {}
    for text in (*WHOLE, *PIECES, *(hostile(rng) for _ in range(200))):
        text = text.strip(" ")  # as HTTP does
        name = text if text.isascii() and not rule_problem(to(echo, session=m.SessionCookie(cookie=text))) else "x-name"
        value = (m.ValueMatch(name=name, value=text),)
        path = "/p" + quote(text.replace("/", ""), errors="replace")
        rule = to(
            echo,
            matches=(m.Match(path=path, path_type="Exact", headers=value, query=(replace(value[0], name="q"),)),),
            request_headers=m.HeaderChanges(set=(("x-text", text),)),
            response_headers=m.HeaderChanges(add=((name, text),)),
            rewrite_path=m.PathChange(kind="Full", value="/" + text.replace("%", "%25")),
        )
        if not rule_problem(rule):
            rules[f"h{len(rules)}.com"] = (rule, name, text, path)
    assert len(rules) > 120
    proxy.serve(m.Routes(listeners=tuple(listener(rule, host=host) for host, (rule, *_) in rules.items())))
    for host, (_, name, text, path) in rules.items():
        answer = proxy.ask(HTTP, host, f"{path}?q={quote(text, safe='')}", headers={name: text})
        assert answer.status == 200, text
        new_path = unquote(answer.seen["path"].partition("?")[0])[1:]
        arrived = (answer.seen["headers"]["x-text"], answer.headers[name.lower()], new_path)
        assert arrived == (text, text, text)
        assert proxy.ask(HTTP, host, f"{path}?q={quote(text, safe='')}", headers={name: f"{text}x"}).status == 404


@pytest.mark.parametrize("seed", seeds(2))
def test_haproxy_accepts_every_regex_that_passes_validation(proxy, seed):
    rng = random.Random(seed)
    texts = {"".join(rng.choices(EXPRESSION_PIECES, k=rng.randint(1, 6))) for _ in range(12_000)}
    rules = [m.Rule(matches=(m.Match(path=text, path_type="Regex"),)) for text in sorted(texts)]
    taken = [rule for rule in rules if not rule_problem(rule)]
    assert len(taken) > 500
    proxy.serve(m.Routes(listeners=(listener(*taken),)))


def test_catastrophic_backtracking_results_in_no_match(proxy, echoes):
    endless = to(echoes.start("never"), matches=(m.Match(path="/(a+)+(b|c)", path_type="Regex"),))
    proxy.serve(m.Routes(listeners=(listener(endless),)))
    assert [proxy.ask(HTTP, "h.com", path).status for path in ("/aab", "/" + "a" * 60 + "xb")] == [200, 404]
