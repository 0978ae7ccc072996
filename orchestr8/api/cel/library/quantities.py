"""Kubernetes' quantity library: ``quantity('1Gi').isGreaterThan(quantity('500Mi'))``."""

from __future__ import annotations

from dataclasses import dataclass
from fractions import Fraction

from orchestr8.api.cel.library.table import Functions, comparisons
from orchestr8.api.cel.values import INT_MAX, INT_MIN, Opaque, compare
from orchestr8.api.machinery import quantity


@dataclass(frozen=True, slots=True, order=True)
class Quantity(Opaque):
    """The exact value of a quantity."""

    TYPE = "kubernetes.Quantity"
    amount: Fraction


def _is_integer(value: Quantity) -> bool:
    return value.amount.denominator == 1 and INT_MIN <= value.amount <= INT_MAX


def _as_integer(value: Quantity) -> int:
    if not _is_integer(value):
        raise ValueError("cannot convert value to integer")
    return int(value.amount)


def _amount(value: Quantity | int) -> Fraction | int:
    return value.amount if isinstance(value, Quantity) else value


_Q = Quantity.TYPE
FUNCTIONS: Functions = {
    f"quantity(string) {_Q}": lambda text: Quantity(quantity.parse(text)),
    "isQuantity(string) bool": quantity.is_valid,
    f"<{_Q}>.isInteger() bool": _is_integer,
    f"<{_Q}>.asInteger() int": _as_integer,
    f"<{_Q}>.asApproximateFloat() double": lambda value: float(value.amount),
    # Kubernetes documents sign as a method but implements it as a function, so support both.
    f"<{_Q}>.sign() int": lambda value: compare(value.amount.numerator, 0),
    f"sign({_Q}) int": lambda value: compare(value.amount.numerator, 0),
    f"<{_Q}>.add({_Q}|int) {_Q}": lambda one, other: Quantity(one.amount + _amount(other)),
    f"<{_Q}>.sub({_Q}|int) {_Q}": lambda one, other: Quantity(one.amount - _amount(other)),
    **comparisons(_Q),
}
