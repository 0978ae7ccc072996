"""Test the grouping of `orchestr8 --help`, and its aliases."""

from __future__ import annotations

import inspect
import re

import click
import pytest
from click.testing import CliRunner

from orchestr8.cli.main import ALIASES, VERBS, main
from orchestr8.cli.output.failures import show_error
from tests.support.cli.command_tree import all_commands


def help_sections() -> dict[str, list[str]]:
    """Return the commands in each section of --help."""
    text = CliRunner().invoke(main, ["--help"]).stdout
    sections = re.findall(r"^(\S.*):\n((?:  .+\n)+)", text, re.MULTILINE)
    return {title: re.findall(r"^  (\S+)", rows, re.MULTILINE) for title, rows in sections if title != "Options"}


def subcommands(name: str) -> dict[str, click.Command]:
    group = main.get_command(click.Context(main), name)
    assert isinstance(group, click.Group)
    context = click.Context(group)
    return {each: command for each in group.list_commands(context) if (command := group.get_command(context, each))}


def test_everyday_commands_come_first_and_aliases_last():
    first, *_, last = help_sections().items()
    assert first[0] == "Everyday commands" and first[1][:5] == ["deploy", "get", "logs", "why", "rollback"]
    assert last == ("Aliases", ["cert"])


def test_every_command_is_in_exactly_one_short_section():
    sections = help_sections().values()
    assert sorted(name for names in sections for name in names) == sorted(VERBS)
    assert max(map(len, sections)) <= 10


def test_a_section_is_named_after_the_package_of_its_commands():
    _, *by_subject, _ = help_sections().items()
    for title, names in by_subject:
        assert {VERBS[name][0].split(".")[0] for name in names} == {title.split(":")[0].lower()}


def test_every_summary_fits_on_one_line_of_an_80_column_terminal():
    text = CliRunner().invoke(main, ["--help"], terminal_width=78).stdout
    assert [summary for _, summary in VERBS.values() if summary not in text] == []


@pytest.mark.parametrize("alias", ALIASES)
def test_the_help_of_an_alias_names_its_command(alias):
    assert f"Alias of `orchestr8 {ALIASES[alias][1]}`" in CliRunner().invoke(main, [alias, "--help"]).stdout


@pytest.mark.parametrize(("typed", "expected"), [("cer", ["certificate"]), ("roll", ["rollback", "rollout"])])
def test_completion_does_not_offer_aliases(typed, expected):
    assert [item.value for item in main.shell_complete(click.Context(main), typed)] == expected


def test_cert_and_certificate_have_the_same_subcommands():
    assert subcommands("cert") == subcommands("certificate")
    assert set(subcommands("certificate")) == {
        "acme",
        "approve",
        "deny",
        "status",
        "rotate-ca",
        "revoke",
        "ingress-ca",
        "dns",
    }


def test_rollout_undo_has_every_option_of_rollback_for_workloads():
    rollback = main.get_command(click.Context(main), "rollback")
    undo_options = {option for each in subcommands("rollout")["undo"].params for option in each.opts}
    assert {option for each in rollback.params for option in each.opts} - undo_options == {"--at"}


def test_every_parameter_of_a_command_function_is_declared():
    from_decorators = {"cluster", "open_cluster", "sender", "selection", "request", "ctx"}
    undeclared = [
        (context.command_path, parameter.name)
        for context in all_commands(click.Context(main, info_name="orchestr8"))
        if context.command.callback and context.command_path != "orchestr8 kubectl"  # it parses its own arguments
        for parameter in inspect.signature(context.command.callback).parameters.values()
        if parameter.kind is not parameter.VAR_KEYWORD
        and parameter.name not in from_decorators | {each.name for each in context.command.params}
    ]
    assert undeclared == []


def test_every_help_page_fits_an_80_column_terminal():
    contexts = all_commands(click.Context(main, info_name="orchestr8", terminal_width=78))
    assert [line for each in contexts for line in each.get_help().splitlines() if len(line) > 80] == []


def test_no_subcommand_summary_is_truncated():
    groups = [each for each in all_commands(click.Context(main)) if isinstance(each.command, click.Group)]
    listings = [each.command.get_help(each).partition("\nCommands:\n")[2].partition("\n\n")[0] for each in groups]
    assert [line for text in listings for line in text.splitlines() if line.endswith("...")] == []


@pytest.mark.parametrize(
    ("line", "suggestion"),
    [("node promote", ""), ("master demote", ""), ("node remvoe", "remove"), ("volume backups", "list-backups")],
)
def test_only_a_likely_command_is_suggested(capsys, line, suggestion):
    with pytest.raises(click.UsageError) as raised:
        main.main(line.split(), prog_name="orchestr8", standalone_mode=False)
    show_error(raised.value)
    _, _, suggested = capsys.readouterr().err.partition("Did you mean")
    assert f"'{suggestion}'" in suggested if suggestion else suggested == ""
