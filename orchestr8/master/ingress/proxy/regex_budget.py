"""Bound the work that users' regular expressions cause for one request. Pure.

PCRE2 limits only the steps of one expression, and a single step can scan the whole text. The step limit therefore
shrinks with the length of the text, and with the ``load``: the total weight of the expressions that a request can meet.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator

from orchestr8.master.ingress.proxy import quoting
from orchestr8.master.ingress.routes.model import Match, Rule

BUDGET_BYTES = 32_000_000  # about 15 ms each for the matches, the canary, the CORS origins and the rewrite
LOAD_MAX = 500  # with more, ordinary expressions run out of steps on ordinary paths
TOO_COMPLEX = (
    f"the regular expressions that one request can meet weigh more than {LOAD_MAX}: use fewer wildcards, or begin "
    "each expression with a different literal path"
)
_LENGTHS = (256, 1024, 4096, 48 * 1024)  # the last is the proxy's largest buffer
_STEPS_MIN = 8
_CHARS_PER_SCAN = 64  # a step through this much of an expression can cost as much as a scan of a short text
# Literal text, optionally followed by any rest, never backtracks. The paths of a guest always have this form.
_LITERAL = re.compile(r"(?:\(\?i\))?(?:\(\?:)?(?:\\.|\.(?!\*)|[^\\.*+?{(|)])*\)?(?:\.\*|\(\?:/\.\*\)\?)?")


def weight(text: str) -> int:
    """Return how many times one step of the expression can scan the text. Only a branch makes it scan again."""
    if _LITERAL.fullmatch(text):
        return 0
    branches = 1 + sum(map(text.count, ("|", "(?=", "(?!")))
    return max(min(branches, sum(map(text.count, "*+{"))), 1) + len(text) // _CHARS_PER_SCAN


def step_limits(load: int) -> tuple[tuple[int, int], ...]:
    """Return pairs of a text's maximum length and its step limit. Longer texts are not compared at all."""
    limits = ((length, BUDGET_BYTES // (load * length)) for length in _LENGTHS)
    return tuple((length, steps) for length, steps in limits if steps >= _STEPS_MIN)


def patterns(text: str, load: int = 0, *, or_anything: bool = False) -> str:
    """Return the ACL patterns of an expression, which is alone unless ``load`` is set. Raises InvalidProxyValue.

    With ``or_anything``, they fail to match only if the expression exceeds its limits.
    """
    if not (own := weight(text)):
        return quoting.regex(text, or_anything=or_anything)
    prefix = quoting.regex_prefix(text)
    found = [quoting.regex(text, limit, or_anything=or_anything) for limit in step_limits(load or own)]
    if or_anything and prefix:
        found.append(quoting.word(f"(?i)^(?!{re.escape(prefix)})"))
    return " ".join(found) or "^(?!)"


def rejects_undecided(match: Match, rule: Rule) -> bool:
    """Return whether a path that exceeds the limits of the match gets 404 instead of trying other matches."""
    is_closed = bool(rule.backends) and not any(each.addresses or each.external for each in rule.backends)
    return match.path_type == "Regex" and (rule.access.is_restricted or is_closed)


def add_load(weights: Counter[str], steps: Iterable[tuple[Match, Rule]]) -> int:
    """Add matches to ``weights``, by literal path prefix. Return the highest load of a path with one of their prefixes.

    An expression fails at once for a path with another prefix, so it does not count there.
    """
    added = set()
    for prefix, each in _weights(steps):
        if each:
            weights[prefix] += each
            added.add(prefix)
    return max((sum(weights[each[:end]] for end in range(len(each) + 1)) for each in added), default=0)


def namespace_loads(steps: Iterable[tuple[Match, Rule]]) -> dict[str, int]:
    """Return each namespace's load on a site, scaled so that all that have a load get equal shares of the budget."""
    own: dict[str, list[tuple[Match, Rule]]] = {}
    for match, rule in steps:
        own.setdefault(rule.namespace, []).append((match, rule))
    loads = {namespace: add_load(Counter(), each) for namespace, each in own.items()}
    shares = sum(map(bool, loads.values()))
    return {namespace: load * shares for namespace, load in loads.items()}


def _weights(steps: Iterable[tuple[Match, Rule]]) -> Iterator[tuple[str, int]]:
    for match, rule in steps:
        if match.path_type == "Regex" and (own := weight(match.path)):
            yield quoting.regex_prefix(match.path), own * (1 + rejects_undecided(match, rule))
        yield "", sum(weight(each.value) for each in (*match.headers, *match.query) if each.regex)
