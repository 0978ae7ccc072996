"""Tests of suggested commands. tests/install runs the release binary's suggestions through the real sudo."""

from __future__ import annotations

import sys

import pytest

from orchestr8.cli.output import suggested_commands


@pytest.mark.parametrize(
    ("argv", "expected"),
    [
        (
            ["/home/jo/my env/bin/orchestr8", "up", "--name", "a b"],
            "sudo '/home/jo/my env/bin/orchestr8' up --name 'a b'",
        ),
        (["/src/orchestr8/__main__.py", "up"], f"sudo {sys.executable} -m orchestr8 up"),
        (["/v/orchestr8", "init", "--recovery-key", "O8R-A", "--force"], "sudo /v/orchestr8 init --force"),
        (["/v/orchestr8", "init", "--recovery-key=O8R-A"], "sudo /v/orchestr8 init"),
    ],
)
def test_sudo_suggestion_repeats_the_command_without_the_recovery_key(
    monkeypatch: pytest.MonkeyPatch, argv: list[str], expected: str
) -> None:
    monkeypatch.setattr(sys, "argv", argv)
    assert suggested_commands.repeat_with_sudo() == expected
