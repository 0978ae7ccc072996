"""Parse and format Kubernetes quantities: "100m", "1.5", "64Mi", "2e3", "1k".

Values are exact integers or fractions, never floats. As in Kubernetes, precision beyond 10^-9 is rounded up. Source:
the Kubernetes reference page "Quantity".
"""

from __future__ import annotations

import math
import re
from fractions import Fraction
from functools import lru_cache

_DECIMAL = {"n": -9, "u": -6, "m": -3, "": 0, "k": 3, "M": 6, "G": 9, "T": 12, "P": 15, "E": 18}
_BINARY = {"Ki": 1, "Mi": 2, "Gi": 3, "Ti": 4, "Pi": 5, "Ei": 6}
# The number of digits is limited because parsing a huge number takes quadratic time.
_SYNTAX = re.compile(
    r"(?P<sign>[+-]?)(?P<number>[0-9]{1,40}(?:\.[0-9]{0,40})?|\.[0-9]{1,40})"
    r"(?:(?P<suffix>[KMGTPE]i|[numkMGTPE])|[eE](?P<exponent>[+-]?[0-9]{1,2}))?",
)


@lru_cache(maxsize=4_096)
def parse(text: str) -> Fraction:
    """Return the exact value of ``text``. Raises ValueError with an example of the syntax."""
    match = _SYNTAX.fullmatch(text)
    if match is None:
        raise ValueError(
            f"{text[:64]!r} is not a quantity; write a number with an optional unit, such as 500m, 2 or 128Mi"
        )
    value = Fraction(match["number"] if not match["number"].endswith(".") else match["number"] + "0")
    suffix, exponent = match["suffix"], match["exponent"]
    if suffix in _BINARY:
        value *= 1024 ** _BINARY[suffix]
    else:
        value *= Fraction(10) ** (int(exponent) if exponent else _DECIMAL[suffix or ""])
    nanos = math.ceil(value * 10**9)
    return Fraction(nanos, 10**9) * (-1 if match["sign"] == "-" else 1)


def is_valid(text: str) -> bool:
    try:
        parse(text)
    except ValueError:
        return False
    return True


def cpu_millis(text: str) -> int:
    """Return an amount of CPU in thousandths of a core, rounded up."""
    return math.ceil(parse(text) * 1_000)


def memory_bytes(text: str) -> int:
    """Return bytes of memory or storage, or a plain count, rounded up."""
    return math.ceil(parse(text))


def format_cpu(millis: int) -> str:
    """Format thousandths of a core: 1500 becomes "1500m", 2000 becomes "2"."""
    return f"{millis}m" if millis % 1_000 else str(millis // 1_000)


def format_bytes(count: int) -> str:
    """Format a byte count: 134217728 becomes "128Mi". Values that are not a multiple of 1024 get no unit."""
    for unit, power in reversed(_BINARY.items()):
        if count and count % 1024**power == 0:
            return f"{count // 1024**power}{unit}"
    return str(count)


@lru_cache(maxsize=4_096)
def canonical(text: str) -> str:
    """Return the form that Kubernetes stores: an integer with the largest possible unit of the same family.

    "0.5" becomes "500m", "1024Mi" becomes "1Gi", "1000m" becomes "1", and "2e3" is unchanged. Raises ValueError as
    ``parse`` does.
    """
    value = parse(text)
    match = _SYNTAX.fullmatch(text)
    assert match is not None  # parse() would have raised
    if value == 0:
        return "0"
    if match["exponent"]:
        power = _decimal_power(value)
        whole = value / Fraction(10) ** power
        return f"{whole.numerator}e{power}" if power else str(whole.numerator)
    return _format(value, binary=match["suffix"] in _BINARY)


@lru_cache(maxsize=4_096)
def nanos(text: str) -> int:
    """Return the value in units of 10^-9, for fast and exact sums. Raises ValueError as ``parse`` does."""
    return int(parse(text) * 10**9)


def format_nanos(resource: str, amount_nanos: int) -> str:
    """Format a sum of amounts of ``resource``; memory and storage in Ki, Mi and so on where that is exact."""
    value = Fraction(amount_nanos, 10**9)
    is_bytes = resource.endswith(("memory", "storage")) or "hugepages-" in resource
    return _format(value, binary=is_bytes) if value else "0"


def _format(value: Fraction, *, binary: bool) -> str:
    # Use decimal units unless the value is a multiple of 1Ki. A bare number would be parsed as decimal next time.
    if binary and value.denominator == 1 and value.numerator % 1024 == 0:
        return format_bytes(value.numerator) if value > 0 else "-" + format_bytes(-value.numerator)
    power = _decimal_power(value)
    whole = value / Fraction(10) ** power
    unit = next(unit for unit, exponent in _DECIMAL.items() if exponent == power)
    return f"{whole.numerator}{unit}"


def _decimal_power(value: Fraction) -> int:
    """Return the largest exponent (a multiple of three from -9 to 18) that keeps the mantissa an integer."""
    return next(power for power in range(18, -10, -3) if (value / Fraction(10) ** power).denominator == 1)


def is_extended(resource: str) -> bool:
    """Return whether the resource belongs to a vendor and is counted in whole units, such as ``nvidia.com/gpu``."""
    return "/" in resource and not resource.startswith("hugepages-")
