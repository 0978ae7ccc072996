"""The lines that README.md and docs/install.md tell their readers to type, as they stand there."""

from __future__ import annotations

import re
import textwrap
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def blocks(heading: str, page: str = "README.md") -> list[list[str]]:
    """The lines of each block of commands below the heading of the page, in order."""
    text = (ROOT / page).read_text()
    (section,) = re.findall(rf"^## {re.escape(heading)}\n(.*?)^## ", text, re.MULTILINE | re.DOTALL)
    code_blocks = re.findall(r"^ *```\n(.*?)^ *```$", section, re.MULTILINE | re.DOTALL)
    return [textwrap.dedent(block).splitlines() for block in code_blocks]


def install() -> list[str]:
    """Return the commands that every host needs; the last line of their block runs the program already."""
    return blocks("One host")[0][:-1]
