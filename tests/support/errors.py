"""Injects bugs, and makes a test fail if an error boundary has hidden any other, here or in a lab's processes."""

from __future__ import annotations

import contextlib
import inspect
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import trio

from orchestr8 import error_boundary

_checked_bytes: dict[Path, int] = {}


class Bug:
    """Makes a function raise, as from a nursery, whenever ``marker`` appears in its arguments, until ``is_fixed``.

    ``times`` records when it has raised.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch, owner: object, name: str, marker: str = "") -> None:
        self.is_fixed = False
        self.times: list[float] = []
        original = getattr(owner, name)
        # "bad" can also be part of a UID or a memory address.
        pattern = re.compile("(?<![0-9a-f])bad(?![0-9a-f])" if marker == "bad" else re.escape(marker))

        def call(*arguments: Any, **options: Any) -> Any:
            if not self.is_fixed and pattern.search(repr((arguments, options))):
                self.times.append(trio.current_time())
                raise ExceptionGroup("injected", [RecursionError("a secret")])
            return original(*arguments, **options)

        async def call_async(*arguments: Any, **options: Any) -> Any:
            return await call(*arguments, **options)

        monkeypatch.setattr(owner, name, call_async if inspect.iscoroutinefunction(original) else call)


class UnexpectedErrors:
    """The errors that boundaries have caught, each with the name of its task."""

    def __init__(self) -> None:
        self.caught: list[tuple[str, Exception]] = []

    def take(self) -> list[str]:
        """Accept the errors so far as injected, and return the names of their tasks."""
        caught, self.caught = self.caught, []
        return [task for task, _ in caught]


@contextlib.contextmanager
def recording_errors() -> Iterator[UnexpectedErrors]:
    """Record the errors of all boundaries. At the end, raise if any was not taken."""
    errors, log_error = UnexpectedErrors(), error_boundary.log_error

    def record(task: str, error: Exception, context: dict[str, object]) -> None:
        errors.caught.append((task, error))
        log_error(task, error, context)

    with mock.patch.object(error_boundary, "log_error", record):
        try:
            yield errors
        finally:
            if errors.caught:  # probably also the cause of any other failure
                task, error = errors.caught[0]
                raise AssertionError(f"{error_boundary.LOG_PREFIX}{task}: {error!r}") from error


def check_logs(directory: Path) -> None:
    """Raise if a log in the directory has reported an unexpected error since the previous check."""
    found = []
    for path in sorted(directory.glob("*.log")):
        with path.open("rb") as file:
            file.seek(_checked_bytes.get(path, 0))
            found += [(path.name, line) for line in file if f'"event": "{error_boundary.LOG_PREFIX}'.encode() in line]
            _checked_bytes[path] = file.tell()
    assert not found, "\n".join(f"{name}: {line.decode(errors='replace')}" for name, line in found[:5])
