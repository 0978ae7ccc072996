"""Tests of the question that `deploy` asks before it creates a claim whose name has data."""

from __future__ import annotations

from types import SimpleNamespace

import click
import pytest
from click.testing import CliRunner

from orchestr8.cli.deployment import deleted_data

PLACES = [{"description": f"the trash as {name}", "source": name} for name in ("newer", "older")]
CLUSTER = SimpleNamespace(namespace="shop", api=SimpleNamespace(get=lambda path: {"found": PLACES, "unread": []}))


@pytest.mark.parametrize(("typed", "chosen"), [("restore\n", PLACES[0]), ("\nyes\nignore\n", None)])
def test_prompt_has_no_default(monkeypatch, typed, chosen):
    monkeypatch.setattr(deleted_data, "_has_terminal", lambda: True)
    command = click.Command("deploy", callback=lambda: deleted_data.choose_data(CLUSTER, "data", None, dry_run=False))
    result = CliRunner().invoke(command, input=typed, standalone_mode=False, catch_exceptions=False)
    assert result.return_value == chosen
    assert "the trash as older" in result.output
