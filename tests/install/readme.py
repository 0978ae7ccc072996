"""Extract commands from README.md and the pages in docs/, exactly as they are written."""

from __future__ import annotations

import re
import shlex
import textwrap
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
_COUNTED = "docs/development/commands-counted.md"


def blocks(heading: str, page: str = "README.md") -> list[list[str]]:
    """Return the lines of each code block under the heading of the second or third level, in order."""
    text = (ROOT / page).read_text()
    pattern = rf"^(###?) {re.escape(heading)}\n(.*?)(?:^## |^\1 |\Z)"
    ((_, section),) = re.findall(pattern, text, re.MULTILINE | re.DOTALL)
    code_blocks = re.findall(r"^ *```\n(.*?)^ *```$", section, re.MULTILINE | re.DOTALL)
    return [textwrap.dedent(block).splitlines() for block in code_blocks]


def counted(task: str) -> list[tuple[str, str]]:
    """Return the host and command of each step of a task, and check that the table shows the same count."""
    (block,) = blocks(task.capitalize(), _COUNTED)
    (figures,) = re.findall(rf"^\| {task} \| (\S+) \|", (ROOT / _COUNTED).read_text(), re.MULTILINE)
    assert figures == f"{len(block)}/0"
    assert not any(re.search(r"[;&|>`]|\$\(", line) for line in block), "each line is one command and writes no file"
    return [(host, line) for host, _, line in (each.partition("# ") for each in block)]


def pasted(line: str, printed: str) -> str:
    """Return the printed join command that matches the documented one, with its real token."""
    pattern = re.escape(line).replace(re.escape("o8...."), r"o8\.\S+")
    (matched,) = re.findall(f"^ *({pattern})$", printed, re.MULTILINE)
    return str(matched)


def quick_start_script() -> str:
    """Return the README's commands for one host as a shell script, for the CI job that runs them on its runner."""
    *commands, request = (line for block in blocks("One host") for line in block)
    # The node programs the node port shortly after the pods have become ready.
    retried = f"timeout 60 bash -c {shlex.quote(f'until {request} | grep Hello; do sleep 1; done')}"
    return "\n".join([*commands, retried])


if __name__ == "__main__":
    print(quick_start_script())
