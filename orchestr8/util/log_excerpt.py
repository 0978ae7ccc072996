"""Cut a container's log down to the few lines that are shown with a crash. Pure."""

from __future__ import annotations

import re

from orchestr8.util.terminal_text import sanitized

EXCERPT_LINES = 10
EXCERPT_READ_BYTES = 256 * 1024
_LINE_CHARS = 200
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")


def log_excerpt(log: bytes) -> list[str]:
    """Return the last lines that are not blank, shortened and without colours or control characters."""
    lines = [line for line in _COLOUR.sub("", log.decode(errors="replace")).splitlines() if line.strip()]
    return [
        sanitized(line[:_LINE_CHARS].replace("\t", "  ")) + ("..." if len(line) > _LINE_CHARS else "")
        for line in lines[-EXCERPT_LINES:]
    ]
