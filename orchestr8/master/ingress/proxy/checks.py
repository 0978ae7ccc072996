"""Check whether a rule can be expressed in the proxy configuration, to report errors to the route's owner. Pure."""

from __future__ import annotations

from functools import lru_cache

from orchestr8.api.network.ingress import REGEX_CHARS_MAX
from orchestr8.master.ingress.proxy import backends, matches
from orchestr8.master.ingress.proxy.files import Files
from orchestr8.master.ingress.proxy.quoting import InvalidProxyValue
from orchestr8.master.ingress.routes.model import CACHED, Listener, Rule

# Validating regular expressions is slow, and the proxy tries them one by one.
TOO_MANY_REGEXES = f"the regular expressions exceed the limit of {REGEX_CHARS_MAX} characters for one object"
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
