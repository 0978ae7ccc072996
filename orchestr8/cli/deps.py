"""The clock and the randomness of a command. A simulation passes its own as the ``obj`` of click's context."""

from __future__ import annotations

import datetime as dt
import os
import time
from collections.abc import Callable
from typing import NamedTuple

import click


class BlockingClock:
    """The host's clock, for code that runs outside an event loop."""

    def monotonic_seconds(self) -> float:
        return time.monotonic()

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def now(self) -> dt.datetime:
        """Return the wall time as an aware UTC time."""
        return dt.datetime.now(dt.UTC)


class CommandDeps(NamedTuple):
    """``random_bytes`` provides keys and passwords, so outside a simulation it must be cryptographically secure."""

    clock: BlockingClock = BlockingClock()
    random_bytes: Callable[[int], bytes] = os.urandom


def command_deps() -> CommandDeps:
    """Return what the caller of the command line has passed in, or else the host's clock and randomness."""
    context = click.get_current_context(silent=True)
    return (context.find_object(CommandDeps) if context is not None else None) or CommandDeps()
