"""Tests that pyproject.toml bounds every dependency, and that constraints.txt pins the tested versions."""

from __future__ import annotations

import re
import tomllib

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests import ROOT

ONLY_DATA = {"tzdata"}


def pins(name: str) -> dict[str, str]:
    return dict(re.findall(r"^([\w.-]+)==([\w.]+)", (ROOT / name).read_text(), re.MULTILINE))


def test_each_dependency_has_an_upper_bound_and_allows_the_locked_version() -> None:
    wanted = map(Requirement, tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"])
    locked = pins("requirements.lock")
    for each in wanted:
        assert each.specifier.contains(locked[canonicalize_name(each.name)]), "make lock"
        assert each.name in ONLY_DATA or {"<", "=="} & {bound.operator for bound in each.specifier}, each


def test_constraints_match_the_tested_versions() -> None:
    users, tested = pins("constraints.txt"), pins("requirements.lock")
    assert {"cryptography", "trio"} <= users.keys()
    assert users.items() <= tested.items(), "make lock"
    assert "--hash" not in (ROOT / "constraints.txt").read_text(), "pip could not build the project itself"
