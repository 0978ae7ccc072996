"""Tests that a master imports its optional features late only if their files cannot change."""

from __future__ import annotations

import ast
import inspect
from pathlib import Path
from types import SimpleNamespace

import pytest

from orchestr8.master import leader_tasks, optional_features, route_table
from orchestr8.master.notifications import notifier
from orchestr8.master.sources import git
from orchestr8.master.storage import jobs
from orchestr8.master.whatif import scenarios
from orchestr8.version import VERSION


@pytest.mark.parametrize(
    ("tree", "is_clone", "is_replaceable"),
    [
        pytest.param(Path("/usr/local/lib/orchestr8", VERSION), False, False, id="binary"),
        pytest.param(Path("/usr/lib/orchestr8"), False, True, id="dpkg"),
        pytest.param(None, False, True, id="pip"),
        pytest.param(None, True, False, id="clone"),
    ],
)
def test_replaceable_features_are_imported_at_startup(monkeypatch, tmp_path, tree, is_clone, is_replaceable):
    imported = []
    monkeypatch.setattr(optional_features, "importlib", SimpleNamespace(import_module=imported.append))
    monkeypatch.setattr(optional_features, "running_tree", lambda: tree)
    if not is_clone:
        monkeypatch.setattr(optional_features, "_PROJECT_FILE", tmp_path / "pyproject.toml")
    optional_features.import_if_replaceable()
    assert tuple(imported) == (optional_features.MODULES if is_replaceable else ())


def test_list_matches_the_imports_inside_functions():
    trees = [ast.parse(inspect.getsource(each)) for each in (leader_tasks, route_table, git, jobs, scenarios, notifier)]
    imports = [node for tree in trees for node in ast.walk(tree) if isinstance(node, ast.ImportFrom)]
    assert {each.module for each in imports if each.col_offset} == set(optional_features.MODULES)


def test_every_feature_route_has_its_own_handler():
    names = route_table._FEATURE_ROUTES
    assert len(set(map(route_table._import_handler, names))) == len(names)
