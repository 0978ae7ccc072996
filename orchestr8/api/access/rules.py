"""Evaluate RBAC rules: whether they allow a request, and whether they grant more than another set of rules. Pure.

Rules are additive and never deny access. ``*`` is a wildcard. Source: Kubernetes, "Using RBAC Authorization".
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import product
from math import prod

import msgspec

from orchestr8 import limits
from orchestr8.api.access.rbac import PolicyRule
from orchestr8.errors import Forbidden

ALL = "*"
_RULES_PER_CASE = 512  # matching this many held rules costs about as much as one case


class Attributes(msgspec.Struct, frozen=True):
    """A request to authorize: a verb on a resource or, if ``resource`` is empty, on ``path``.

    ``node_selected`` is the node that a list of pods is restricted to.
    """

    verb: str
    group: str = ""
    resource: str = ""
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    path: str = ""
    node_selected: str = ""

    @property
    def full_resource(self) -> str:
        """Return the resource as rules name it: ``pods`` or ``pods/log``."""
        return f"{self.resource}/{self.subresource}" if self.subresource else self.resource


def allows(rule: PolicyRule, request: Attributes) -> bool:
    """Return whether this rule allows the request, regardless of the namespace that the rule is bound in."""
    if not request.resource:
        return _has_verb(rule, request.verb) and _has_path(rule, request.path)
    return (
        _has_verb(rule, request.verb)
        and _has_group(rule, request.group)
        and _has_resource(rule, request.full_resource)
        and _has_name(rule, request.name)
    )


def find_uncovered(rules: Iterable[PolicyRule], held: Sequence[PolicyRule]) -> str:
    """Return a permission that ``rules`` grant and ``held`` does not, such as ``delete secrets``, or "".

    Values that match the same held rules count as one case, so long rules cost no more than short ones. Raises
    Forbidden if there are too many cases to check within one request.
    """
    index, budget = RuleIndex(held), limits.ROLE_CASES
    for rule in rules:
        if rule.non_resource_urls:
            parts: tuple[_Part, ...] = ((index.with_verb, rule.verbs), (index.with_path, rule.non_resource_urls))
        else:
            parts = (
                (index.with_verb, rule.verbs),
                (index.with_resource, rule.resources),
                (index.with_group, rule.api_groups),
                (index.with_name, rule.resource_names or ("",)),
            )
        budget = _spend(budget, sum(len(values) for _, values in parts) * (1 + len(held) // _RULES_PER_CASE))
        cases = [_distinguished_values(rules_with, values) for rules_with, values in parts]
        budget = _spend(budget, prod(map(len, cases)))
        for case in product(*(each.items() for each in cases)):
            common = -1
            for bits, _ in case:
                common &= bits
            if not common:
                return _describe([value for _, value in case])
    return ""


_Part = tuple[Callable[[str], int], tuple[str, ...]]


def _distinguished_values(rules_with: Callable[[str], int], values: tuple[str, ...]) -> dict[int, str]:
    """Group the values by the bitmask of held rules that match them, and return the first value of each group."""
    groups: dict[int, str] = {}
    for value in values:
        groups.setdefault(rules_with(value), value)
    return groups


def _spend(budget: int, cases: int) -> int:
    if cases > budget:
        raise Forbidden(
            "there are too many rules to compare with your own permissions: split them into several smaller roles"
        )
    return budget - cases


def _describe(values: list[str]) -> str:
    verb, target, *rest = values
    group, name = rest or ("", "")
    return f"{verb} {target}{f'.{group}' if group else ''}{f' {name!r}' if name else ''}"


def _has_verb(rule: PolicyRule, verb: str) -> bool:
    return verb in rule.verbs or ALL in rule.verbs


def _has_group(rule: PolicyRule, group: str) -> bool:
    return group in rule.api_groups or ALL in rule.api_groups


def _has_resource(rule: PolicyRule, resource: str) -> bool:
    """Return whether the rule covers the resource.

    ``*/scale`` matches the scale subresource of every resource, and ``*`` matches all resources and subresources.
    """
    if resource in rule.resources or ALL in rule.resources:
        return True
    _, slash, subresource = resource.partition("/")
    return bool(slash) and f"{ALL}/{subresource}" in rule.resources


def _has_name(rule: PolicyRule, name: str) -> bool:
    """Return whether the rule covers the name.

    An empty name means a request for all objects, or for an object that does not exist yet.
    """
    return not rule.resource_names or (bool(name) and name in rule.resource_names)


def _has_path(rule: PolicyRule, path: str) -> bool:
    return any(
        path.startswith(pattern[:-1]) if pattern.endswith(ALL) else path == pattern
        for pattern in rule.non_resource_urls
    )


_ANY_NAME = None  # "*" in resourceNames is a literal name, not a wildcard
_MAX_UNCACHED_POSITIONS = 16


class RuleIndex:
    """An index of a user's rules by verb, group, resource, name and path.

    Each ``with_`` method returns the rules that match one value, as a bitmask with one bit per rule.
    """

    def __init__(self, rules: Sequence[PolicyRule]) -> None:
        self._verbs = _Positions(rule.verbs for rule in rules)
        self._groups = _Positions(rule.api_groups for rule in rules)
        self._resources = _Positions(rule.resources for rule in rules)
        self._names = _Positions(rule.resource_names or (_ANY_NAME,) for rule in rules)
        self._paths = _Positions(rule.non_resource_urls for rule in rules)
        patterns = {len(path) for rule in rules for path in rule.non_resource_urls if path.endswith(ALL)}
        self._prefix_lengths = sorted(length - len(ALL) for length in patterns)

    def allow(self, request: Attributes) -> bool:
        """Return whether one of the rules allows the request."""
        if not request.resource:
            return bool(self.with_verb(request.verb) & self.with_path(request.path))
        return bool(
            self.with_name(request.name)
            & self.with_resource(request.full_resource)
            & self.with_group(request.group)
            & self.with_verb(request.verb)
        )

    def with_verb(self, verb: str) -> int:
        return self._verbs.bitmask(verb) | self._verbs.bitmask(ALL)

    def with_group(self, group: str) -> int:
        return self._groups.bitmask(group) | self._groups.bitmask(ALL)

    def with_resource(self, resource: str) -> int:
        _, slash, subresource = resource.partition("/")
        under_any = self._resources.bitmask(f"{ALL}/{subresource}") if slash else 0
        return self._resources.bitmask(resource) | self._resources.bitmask(ALL) | under_any

    def with_name(self, name: str) -> int:
        """Return the rules that cover this name. An empty name matches only rules without resourceNames."""
        return self._names.bitmask(_ANY_NAME) | (self._names.bitmask(name) if name else 0)

    def with_path(self, path: str) -> int:
        matching = self._paths.bitmask(path)
        for end in self._prefix_lengths:
            if end <= len(path):
                matching |= self._paths.bitmask(path[:end] + ALL)
        return matching


class _Positions:
    """Maps each value to the positions of the rules that contain it. Bitmasks are computed lazily."""

    def __init__(self, values_of: Iterable[tuple[str | None, ...]]) -> None:
        self._positions: dict[str | None, list[int]] = {}
        self._bits: dict[str | None, int] = {}
        for position, values in enumerate(values_of):
            for value in values:
                self._positions.setdefault(value, []).append(position)

    def bitmask(self, value: str | None) -> int:
        positions = self._positions.get(value)
        if positions is None:
            return 0
        if len(positions) <= _MAX_UNCACHED_POSITIONS:
            return sum(1 << position for position in set(positions))
        if value not in self._bits:
            row = bytearray(positions[-1] // 8 + 1)
            for position in positions:
                row[position // 8] |= 1 << position % 8
            self._bits[value] = int.from_bytes(row, "little")
        return self._bits[value]
