"""Read the behaviour lists and find the tests that cover each behaviour."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


@dataclass(frozen=True)
class Behaviour:
    """One entry of a behaviour list.

    ``unproved`` says why no test covers it, and starts with "not served: ", "does not apply: " or "fail: ". It is empty
    otherwise. ``release`` is the first release that required it; for Gateway API, it is "core" or "extended".
    """

    area: str
    release: str
    name: str
    unproved: str


def behaviours(listed_in: str) -> list[Behaviour]:
    """Return the behaviours of one list, in order."""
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
def proofs(marker: str = "conformance") -> dict[str, list[str]]:
    """Return the tests that cover each behaviour that a marker names, as "PATH::NAME".

    They are read from the source. The marker (``pytest.mark.conformance``, or ``conformance`` for short) must be in the
    decorators of its test, even if it applies to only some of the test's parameters.
    """
    tests_by_behaviour: dict[str, list[str]] = {}
    for path in sorted((ROOT / "tests").rglob("test_*.py")):
        text = path.read_text()
        if f"mark.{marker}" in text:
            for test, name in _marks(ast.parse(text), marker):
                tests_by_behaviour.setdefault(name, []).append(f"{path.relative_to(ROOT)}::{test}")
    return tests_by_behaviour


def _marks(module: ast.Module, marker: str) -> Iterator[tuple[str, str]]:
    for test in module.body:
        if isinstance(test, ast.FunctionDef | ast.AsyncFunctionDef):
            for call in (node for decorator in test.decorator_list for node in ast.walk(decorator)):
                if isinstance(call, ast.Call) and ast.unparse(call.func) in (f"pytest.mark.{marker}", marker):
                    yield from ((test.name, ast.literal_eval(name)) for name in call.args)
