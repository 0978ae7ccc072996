"""Tests of a Procfile's commands in a real shell."""

from __future__ import annotations

import subprocess

import pytest

from orchestr8.applications.procfile import shell_script


@pytest.mark.parametrize(
    ("command", "output", "replaces_shell"),
    [
        ("A=$WORDS printenv A", "a b\n", True),
        ('B="${WORDS} c" A=$(echo d e) printenv A B', "d e\na b c\n", True),
        ("A=1 exec printenv A", "1\n", True),
        ("echo 'a;' 2>&1", "a;\n", True),
        ('A="$(echo "a b")" printenv A', "a b\n", False),
        (r"echo it\'s && echo 'up'", "it's\nup\n", False),
        ("(echo a)", "a\n", False),
        ("eval echo a", "a\n", False),
    ],
)
def test_a_command_keeps_its_meaning(command, output, replaces_shell):
    script = f"WORDS='a b'\n{shell_script(command)}\necho shell"
    assert subprocess.check_output(["sh", "-c", script], text=True) == output + ("" if replaces_shell else "shell\n")
