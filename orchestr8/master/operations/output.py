"""The bounded output that an operation keeps in its status, so that a client can read it through any master. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from orchestr8.api.operation import BUILD_LOG, POD_LOG, OutputLine

_LINE_CHARS, _LINE_OVERHEAD_CHARS = 4_096, 20
_KEPT_CHARS = 32_768  # for logs, and again for other lines, so that a noisy log cannot displace a warning


def with_lines(output: Sequence[OutputLine], kind: str, texts: Iterable[str]) -> tuple[OutputLine, ...]:
    """Return the output with more lines, and without the oldest ones that no longer fit."""
    first = output[-1].number + 1 if output else 0
    lines = [*output, *(OutputLine(number, kind, text[:_LINE_CHARS]) for number, text in enumerate(texts, first))]
    kept, chars = [], {True: 0, False: 0}
    for line in reversed(lines):
        is_log = line.kind in (BUILD_LOG, POD_LOG)
        chars[is_log] += len(line.text) + _LINE_OVERHEAD_CHARS
        if chars[is_log] <= _KEPT_CHARS:
            kept.append(line)
    return tuple(reversed(kept))
