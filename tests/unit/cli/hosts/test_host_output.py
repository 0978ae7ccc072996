"""Tests of how `cluster create` condenses the output of its hosts."""

import pytest

from orchestr8.cli.hosts.remote.host_output import SetupOutput
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.recovery_key import HEADING, print_recovery_key
from tests.support.backup.build import KEY
from tests.support.cli.terminal import on_screen


def set_up_hosts():
    output = SetupOutput()
    for milliseconds, host in enumerate(("m1", "m2", "m1")):
        with output.of_command(host) as receive:
            receive(f"warning: master {host}: fsync takes {milliseconds} ms. Next, on {host}: iostat")
    with output.of_command("m1") as receive:
        for line in (HEADING, f"  {KEY.text()}", "master m1 is ready", "warning: only one master. Next: add more"):
            receive(line)
    with pytest.raises(Failure), output.of_command("m2") as receive:
        receive("error: the disk is full")
        raise Failure("m2 failed")
    output.print_warnings()
    print_recovery_key(output.recovery_key, output.first_master)


def test_terminal_shows_the_failed_step_each_warning_once_and_the_key(monkeypatch):
    rows = on_screen(set_up_hosts, monkeypatch)
    assert rows[:4] == ["m2: error: the disk is full", "warning: m1, m2: fsync takes 2 ms.", "  Next: iostat", ""]
    assert rows[-1] == f"  {KEY.text()}"


def test_pipe_gets_the_log_and_the_key_in_the_released_format(capsys):
    set_up_hosts()
    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == "m1: master m1 is ready"
    assert [line for line in lines if "O8R-" in line] == [f"m1:   {KEY.text()}"] == lines[-1:]
