"""Count the matches that a Gateway's routes give the proxy, and refuse the route that would make them too many.

A match counts for each listener and host. One for a wildcard, or for any host, counts again for each narrower host
whose own rules leave requests over: so a few small routes can ask for very many.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from orchestr8 import limits
from orchestr8.master.controllers.gateway.conditions import Fault
from orchestr8.master.controllers.gateway.listeners import CheckedListener, covering
from orchestr8.master.controllers.routes.model import Match, Rule

_Site = tuple[CheckedListener, str]
_EVERYTHING = Match()


class MatchBudget:
    """Takes the routes of one Gateway, the oldest first."""

    def __init__(self) -> None:
        self._total = 0
        self._matches: Counter[_Site] = Counter()
        self._open: set[_Site] = set()  # hosts that leave requests over
        self._open_below: Counter[_Site] = Counter()

    def take(self, rules: Sequence[Rule], hosts: Mapping[CheckedListener, Sequence[str]]) -> Fault | None:
        """Count a route in, or return why there is no room for it."""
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
                f"it needs {cost} matches, counted for each listener and host, and older routes have {self._total} of"
                f" the {limits.GATEWAY_MATCHES} of a Gateway: name its hostnames and a sectionName",
            )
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
