"""The table of CEL operators and functions, including those that Kubernetes adds.

Each module has a ``FUNCTIONS`` table that maps signatures to implementations. Signatures are written as in Kubernetes'
reference: ``<string>.split(string, int) list`` for a method and ``size(list) int`` for a function. ``int|uint`` means
either type and ``dyn`` means any type. An implementation raises ValueError on failure. The caller charges for one pass
over the string and list arguments, and the implementation charges for any further work. Sources: the CEL language
definition; Kubernetes, "Common Expression Language in Kubernetes".
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Any, NamedTuple

from orchestr8.api.cel.library import (
    authorizer,
    conversions,
    formats,
    formatting,
    lists,
    network,
    numbers,
    operators,
    patterns,
    quantities,
    strings,
    times,
    versions,
)
from orchestr8.api.cel.values import DYN, Duration, Optional, Timestamp

_MODULES = (
    *(operators, numbers, conversions, times, strings, formatting, patterns, lists),
    *(quantities, versions, network, formats, authorizer),
)
_SIGNATURE = re.compile(r"(?:<(?P<receiver>[^>]+)>\.)?(?P<name>[^(]+)\((?P<parameters>.*)\) (?P<result>\S+)")
_SHORT_NAMES = {"timestamp": Timestamp.TYPE, "duration": Duration.TYPE, "optional": Optional.TYPE}
# These functions do not traverse their arguments, or charge for it themselves.
CONSTANT_COST = frozenset(
    {"size", "_[_]", "_[?_]", "_==_", "_!=_", "@in", "dyn", "type", "first", "last", "optional.of"}
)


class Overload(NamedTuple):
    """One overload of a function, with the accepted types of each parameter."""

    parameters: tuple[frozenset[str], ...]
    result: str
    function: Callable[..., Any]


def _overloads() -> dict[tuple[str, bool], list[Overload]]:
    overloads: dict[tuple[str, bool], list[Overload]] = {}
    for module in _MODULES:
        for signature, function in module.FUNCTIONS.items():
            match = _SIGNATURE.fullmatch(signature)
            assert match is not None, signature
            written = filter(None, (match["receiver"], *match["parameters"].split(", ")))
            parameters = tuple(frozenset(_SHORT_NAMES.get(name, name) for name in each.split("|")) for each in written)
            overload = Overload(parameters, _SHORT_NAMES.get(match["result"], match["result"]), function)
            overloads.setdefault((match["name"], bool(match["receiver"])), []).append(overload)
    return overloads


OVERLOADS = _overloads()  # keyed by name and whether it is a method


def is_nullable(type_name: str) -> bool:
    """Return whether null is accepted for this type, which is the case for non-primitive types."""
    return "." in type_name or type_name == Optional.TYPE


def declared(name: str, is_method: bool, types: tuple[str, ...]) -> tuple[Overload, ...]:
    """Return the overloads that a call type-checks against. A null object passes here and fails on evaluation."""
    others = tuple(DYN if each == "null_type" else each for each in types)
    return tuple(
        overload
        for overload in matching_overloads(name, is_method, others)
        if all(
            one != "null_type" or accepted & {one, DYN} or any(map(is_nullable, accepted))
            for one, accepted in zip(types, overload.parameters, strict=True)
        )
    )


@lru_cache(4_096)
def matching_overloads(name: str, is_method: bool, types: tuple[str, ...]) -> tuple[Overload, ...]:
    """Return the overloads that match arguments of these types."""
    return tuple(
        overload
        for overload in OVERLOADS[name, is_method]
        if len(overload.parameters) == len(types)
        and all(
            one == DYN or one in accepted or DYN in accepted
            for one, accepted in zip(types, overload.parameters, strict=True)
        )
    )
