"""Count the proxy matches that a Gateway's routes generate, and reject a route that would exceed the limit.

A match counts once per listener and host. A match for a wildcard or for any host counts again for each narrower host
that has no catch-all rule, so a few small routes can generate very many matches.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence

from orchestr8 import limits
from orchestr8.master.ingress.gateway.conditions import Fault
from orchestr8.master.ingress.gateway.listeners import CheckedListener, covering
from orchestr8.master.ingress.proxy import regex_budget
from orchestr8.master.ingress.routes.model import Match, Rule

_ListenerHost = tuple[CheckedListener, str]
_EVERYTHING = Match()


class MatchBudget:
    """The match count of one Gateway. Routes must be added oldest first."""

    def __init__(self) -> None:
        self._total = 0
        self._matches: Counter[_ListenerHost] = Counter()
        self._open: set[_ListenerHost] = set()  # hosts without a catch-all rule
        self._open_below: Counter[_ListenerHost] = Counter()
        self._regex_weights: dict[tuple[_ListenerHost, str], Counter[str]] = defaultdict(Counter)  # by namespace

    def take(self, rules: Sequence[Rule], hosts: Mapping[CheckedListener, Sequence[str]]) -> Fault | None:
        """Add a route to the count, or return a fault if it would exceed the limit."""
        count = sum(len(rule.matches) for rule in rules)
        is_open = not any(_EVERYTHING in rule.matches for rule in rules)
        sites = {(listener, host): covering(host)[1:] for listener, names in hosts.items() for host in names}
        cost = 0
        for site, wider in sites.items():
            cost += count * (1 + self._open_below[site])
            if is_open and site not in self._matches:
                cost += sum(self._matches[site[0], each] + count * ((site[0], each) in sites) for each in wider)
        if self._total + cost > limits.GATEWAY_MATCHES:
            return Fault(
                "UnsupportedValue",
                f"the route needs {cost} matches, counted per listener and host, and older routes already use "
                f"{self._total} of the Gateway's limit of {limits.GATEWAY_MATCHES}: set its hostnames and a "
                "sectionName",
            )
        steps = [(match, rule) for rule in rules for match in rule.matches]
        weights = {(site, rule.namespace): Counter[str]() for site in sites for rule in rules[:1]}
        for key, own in weights.items():
            own.update(self._regex_weights[key])
            if regex_budget.add_load(own, steps) > regex_budget.LOAD_MAX:
                return Fault("UnsupportedValue", f"on {key[0][1] or 'any host'}, {regex_budget.TOO_COMPLEX}")
        self._regex_weights.update(weights)
        self._total += cost
        for site, wider in sites.items():
            if is_open and site not in self._matches:
                self._open.add(site)
                self._open_below.update((site[0], each) for each in wider)
            elif not is_open and site in self._open:
                self._open.remove(site)
                self._open_below.subtract((site[0], each) for each in wider)
            self._matches[site] += count
        return None
