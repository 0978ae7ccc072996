"""The behaviours of the lists, and the tests that name them."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
MARKS = ("pytest.mark.conformance", "conformance")


@dataclass(frozen=True)
class Behaviour:
    """``unproved``: why no test proves it, beginning with "not served: ", "does not apply: " or "fail: "; else empty.

    ``release``: which demanded it first; for Gateway API, whether it is core or extended.
    """

    area: str
    release: str
    name: str
    unproved: str


def behaviours(listed_in: str) -> list[Behaviour]:
    """Return those of one list, in its order."""
    parsed = []
    area = ""
    for line in Path(__file__).with_name(listed_in).read_text().splitlines():
        if line.startswith("## "):
            area = line.removeprefix("## ")
        elif line and not line.startswith("#"):
            release, name, *why = line.split(" | ")
            parsed.append(Behaviour(area, release, name, *(why or [""])))
    return parsed


@cache
def proofs() -> dict[str, list[str]]:
    """Return the tests that name each behaviour, as "PATH::NAME".

    They are read from the source: a mark (``pytest.mark.conformance``, or ``conformance`` for short) stands among the
    decorators of its test, also where it is for some of the test's parameters only.
    """
    tests_by_behaviour: dict[str, list[str]] = {}
    for path in sorted((ROOT / "tests").rglob("test_*.py")):
        text = path.read_text()
        if "mark.conformance" in text:
            for test, name in _marks(ast.parse(text)):
                tests_by_behaviour.setdefault(name, []).append(f"{path.relative_to(ROOT)}::{test}")
    return tests_by_behaviour


def _marks(module: ast.Module) -> Iterator[tuple[str, str]]:
    for test in module.body:
        if isinstance(test, ast.FunctionDef | ast.AsyncFunctionDef):
            for call in (node for decorator in test.decorator_list for node in ast.walk(decorator)):
                if isinstance(call, ast.Call) and ast.unparse(call.func) in MARKS:
                    yield from ((test.name, ast.literal_eval(name)) for name in call.args)
