"""Tests of the conventions that make a test easy to find and to move."""

from __future__ import annotations

import re

import pytest

from tests import ROOT

_IMPORT_OF_A_TEST_FILE = re.compile(r"^\s*(?:from|import) tests\b.*[. ]test_\w+", re.MULTILINE)


def test_no_module_imports_a_test_file() -> None:
    modules = list((ROOT / "tests").rglob("*.py"))
    assert len(modules) > 500
    assert [path for path in modules if _IMPORT_OF_A_TEST_FILE.search(path.read_text())] == [], "use tests/support/"


@pytest.mark.parametrize("tier", ["unit", "integration"])
def test_test_directories_mirror_the_source(tier: str) -> None:
    top = ROOT / "tests" / tier
    directories = {path.parent.relative_to(top) for path in top.rglob("test_*.py")}
    assert len(directories) > 20
    assert [each for each in directories if not (ROOT / "orchestr8" / each).is_dir()] == []
