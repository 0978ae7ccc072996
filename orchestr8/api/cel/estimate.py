"""Estimate the worst-case cost of an expression from the sizes that the schema allows for its variables.

The estimate must never exceed Kubernetes', so that every definition that Kubernetes accepts is accepted here. The two
are equal for values that are read straight from a variable. Kubernetes loses track of the size of most computed values,
and then assumes either infinity or the size of ``self``. We assume zero, and rely on the limits of the evaluation.

Sources: cel-go's cost checker; Kubernetes, "Resource use by validation functions".
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from orchestr8.api.cel import library
from orchestr8.api.cel.call_costs import call_cost, result_size
from orchestr8.api.cel.macros import MACROS
from orchestr8.api.cel.parser import SyntaxNode, dotted_name
from orchestr8.api.cel.static_types import ANYTHING, Declared
from orchestr8.api.cel.values import DYN, Optional, type_of

Scope = Mapping[str, Declared]
_NEW_LIST, _NEW_MAP = 10, 30
_BOOL = Declared("bool", max_size=1)
# Kubernetes expands each macro to a loop with an accumulator. These are the costs of the loop itself and of each
# iteration, without the macro's arguments.
_LOOP_COSTS = {
    "all": (1, 3),
    "exists": (1, 4),
    **dict.fromkeys(("exists_one", "existsOne"), (2, 2)),
    "filter": (_NEW_LIST + 1, _NEW_LIST + 3),
    **dict.fromkeys(("map", "transformList", "sortBy"), (_NEW_LIST + 1, _NEW_LIST + 2)),
    "transformMap": (_NEW_MAP + 1, 3),
    "transformMapEntry": (_NEW_MAP + 1, 2),
}


class Estimate(NamedTuple):
    """The highest cost of a subexpression, and the type and size of its value."""

    cost: int
    value: Declared = ANYTHING


def estimate(node: SyntaxNode, scope: Scope) -> Estimate:
    """Estimate the cost of an expression that compiles. Raises RecursionError if it is nested too deeply."""
    match node.kind:
        case "literal":
            size = len(node.value) if isinstance(node.value, str | bytes) else 1
            return Estimate(0, Declared(type_of(node.value), max_size=size))
        case "name":
            return Estimate(1, scope.get(node.value, ANYTHING))
        case "field" | "optional_field":
            return _field(node, scope)
        case "call" if node.value == "has":
            return Estimate(estimate(node.children[0].children[0], scope).cost, _BOOL)
        case "call":
            return _call(node.value, node.children, scope, is_method=False)
        case "method":
            return _method(node, scope)
        case "logic":
            return Estimate(_total(node.children, scope), _BOOL)
        case "choice":
            test, then, otherwise = (estimate(each, scope) for each in node.children)
            size = max(then.value.max_size, otherwise.value.max_size)
            return Estimate(test.cost + max(then.cost, otherwise.cost), Declared(then.value.type, max_size=size))
        case "entry":
            return Estimate(_total(node.children, scope))
        case _:
            base, type_name = (_NEW_LIST, "list") if node.kind == "list" else (_NEW_MAP, "map")
            return Estimate(base + _total(node.children, scope), Declared(type_name, max_size=len(node.children)))


def _total(nodes: Sequence[SyntaxNode], scope: Scope) -> int:
    return sum(estimate(each, scope).cost for each in nodes)


def _field(node: SyntaxNode, scope: Scope) -> Estimate:
    cost, container = estimate(node.children[0], scope)
    value = container.items or (container.fields or {}).get(node.value, ANYTHING)
    if node.kind == "optional_field":
        return Estimate(cost + 1, Declared(Optional.TYPE, max_size=value.max_size))
    return Estimate(cost + (container.type == "map"), value)


def _method(node: SyntaxNode, scope: Scope) -> Estimate:
    receiver, *arguments = node.children
    qualified = f"{dotted_name(receiver)}.{node.value}"
    if qualified == "cel.bind" and len(arguments) == 3:
        bound = estimate(arguments[1], scope)
        return Estimate(bound.cost + estimate(arguments[2], {**scope, arguments[0].value: bound.value}).cost)
    if (qualified, False) in library.OVERLOADS:
        return _call(qualified, arguments, scope, is_method=False)
    if node.value in ("optMap", "optFlatMap") and len(arguments) == 2:
        transform = estimate(arguments[1], {**scope, arguments[0].value: ANYTHING})
        return Estimate(estimate(receiver, scope).cost + transform.cost)
    if (node.value, len(arguments)) in MACROS:
        return _loop(node, scope)
    return _call(node.value, node.children, scope, is_method=True)


def _loop(node: SyntaxNode, scope: Scope) -> Estimate:
    receiver, *arguments = node.children
    macro = MACROS[node.value, len(arguments)]
    names = [each.value for each in arguments[: macro.variable_count]]
    cost, container = estimate(receiver, scope)
    inner = {**scope, **dict.fromkeys(names, ANYTHING)}  # Kubernetes counts the keys of a map as empty
    if container.items is not None and (container.type == "list" or len(names) == 2):
        inner[names[-1]] = container.items
    once, per_item = _LOOP_COSTS[node.value]
    cost += once + container.max_size * (per_item + _total(arguments[macro.variable_count :], inner))
    if macro.result_type == "bool":
        return Estimate(cost, _BOOL)
    return Estimate(cost, Declared(macro.result_type, max_size=container.max_size))


def _call(name: str, nodes: Sequence[SyntaxNode], scope: Scope, *, is_method: bool) -> Estimate:
    estimates = [estimate(each, scope) for each in nodes]
    arguments = [each.value for each in estimates]
    cost = sum(each.cost for each in estimates) + call_cost(name, arguments, is_method=is_method)
    if name == "_[_]":
        return Estimate(cost, arguments[0].items or ANYTHING)
    types = tuple(each.type for each in arguments)
    overloads = library.declared(name, is_method, types) if (name, is_method) in library.OVERLOADS else ()
    results = {each.result for each in overloads}
    result = results.pop() if len(results) == 1 else DYN
    return Estimate(cost, Declared(result, max_size=result_size(name, arguments, result)))
