"""Compile and evaluate a CEL expression."""

from __future__ import annotations

import time
from contextlib import suppress

import msgspec

from orchestr8.api.cel.engine import EvaluationFailed, compile_object
from orchestr8.api.cel.library import OVERLOADS
from orchestr8.errors import BadRequest
from tests.fuzz.target import Target
from tests.support.api.cel.against_kubernetes import EXPRESSIONS

_EVALUATION_SECONDS = 0.1  # admission also sets a deadline, and the evaluator must stop soon after it
_VARIABLES = {"self": {"a": 1, "b": "text", "c": [1, 2.5, None], "d": {"e": True}}}
_MORE_SEEDS = (
    "self.c.exists(x, x == self.a) && self.?d.?e.orValue(false)",
    "Object{spec: Object.spec{replicas: self.a}}",
    "cel.bind(x, lists.range(3), x.slice(0, 1) + x.sortBy(i, -i).distinct().flatten())",
    "[math.least(2, 1.5, 3u), math.round(-2.5), math.bitShiftLeft(1, 63), base64.decode(base64.encode(b'hi'))]",
)
_VALUES = "9223372036854775807 -9223372036854775808 18446744073709551615u 1e308 (0.0/0.0) (1.0/0.0) null [] {} '' b''"


def run(data: bytes) -> None:
    try:
        expression = compile_object(data.decode(errors="replace"), tuple(_VARIABLES))
    except BadRequest as error:
        error.message.encode()
        return
    deadline = time.thread_time() + _EVALUATION_SECONDS

    def check_cpu_time() -> None:
        if time.thread_time() > deadline:
            raise EvaluationFailed("the evaluation ran out of CPU time")

    with suppress(EvaluationFailed):
        msgspec.json.encode(expression.evaluate_to_json(_VARIABLES, check_cpu_time))


TARGET = Target(
    run,
    seeds=lambda: (text.encode() for text in (*EXPRESSIONS, *_MORE_SEEDS)),
    max_bytes=32_768,
    budget_seconds=1.0,
    words=(
        *(f"{'.' * is_method}{name}(".encode() for name, is_method in OVERLOADS if name[0].isalpha()),
        *_VALUES.encode().split(),
    ),
)
