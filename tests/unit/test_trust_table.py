"""Tests that a test on real hosts tries each "cannot" statement of the trust table."""

from __future__ import annotations

import re

from tests import ROOT
from tests.conformance.listing import proofs

_TABLE = re.compile(r"^\| access \| can \| cannot \|\n\|[-|]+\n((?:\|.*\n)+)", re.MULTILINE)
_LINK = re.compile(r"\[([^]]*)\]\([^)]*\)")
TESTS = proofs("cannot")


def statements() -> list[str]:
    """Return the statements in the table's last column, with the text of each link in place of the link."""
    (rows,) = _TABLE.findall((ROOT / "docs" / "reference" / "security.md").read_text())
    cells = (_LINK.sub(r"\1", row.split("|")[-2]).strip() for row in rows.splitlines())
    return [statement for cell in cells if cell for statement in cell.split("; ")]


def test_statements_and_markers_match() -> None:
    assert sorted(statements()) == sorted(TESTS), "see 'Trust table' in docs/development/testing.md"


def test_marked_tests_run_on_real_hosts() -> None:
    marked = [test for tests in TESTS.values() for test in tests]
    assert [test for test in marked if not test.startswith(("tests/cluster/", "tests/vm/"))] == []
