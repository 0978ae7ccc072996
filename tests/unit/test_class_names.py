"""Tests that public class names are unique, so that a name means the same thing throughout the program."""

import ast
from collections import defaultdict

import pytest

from tests import ROOT

SOURCE = ROOT / "orchestr8"
VERSIONS = "api/workloads/autoscaling_v1.py"  # an older API version of the same kinds reuses their names


@pytest.mark.slow
def test_no_two_public_classes_share_a_name():
    files = defaultdict(list)
    for path in sorted(SOURCE.rglob("*.py")):
        name = path.relative_to(SOURCE).as_posix()
        for node in ast.parse(path.read_text(encoding="utf-8")).body:
            if isinstance(node, ast.ClassDef) and not node.name.startswith("_") and name != VERSIONS:
                files[node.name].append(name)
    assert len(files) > 500
    assert {name: where for name, where in files.items() if len(where) > 1} == {}
