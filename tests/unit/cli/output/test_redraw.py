"""Tests of `status --watch`: it shows each change, survives unreachable masters and redraws a terminal in place."""

import pytest

from orchestr8.cli.output import redraw
from tests.support.cli import api_server
from tests.support.cli.statuses import reporting, status_response
from tests.support.cli.terminal import (
    hostile,  # noqa: F401 - a fixture
    typed,
)

STATUS = ("GET", "/orchestr8/v1/status")
WELL = status_response(leader="m1", term=1, revision=7)


def answer_in_turn(api, monkeypatch, *answers):
    """Advance to the next response at each sleep, and simulate Ctrl-C after the last one."""
    waiting = list(answers)

    def step(_seconds=0):
        if not waiting:
            raise KeyboardInterrupt
        api.canned[STATUS] = waiting.pop(0)

    step()
    monkeypatch.setattr(redraw, "time", type("Pauses", (), {"sleep": step}))


def test_pipe_gets_each_change_once_including_an_unreachable_cluster(cli, monkeypatch):
    gone = (503, api_server.status(503, "ServiceUnavailable", "m1 is starting"))
    answer_in_turn(cli.api, monkeypatch, (200, WELL), (200, WELL), gone, (200, {**WELL, **reporting(["w1 is silent"])}))
    lines = cli("status --watch").stdout.splitlines()
    assert [line.partition(":")[0] for line in lines if line.startswith(("Cluster", "warning"))] == [
        "Cluster healthy",
        "Cluster unreachable",
        "Cluster working",
        "warning",
    ]
    assert cli("status --watch --check").exit_code == 2


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning", "ignore::ResourceWarning")
def test_terminal_is_cleared_for_each_frame_and_keeps_the_first_line(hostile, monkeypatch):  # noqa: F811
    monkeypatch.setenv("LINES", "20")
    monkeypatch.setenv("COLUMNS", "200")
    answer_in_turn(
        hostile,
        monkeypatch,
        (200, WELL),
        (200, {**WELL, **reporting([f"w{number} is silent" for number in range(50)])}),
    )
    before, _, last = typed("status -w", monkeypatch).split("\x1b[H\x1b[J")
    assert before == "" and last.startswith("Cluster \x1b[33mworking")
    assert "more lines; enlarge the window" in last and "\x1b[2J" not in last
