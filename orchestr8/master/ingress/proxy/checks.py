"""Check whether a rule can be expressed in the proxy configuration, to report errors to the route's owner. Pure."""

from __future__ import annotations

from functools import lru_cache

from orchestr8.master.ingress.proxy import backends, matches
from orchestr8.master.ingress.proxy.files import CACHED, Files
from orchestr8.master.ingress.proxy.quoting import InvalidProxyValue
from orchestr8.master.ingress.routes.model import Listener, Rule

_ANY_LISTENER = Listener(port=80)


@lru_cache(maxsize=CACHED)
def rule_problem(rule: Rule) -> str:
    """Return why a match of ``rule`` would be omitted or respond with 500, or "" if the rule is valid."""
    try:
        for match in rule.matches:
            matches.conditions(match)
            if rule.canary is not None:
                matches.canary_choices(rule, rule.canary, Files())
            backends.http_lines(rule, match, _ANY_LISTENER, Files())
    except InvalidProxyValue as error:
        return str(error)
    return ""
