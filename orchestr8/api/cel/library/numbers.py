"""Arithmetic. Integers have 64 bits and overflow is an error. ``math.*`` is not in Kubernetes."""

from __future__ import annotations

import math
import operator
from collections.abc import Callable
from functools import cmp_to_key
from typing import Any

from orchestr8.api.cel.library.table import Functions
from orchestr8.api.cel.values import INT_MAX, UINT_MAX, Uint, checked_int, checked_uint, compare


def quotient(one: int, other: int) -> int:
    """Divide and round towards zero."""
    if not other:
        raise ValueError("division by zero")
    return abs(one) // abs(other) * (1 if (one < 0) == (other < 0) else -1)


def _remainder(one: int, other: int) -> int:
    if not other:
        raise ValueError("modulus by zero")
    return one - other * quotient(one, other)


def _divided(one: float, other: float) -> float:
    return one / other if other else one * math.copysign(math.inf, other)


def _shift(bits: int) -> int:
    if bits < 0:
        raise ValueError(f"negative offset: {bits}")
    return min(bits, 64)


def _integer_functions(name: str, checked: Callable[[int], int], wrapped: Callable[[int], int]) -> Functions:
    def checked_binary(compute: Callable[[int, int], int]) -> Callable[[int, int], int]:
        return lambda one, other: checked(compute(one, other))

    binary = {"_+_": operator.add, "_-_": operator.sub, "_*_": operator.mul, "_/_": quotient, "_%_": _remainder}
    binary |= {"math.bitAnd": operator.and_, "math.bitOr": operator.or_, "math.bitXor": operator.xor}
    return {
        **{f"{function}({name}, {name}) {name}": checked_binary(compute) for function, compute in binary.items()},
        f"math.abs({name}) {name}": lambda number: checked(abs(number)),
        f"math.sign({name}) {name}": lambda number: checked(compare(number, 0)),
        f"math.bitNot({name}) {name}": lambda number: wrapped(~number),
        f"math.bitShiftLeft({name}, int) {name}": lambda number, bits: wrapped(number << _shift(bits)),
        f"math.bitShiftRight({name}, int) {name}": lambda number, bits: wrapped((number & UINT_MAX) >> _shift(bits)),
    }


def _rounding(round_to_int: Callable[[float], float]) -> Callable[[float], float]:
    return lambda number: float(round_to_int(number)) if math.isfinite(number) else number


def extreme(name: str, choose: Callable[..., Any]) -> Callable[[Any], Any]:
    """Build the function ``name``, which returns the ``min`` or ``max`` of a list."""

    def select(items: Any) -> Any:
        if not items:
            raise ValueError(f"{name} called on empty list")
        return choose(items, key=cmp_to_key(compare))

    return select


FUNCTIONS: Functions = {
    **_integer_functions("int", checked_int, lambda bits: ((bits + INT_MAX + 1) & UINT_MAX) - INT_MAX - 1),
    **_integer_functions("uint", checked_uint, lambda bits: Uint(bits & UINT_MAX)),
    "_+_(double, double) double": operator.add,
    "_-_(double, double) double": operator.sub,
    "_*_(double, double) double": operator.mul,
    "_/_(double, double) double": _divided,
    "-_(int) int": lambda number: checked_int(-number),
    "-_(double) double": operator.neg,
    "math.greatest(list) dyn": extreme("math.greatest", max),
    "math.least(list) dyn": extreme("math.least", min),
    "math.greatest(int|uint|double) dyn": lambda number: number,
    "math.least(int|uint|double) dyn": lambda number: number,
    "math.abs(double) double": abs,
    "math.sign(double) double": lambda number: number if math.isnan(number) else float(compare(number, 0)),
    "math.ceil(double) double": _rounding(math.ceil),
    "math.floor(double) double": _rounding(math.floor),
    "math.trunc(double) double": _rounding(math.trunc),
    "math.round(double) double": _rounding(lambda number: math.trunc(number + math.copysign(0.5, number))),
    "math.sqrt(int|uint|double) double": lambda number: math.sqrt(number) if number >= 0 else math.nan,
    "math.isNaN(double) bool": math.isnan,
    "math.isInf(double) bool": math.isinf,
    "math.isFinite(double) bool": math.isfinite,
}
