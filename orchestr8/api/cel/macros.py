"""Macros that iterate over a list or map, with one or two variables.

Each macro receives an iterator from ``rounds``, which binds the variables to the next item and yields it. A single
variable is a list item or a map key. With two variables, the first is the index or key. Sources: the CEL language
definition, "Macros"; cel-go's "TwoVarComprehensions" and "Lists" extensions.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any, NamedTuple

from orchestr8.api.cel import cost
from orchestr8.api.cel.library.lists import sorted_by
from orchestr8.api.cel.values import NO_OVERLOAD, checked_bool

Variables = dict[Any, Any]  # the caller's variables by name, and macro variables by slot number
Run = Callable[[Variables], Any]
Fold = Callable[[Iterator[Any], Variables, Run], Any]


class Macro(NamedTuple):
    """One form of a macro. ``fold`` receives the iterator, the variables and the last argument.

    If ``filters`` is set, the second-to-last argument is a condition that selects the items.
    """

    variable_count: int
    result_type: str
    fold: Fold
    filters: bool = False
    tests: bool = False  # the last argument is a condition


def decide(decisive: bool, tests: Iterable[Run], variables: Variables) -> bool:
    """Evaluate ``||`` or ``&&``: return ``decisive`` if any test yields it, even if other tests fail."""
    failure: ValueError | None = None
    for test in tests:
        try:
            if checked_bool(test(variables)) is decisive:
                return decisive
        except ValueError as error:
            failure = failure or error
    if failure is not None:
        raise failure
    return not decisive


def rounds(container: Any, slots: tuple[int, ...], variables: Variables, units: int) -> Iterator[Any]:
    """Bind the variables in ``slots`` for each iteration and yield the first. Each iteration costs ``units``."""
    if not isinstance(container, dict | list | tuple):
        raise ValueError(NO_OVERLOAD)
    if len(slots) == 1:
        bindings: Iterable[tuple[Any, ...]] = zip(container, strict=True)
    else:
        bindings = container.items() if isinstance(container, dict) else enumerate(container)
    for values in bindings:
        cost.charge(units)
        variables.update(zip(slots, values, strict=True))
        yield values[0]


def _quantify(decisive: bool, each: Iterator[Any], variables: Variables, test: Run) -> bool:
    return decide(decisive, (test for _ in each), variables)


def _exists_one(each: Iterator[Any], variables: Variables, test: Run) -> bool:
    return sum(checked_bool(test(variables)) for _ in each) == 1


def _filter(each: Iterator[Any], variables: Variables, test: Run) -> list[Any]:
    return [item for item in each if checked_bool(test(variables))]


def _to_list(each: Iterator[Any], variables: Variables, transform: Run) -> list[Any]:
    return [transform(variables) for _ in each]


def _to_map(each: Iterator[Any], variables: Variables, transform: Run) -> dict[Any, Any]:
    return {key: transform(variables) for key in each}


def _to_entries(each: Iterator[Any], variables: Variables, transform: Run) -> dict[Any, Any]:
    result: dict[Any, Any] = {}
    for _ in each:
        entries = transform(variables)
        if not isinstance(entries, dict):
            raise ValueError(NO_OVERLOAD)
        cost.charge(len(entries))
        for key, value in entries.items():
            if key in result:
                raise ValueError(f"insert failed: key {key} already exists")
            result[key] = value
    return result


def _sort_by(each: Iterator[Any], variables: Variables, key: Run) -> list[Any]:
    return sorted_by([(key(variables), item) for item in each])


_TESTS: dict[str, Fold] = {
    "all": partial(_quantify, False),
    "exists": partial(_quantify, True),
    "exists_one": _exists_one,
    "existsOne": _exists_one,
}
_TRANSFORMS = (
    ("map", 1, "list", _to_list),
    ("transformList", 2, "list", _to_list),
    ("transformMap", 2, "map", _to_map),
    ("transformMapEntry", 2, "map", _to_entries),
)
# Keyed by name and number of arguments.
MACROS: dict[tuple[str, int], Macro] = {
    **{(name, count + 1): Macro(count, "bool", fold, tests=True) for name, fold in _TESTS.items() for count in (1, 2)},
    **{
        (name, count + 1 + filters): Macro(count, result_type, fold, filters)
        for name, count, result_type, fold in _TRANSFORMS
        for filters in (False, True)
    },
    ("filter", 2): Macro(1, "list", _filter, tests=True),
    ("sortBy", 2): Macro(1, "list", _sort_by),
}
