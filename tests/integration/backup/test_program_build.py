"""Tests of the id by which a master notices that it was upgraded."""

from __future__ import annotations

import os

import orchestr8
from orchestr8.backup import create


def test_id_changes_only_with_the_version_or_a_module(monkeypatch, tmp_path):
    module, read_id = tmp_path / "__init__.py", create.program_build.__wrapped__
    module.touch()
    monkeypatch.setattr(orchestr8, "__file__", str(module))
    first = read_id()
    (tmp_path / "__init__.pyc").touch()
    assert read_id() == first
    os.utime(module, (1, 1))
    second = read_id()
    monkeypatch.setattr(create, "__version__", "9.9.9")
    assert len({first, second, read_id()}) == 3
