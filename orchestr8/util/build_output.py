"""Split the output of a build into lines for display. Pure."""

from __future__ import annotations

import re

_IMAGE_ID = re.compile(r"^(--> Using cache [0-9a-f]{12})[0-9a-f]{52}$")
_PENDING_CHARS = 4096  # of output without a newline, such as a progress bar


class BuildOutput:
    def __init__(self) -> None:
        self._pending = ""

    def add(self, text: str) -> list[str]:
        """Return the lines that ``text`` completes. An empty text also returns an incomplete line."""
        *lines, self._pending = (self._pending + text).split("\n")
        if self._pending and (not text or len(self._pending) > _PENDING_CHARS):
            lines, self._pending = [*lines, self._pending], ""
        return [_IMAGE_ID.sub(r"\1", line.rstrip("\r")) for line in lines]
