"""Tests of CEL that cannot be compared with kube-apiserver 1.34: newer and custom functions, and cost limits."""

from __future__ import annotations

import random
from contextlib import suppress

import pytest

from orchestr8.api.cel.engine import EvaluationFailed, compile_expression, compile_object
from orchestr8.api.cel.library import OVERLOADS
from orchestr8.errors import BadRequest
from tests.support.api.cel.against_kubernetes import EXPRESSIONS


@pytest.mark.parametrize(
    "text",
    [
        "[1, 2, 3].slice(1, 3) == [2, 3] && [1, 2, 1].distinct() == [1, 2] && [1, 2].reverse() == [2, 1]",
        "[3, 1, 2].sort() == [1, 2, 3] && ['ccc', 'a', 'bb'].sortBy(x, x.size()) == ['a', 'bb', 'ccc']",
        "lists.range(3) == [0, 1, 2] && [[1], [[2]]].flatten() == [1, [2]] && [[1], [[2]]].flatten(2) == [1, 2]",
        "cel.bind(x, 1 / 0, true) && [1, 2].map(i, cel.bind(x, i * 2, x + x)) == [4, 8]",
        "math.least(2, 1.5, 3u) == 1.5 && math.round(-2.5) == -3.0 && math.bitShiftLeft(1, 63) < 0",
        "base64.decode(base64.encode(b'hi')) == b'hi' && 'abc'.reverse() == 'cba'",
        " || ".join(["false"] * 2_000) + " || true",
        "lists.range(50000).all(i, i >= 0)",
    ],
    ids=lambda text: text[:30],
)
def test_expression_evaluates_to_true(text: str) -> None:
    assert compile_expression(text, ()).evaluate({}) is True


def _doubled(first: str, double: str, last: str) -> str:
    return f"cel.bind(x, {first}, " + f"cel.bind(x, {double}, " * 40 + last + ")" * 41


@pytest.mark.slow
@pytest.mark.parametrize(
    "text",
    [
        _doubled("'ab'", "x + x", "x"),
        _doubled("[1]", "x + x", "x"),
        _doubled("[1]", "[x, x]", "x == x"),
        _doubled("[1]", "[x, x]", "x.flatten(99)"),
        _doubled("[1]", "[x, x]", "'%s'.format([x])"),
        _doubled("[1]", "[x, x]", "x"),
        "long.replace('a', long)",
        "lists.range(100000).map(i, long).join()",
        "lists.range(9000000000)",
        "lists.range(9000).distinct()",
        "lists.range(9000).exists(i, long.contains('b')) || true",
    ],
    ids=lambda text: text.rstrip(")")[-30:],
)
def test_cost_limit_bounds_time_and_memory(text: str) -> None:
    with pytest.raises(EvaluationFailed, match="cost limit exceeded"):
        compile_expression(text, ("long",)).evaluate_to_json({"long": "a" * 500_000})


@pytest.mark.parametrize("text", ["(" * 9_000 + "1" + ")" * 9_000, "!" * 9_000 + "true", "1" + "+1" * 9_000], ids=len)
def test_an_expression_that_is_too_deep_is_refused(text: str) -> None:
    with pytest.raises(BadRequest, match="nested too deeply"):
        compile_expression(text, ())


def test_compile_error_names_line_and_column() -> None:
    with pytest.raises(BadRequest, match=r"<input>:2:4: undeclared reference to 'nobody'"):
        compile_expression("true\n|| nobody", ())


ODD_VALUES = (
    *("null", "true", "0", "-1", "9223372036854775807", "-9223372036854775808", "1u", "0.5", "0.0 / 0.0", "1.0 / 0.0"),
    *("''", "'a'", "'%'", "'('", "'\\x00'", "b'\\xff'", "[]", "[1, 'a', null]", "[[], {}]", "{1: 2, 'a': []}", "int"),
    *("optional.none()", "optional.of([])", "duration('-1s')", "timestamp('0001-01-01T00:00:00Z')", "quantity('9e99')"),
    *("ip('::')", "cidr('::/0')", "url('/')", "semver('1.0.0-a')", "format.uri()", "'-23:59'"),
)


@pytest.mark.slow
def test_odd_arguments_and_corrupted_expressions_raise_only_expected_errors() -> None:
    rng = random.Random(14)
    for (name, _), overloads in OVERLOADS.items():
        for _ in range(60):
            values = [f"dyn({rng.choice(ODD_VALUES)})" for _ in rng.choice(overloads).parameters]
            forms = [
                f"{name}({', '.join(values)})",
                *(f"{each}.{name}({', '.join(values[1:])})" for each in values[:1]),
            ]
            for text in (
                forms if name[0].isalpha() else [name.replace("@in", "_ in _").replace("_", "{}").format(*values)]
            ):
                with suppress(BadRequest, EvaluationFailed):
                    compile_object(text, ()).evaluate_to_json({})
    for text in EXPRESSIONS * 10:
        start = rng.randrange(len(text))
        with suppress(BadRequest, EvaluationFailed):
            compile_object(text[:start] + text[start + rng.randint(1, 4) :], ()).evaluate_to_json({})
