"""The benchmark of all commands must keep up with the command line."""

import click

from orchestr8.cli.main import ALIASES, main
from tests.bench.everything.scenarios import NOT_TIMED, SCENARIOS, is_timed, select_scenarios
from tests.support.cli.command_tree import all_commands


def test_every_command_is_timed_or_has_a_reason():
    paths = {
        each.command_path.removeprefix("orchestr8 ")
        for each in all_commands(click.Context(main, info_name="orchestr8"))
        if not isinstance(each.command, click.Group) or each.command.invoke_without_command
    }
    commands = {each for each in paths if each.split()[0] not in ALIASES}
    timed = {
        max((each for each in commands if f"{line} ".startswith(f"orchestr8 {each} ")), key=len)
        for lines in SCENARIOS
        for line in filter(is_timed, lines)
    }
    assert commands - timed == set(NOT_TIMED)


def test_a_command_selects_only_its_scenarios():
    (lines,) = select_scenarios(["volume move"])
    assert "orchestr8 volume list -A" in lines
    assert not select_scenarios(["volume mov"])
    assert select_scenarios([]) == SCENARIOS
