"""Tests that the public Python names of every release still work. tests/tools/public_names.py records the lists."""

from __future__ import annotations

import inspect
import pkgutil
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.faults import previous
from tests.tools import public_names

RELEASED = Path(__file__).with_name("released")


def _accepts(function: Any, parameters: str) -> bool:
    """Return whether every call with the released parameters is still valid and has the same defaults."""
    released = inspect.signature(eval(f"lambda {parameters}: None")).parameters
    current = inspect.signature(function).parameters
    for index, old in enumerate(released.values()):
        new = current.get(old.name)
        if new is None or (
            old.kind is not old.KEYWORD_ONLY and (new.kind, list(current).index(old.name)) != (old.kind, index)
        ):
            return False
        if old.default is not old.empty and (new.default is new.empty or old.default not in (..., new.default)):
            return False
    added = [each for each in current.values() if each.name not in released]
    return all(each.default is not each.empty or each.kind in (each.VAR_KEYWORD, each.VAR_POSITIONAL) for each in added)


def _still_works(line: str) -> bool:
    name, bracket, listed = re.fullmatch(r"([\w.:]+)(?:([({])(.*)[)}])?", line).groups()
    try:
        value = pkgutil.resolve_name(name)
    except (ImportError, AttributeError):
        return False
    if bracket == "{":
        return set(listed.split(", ")) <= set(value.__struct_fields__)
    return bracket is None or _accepts(value, listed)


@pytest.mark.parametrize("release", ["40eb196", "175e209e"])
def test_released_names_can_be_imported_and_take_the_same_arguments(release: str) -> None:
    lines = (RELEASED / f"{release}.txt").read_text().splitlines()
    assert len(lines) > 400
    assert [line for line in lines if not _still_works(line)] == []


@pytest.mark.parametrize(
    "line",
    [
        "orchestr8.api.gone:Pod",
        "orchestr8.api.pods.pod:Gone",
        "orchestr8.api.pods.pod:Pod{spec, gone}",
        "orchestr8.client.access:load(context, paths)",
        "orchestr8.client.access:load(paths, context='other')",
        "orchestr8.client.access:ssl_context()",
    ],
)
def test_an_incompatible_change_is_detected(line: str) -> None:
    assert not _still_works(line)


@pytest.mark.slow
def test_recorded_list_matches_the_archived_release_source(tmp_path: Path) -> None:
    previous.extract_source(tmp_path)
    printed = subprocess.check_output([sys.executable, public_names.__file__, str(tmp_path)], text=True)
    assert printed == (RELEASED / f"{previous.BASELINE[:7]}.txt").read_text()
