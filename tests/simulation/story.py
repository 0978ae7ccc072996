"""Event log of a simulation run. Lines are formatted only when read, so that recording is cheap."""

from __future__ import annotations


class Violation(AssertionError):
    """An invariant was violated."""


class Story:
    def __init__(self) -> None:
        self._lines: list[tuple[float, str, tuple[object, ...]]] = []

    def record(self, now: float, line: str, *details: object) -> None:
        """Record a line that is later formatted with ``details`` using str.format."""
        self._lines.append((now, line, details))

    def text(self, last: int | None = None) -> str:
        """Return the log with one event per line, optionally limited to the ``last`` events."""
        lines = self._lines if last is None else self._lines[-last:]
        return "\n".join(f"{now:9.4f}  {line.format(*details) if details else line}" for now, line, details in lines)
