"""Parse text as a Traefik rule and as constraints. Parentheses and negation must follow the laws of logic."""

from __future__ import annotations

from contextlib import suppress

from orchestr8 import limits
from orchestr8.api.validation import syntax
from orchestr8.compose.from_docker.traefik_rules import meets_constraints, parse_rule
from tests.fuzz.target import Target

_LABELS = {"a": "1"}
_SEEDS = (
    b'Host(`a.test`, `B.test.`) && (PathPrefix(`/a`) || Path("/b/"))',
    b"HostRegexp(`{any:.+}`) && !(Method(`GET`) ||\n Host(`a`))",
    b'Label(`a`, `1`) && !(Label("b", "\\"") || Label(`c`, ``))',
    b"(a(``)||a(``))&&" * 8 + b"abc(``)&&ab(``)&&ab(``)&&ab(``)",
)


def run(data: bytes) -> None:
    text = data.decode(errors="replace").strip()
    with suppress(ValueError):
        requests = parse_rule(text, allows_lists=True)
        assert requests and not any(each.host and syntax.subdomain(each.host) for each in requests)
        assert parse_rule(f"!(!({text}))", allows_lists=True) == requests
    with suppress(ValueError):
        assert meets_constraints(text, _LABELS) != meets_constraints(f"!({text})", _LABELS)


TARGET = Target(
    run,
    seeds=lambda: _SEEDS,
    max_bytes=64 * limits.KIB,
    budget_seconds=1.0,
    words=(b"&&", b"||", b"!(", b"Host(`a`)", b"Path(`/`)", b"Label(`a`,`1`)", b'\\"'),
)
