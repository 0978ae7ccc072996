"""Test that commands with the same purpose take the same options."""

from __future__ import annotations

import click
import pytest

from orchestr8.cli.main import main
from tests.support.cli.command_tree import all_commands


@pytest.fixture(scope="module")
def options() -> dict[str, set[str]]:
    """Map each command that has no subcommands to its options."""
    return {
        context.command_path.strip(): {flag for each in context.command.params for flag in each.opts}
        for context in all_commands(click.Context(main))
        if not isinstance(context.command, click.Group)
    }


@pytest.mark.parametrize(
    ("endings", "flag"),
    [
        (("delete", "remove", "down", "purge", "destroy", "uninstall"), "--yes"),
        (("restore", "recover", "revert", "rollback", "undo"), "--yes"),
        (("list", "list-backups", "show"), "--output"),
        (
            ("describe", "events", "top", "history", "timeline", "database list", "source list", "volume list"),
            "--all-namespaces",
        ),
    ],
)
def test_a_family_shares_its_option(options: dict[str, set[str]], endings: tuple[str, ...], flag: str) -> None:
    for ending in endings:
        family = [command for command in options if f" {command}".endswith(f" {ending}")]
        assert family and [command for command in family if flag not in options[command]] == []


@pytest.mark.parametrize(("short", "long"), [("-y", "--yes"), ("-A", "--all-namespaces"), ("-o", "--output")])
def test_an_option_has_both_spellings_everywhere(options: dict[str, set[str]], short: str, long: str) -> None:
    assert [command for command, flags in options.items() if (short in flags) != (long in flags)] == []
