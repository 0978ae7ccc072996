"""Logging setup: one structlog processor chain for all roles, with console output on a terminal and JSON otherwise.

Under systemd, each line starts with ``<N>``, the priority that the journal reads. The keys role and node are bound for
a whole role; pod, uid, term and revision are added where they apply. Each message is logged at most ten times a minute,
and further occurrences are only counted.
"""

from __future__ import annotations

import logging
import sys
import time
from collections.abc import Callable, MutableMapping
from typing import Any

import structlog

from orchestr8.util.terminal_text import sanitized, with_colours

SAME_MESSAGE_PER_MINUTE = 10
_VALUE_CHARS_MAX = 4_000
_TRACKED_MESSAGES_MAX = 1_000

_LEVELS = {"debug": 10, "info": 20, "warning": 30, "error": 40}
_JOURNAL_PRIORITY = {"debug": 7, "info": 6, "warning": 4, "error": 3, "critical": 2}

Event = MutableMapping[str, Any]


def configure(*, level: str, format: str, journal: bool, **bound: str) -> None:
    """Set up this process's logging to stderr. ``level`` and ``format`` are those of ``config.LogSection``."""
    console = format == "console" or (format == "auto" and sys.stderr.isatty())
    render: list[Any]
    if console:
        # If rich is installed, the default traceback shows local variables, which may hold Secrets.
        console = structlog.dev.ConsoleRenderer(
            colors=sys.stderr.isatty(), exception_formatter=structlog.dev.plain_traceback
        )
        render = [_sanitize_values, console, _with_colours]
    else:
        render = [structlog.processors.format_exc_info, structlog.processors.JSONRenderer()]
        if journal:
            render.append(_JournalPrefix())
    structlog.configure(
        processors=[
            structlog.contextvars.merge_contextvars,
            structlog.processors.add_log_level,
            RateLimit(time.monotonic),
            _truncate_values,
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            *render,
        ],
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
        cache_logger_on_first_use=False,
    )
    set_level(level)
    logging.basicConfig(level=logging.WARNING, stream=sys.stderr, format="%(name)s: %(message)s")
    structlog.contextvars.clear_contextvars()
    structlog.contextvars.bind_contextvars(**bound)


def set_level(level: str) -> None:
    """Change the level from the next message on. ``level`` is that of ``config.LogSection``."""
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(_LEVELS[level]))


def get_logger(**bound: Any) -> structlog.typing.FilteringBoundLogger:
    logger: structlog.typing.FilteringBoundLogger = structlog.get_logger(**bound)
    return logger


def _truncate_values(logger: Any, method: str, event: Event) -> Event:
    """Truncate long values, because unauthenticated clients control some of the text that is logged."""
    for key, value in event.items():
        if isinstance(value, str) and len(value) > _VALUE_CHARS_MAX:
            event[key] = f"{value[:_VALUE_CHARS_MAX]}... ({len(value)} characters)"
    return event


def _sanitize_values(logger: Any, method: str, event: Event) -> Event:
    return {key: sanitized(value) if isinstance(value, str) else value for key, value in event.items()}


def _with_colours(logger: Any, method: str, text: str) -> str:
    return with_colours(text)


class RateLimit:
    """Drops a message that repeats more than ``SAME_MESSAGE_PER_MINUTE`` times in a minute.

    Its next logged occurrence reports how many were dropped.
    """

    def __init__(self, monotonic_seconds: Callable[[], float]) -> None:
        self._monotonic_seconds = monotonic_seconds
        self._seen: dict[tuple[str, str], tuple[float, int]] = {}

    def __call__(self, logger: Any, method: str, event: Event) -> Event:
        now = self._monotonic_seconds()
        key = (method, str(event.get("event")))
        started, count = self._seen.get(key, (now, 0))
        if now - started >= 60:
            if count > SAME_MESSAGE_PER_MINUTE:
                event["suppressed"] = count - SAME_MESSAGE_PER_MINUTE
            started, count = now, 0
        if len(self._seen) >= _TRACKED_MESSAGES_MAX:
            self._seen.clear()
        self._seen[key] = (started, count + 1)
        if count >= SAME_MESSAGE_PER_MINUTE:
            raise structlog.DropEvent
        return event


class _JournalPrefix:
    def __call__(self, logger: Any, method: str, text: str) -> str:
        return f"<{_JOURNAL_PRIORITY.get(method, 6)}>{text}"
