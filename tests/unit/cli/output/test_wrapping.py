"""Tests that messages, tables and progress fit an 80-column terminal, and that pipes get them unchanged."""

import subprocess

import click
import pytest
from click.testing import CliRunner

from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure, show_error
from orchestr8.cli.output.wrapping import confirm, echo, wrap
from tests.support.cli.terminal import on_screen

PROSE = "the disk of this host is slow, so every write to the cluster takes much longer than it should"
COMMAND = """orchestr8 patch clustersettings cluster --type merge -p '{"a": "b, c  # d"}' --as "Jo  Doe" -n a\\ b"""


def paste(text):
    """Return the arguments that a shell passes to orchestr8."""
    script = f"orchestr8() {{ printf '%s\\n' \"$@\"; }}\n{text}"
    return subprocess.run(["sh", "-ec", script], capture_output=True, text=True, check=True).stdout


@pytest.mark.parametrize("width", [40, 61, 80])
@pytest.mark.parametrize("line", ["{}", "  {}", PROSE + ": {}", "Next, on m1: {}  # " + PROSE, "run `{}` " + PROSE])
def test_wrapped_command_can_be_pasted(line, width):
    wrapped = wrap(line.format(COMMAND), width)
    assert max(map(len, wrapped.splitlines())) <= width
    assert paste(wrapped[wrapped.index("orchestr8") :].partition("`")[0]) == paste(COMMAND)


def test_prose_keeps_its_words_and_a_long_link_stays_whole():
    text = f"orchestr8 is ready, but {PROSE}: https://m1/{'a-b' * 40}"
    assert wrap(text, 80).split() == text.split()


def print_messages():
    echo(PROSE)
    printing.print_warnings([f"{PROSE}. Next: {COMMAND}"])
    Failure("磁盘 " * 30 + "failed", COMMAND).show()


def test_messages_are_wrapped_only_on_a_terminal(monkeypatch, capsys):
    assert "  Next:" in on_screen(print_messages, monkeypatch)
    print_messages()
    errors = f"warning: {PROSE}. Next: {COMMAND}\nerror: {'磁盘 ' * 30}failed\nnext:  {COMMAND}\n"
    assert capsys.readouterr() == (f"{PROSE}\n", errors)


@pytest.mark.parametrize("text", [PROSE, "two\nlines\rand\ttabs" * 9, "磁盘" * 50])
def test_progress_leaves_no_copies(text, monkeypatch):
    monkeypatch.setattr(printing.ProgressLine, "_DELAY_SECONDS", 0)

    def wait():
        with printing.ProgressLine() as progress:
            for step in ("first", "second"):
                click.echo(step)
                progress.update(text)
                progress.update(text, text)

    assert on_screen(wait, monkeypatch) == ["first", "second"]


def test_log_shows_a_growing_size_only_now_and_then(monkeypatch, capsys):
    monkeypatch.setattr(printing.ProgressLine, "_DELAY_SECONDS", 0)
    monkeypatch.setattr(printing.ProgressLine, "_SIZE_SECONDS", 3600)
    with printing.ProgressLine() as progress:
        for text in ("sending 900 KiB of 2 GiB", "sending 1.5 MiB of 2 GiB", "1 of 2 ready", "2 of 2 ready"):
            progress.update(text)
    assert capsys.readouterr().err == "  sending 900 KiB of 2 GiB\n  1 of 2 ready\n  2 of 2 ready\n"


def test_wide_table_wraps_its_last_column_or_moves_the_widest_below(monkeypatch, capsys):
    def show():
        printing.TextTable(["Name", "Message"]).show([["web", PROSE]])
        printing.TextTable(["Name", "Image", "Age"]).show([["web", "i" * 70, "5d"]])

    assert on_screen(show, monkeypatch) == [
        "NAME  MESSAGE",
        "web   the disk of this host is slow, so every write to the cluster takes much",
        "      longer than it should",
        "NAME  AGE",
        "web   5d",
        f"  Image: {'i' * 70}",
    ]
    show()
    assert capsys.readouterr().out.splitlines()[1::2] == [f"web    {PROSE}", f"web    {'i' * 70}   5d"]


def test_moved_column_with_one_value_is_printed_once(monkeypatch):
    rows = [[name * 30, "v" * 50] for name in "ab"]
    shown = on_screen(lambda: printing.TextTable(["Node", "Version"]).show(rows), monkeypatch)
    assert shown == ["NODE", "a" * 30, "b" * 30, f"  Version (all rows): {'v' * 50}"]


def test_usage_error_is_wrapped(monkeypatch):
    shown = on_screen(lambda: show_error(click.UsageError(PROSE)), monkeypatch)
    assert " ".join(shown).split() == ["Error:", *PROSE.split()]


def test_question_without_a_terminal_names_the_option_that_answers_it():
    result = CliRunner().invoke(click.command()(lambda: confirm("Continue?")), input="")
    assert result.exit_code != 0 and "without a terminal, add --yes" in result.stderr
