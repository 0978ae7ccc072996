"""Define a search in the logs of many pods, and cut a container's output into the lines that it asks for. Pure.

Masters and workers share these shapes: ``LogSearch`` is the params of the stream ``pod.log_lines``, ``LogMessage`` each
of its messages (docs/development/design/wire-protocol.md).
"""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Callable, Mapping
from typing import NamedTuple

import msgspec

from orchestr8 import limits
from orchestr8.api import selectors
from orchestr8.api.pods.log_terms import LEVELS
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import DEFAULT_CONTAINER

_LEVEL_WORDS = {
    "debug": ("trace", "debug", "dbg", "d", "10", "20"),
    "info": ("info", "information", "inf", "notice", "i", "30"),
    "warn": ("warn", "warning", "wrn", "w", "40"),
    "error": ("error", "err", "severe", "crit", "critical", "alert", "emerg", "fatal", "panic", "e", "f", "50", "60"),
}
_LEVEL_OF = {word: level for level, words in _LEVEL_WORDS.items() for word in words}
_WORDS = "|".join(word for word in _LEVEL_OF if len(word) > 2)
_LEVEL_FIELD = re.compile(r"""\b(?:level|lvl|severity|levelname)"?\s*[=:]\s*"?(\w+)""", re.IGNORECASE)
# The letter that klog begins with; a word in capitals; one in brackets, as nginx has it; one that begins the line.
_LEVEL_MARK = re.compile(rf"^([IWEF])\d{{4}} |\b({_WORDS.upper()})\b|(?i:[\[<]({_WORDS})[\]>]|^({_WORDS}):)")
_LEVEL_WITHIN_BYTES = 300
_COLOUR = re.compile(rb"\x1b\[[0-9;:]*m")
_TIME = re.compile(rb"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{1,9})?(?:Z|[+-]\d\d:\d\d)")


class LogLine(NamedTuple):
    """Holds one line without its end. ``time`` is as the container's monitor wrote it, ``at`` the same in seconds since
    the epoch. ``level`` is one of LEVELS, or empty."""

    at: float
    time: str
    pod: str
    container: str
    level: str
    text: bytes


class LogSource(msgspec.Struct, frozen=True, tag="source"):
    """Announces a container whose log is read from now on."""

    pod: str
    container: str
    node: str
    deleted: bool = False


class LogNote(msgspec.Struct, frozen=True, tag="note"):
    """Says what is missing from the lines. ``code`` is that of an error, or empty where nothing has failed."""

    message: str
    code: str = ""
    node: str = ""


class LogMessage(msgspec.Struct, frozen=True):
    """Holds one message of a worker. ``live``: all that had been written before the search began is sent."""

    lines: tuple[LogLine, ...] = ()
    events: tuple[LogSource | LogNote, ...] = ()
    live: bool = False


class LogSearch(msgspec.Struct, frozen=True, kw_only=True):
    """Says which lines of which pods are wanted. Times are seconds since the epoch.

    ``namespace_uid`` tells the namespace from an earlier one of the same name. ``tail_lines`` counts the lines of each
    container that pass the filters; it does not hold for pods made from ``new_since`` on. ``after`` has, by
    POD/CONTAINER, the last line that an earlier stream has delivered.
    """

    namespace: str
    namespace_uid: str
    pod: str = ""
    selector: str = ""
    cron_job: str = ""
    container: str = ""
    all_containers: bool = False
    match: str = ""
    level: str = ""
    since: float | None = None
    tail_lines: int | None = None
    new_since: float | None = None
    after: Mapping[str, float] = {}
    previous: bool = False
    deleted: bool = False
    follow: bool = False

    def pod_filter(self) -> Callable[[str, Mapping[str, str]], bool]:
        """Return a function that tells from a pod's name and labels whether it is wanted. Raises BadRequest."""
        selector, job = selectors.parse_labels(self.selector), re.compile(rf"{re.escape(self.cron_job)}-\d+")

        def is_wanted(name: str, labels: Mapping[str, str]) -> bool:
            is_of_cron_job = not self.cron_job or job.fullmatch(labels.get("job-name", "")) is not None
            return self.pod in ("", name) and is_of_cron_job and selector.matches(labels)

        return is_wanted

    def wants_container(self, name: str, default: str) -> bool:
        return self.all_containers or name == (self.container or default)


def default_container(pod: Pod) -> str:
    named = pod.metadata.annotations.get(DEFAULT_CONTAINER, "")
    return named if any(each.name == named for each in pod.spec.all_containers) else pod.spec.containers[0].name


def level_of(text: bytes) -> str:
    """Return the level that a line names near its start, in JSON, in logfmt or as a word; empty without one."""
    start = _plain(text[:_LEVEL_WITHIN_BYTES])
    field = _LEVEL_FIELD.search(start)
    if field is not None and field[1].lower() in _LEVEL_OF:
        return _LEVEL_OF[field[1].lower()]
    mark = _LEVEL_MARK.search(start)
    return _LEVEL_OF.get(mark[mark.lastindex or 0].lower(), "") if mark is not None else ""


class LineReader:
    """Cuts the output of one container, with the time before each line, into the lines that a search asks for.

    An indented line, as in a stack trace, has the level of the line above. The search ignores case and colour codes.
    """

    def __init__(self, search: LogSearch, pod: str, container: str, not_before: float | None) -> None:
        self._pod = pod
        self._container = container
        self._not_before = not_before or 0.0
        self._match = search.match.casefold()
        self._levels = LEVELS[LEVELS.index(search.level) :] if search.level in LEVELS else None
        self._rest = b""
        self._time = b"1970-01-01T00:00:00Z"
        self._unindented = b""

    def feed(self, data: bytes) -> list[LogLine]:
        *whole, self._rest = (self._rest + data).split(b"\n")
        return self._lines(whole) + (self.flush() if len(self._rest) > limits.LOG_LINE_BYTES else [])

    def flush(self) -> list[LogLine]:
        """Return what has come of a line that has no end yet."""
        rest, self._rest = self._rest, b""
        return self._lines([rest] if rest else [])

    def _lines(self, stamped_lines: list[bytes]) -> list[LogLine]:
        lines = []
        for stamped in stamped_lines:
            time, _, text = stamped.partition(b" ")
            if _TIME.fullmatch(time):
                self._time = time
            else:  # the rest of a line that was too long, or that the other of stdout and stderr broke into
                text = stamped
            if not text.startswith((b" ", b"\t")):
                self._unindented = text
            if self._match and self._match not in _plain(text).casefold():
                continue
            level = level_of(text) or (level_of(self._unindented) if text is not self._unindented else "")
            if self._levels is None or level in self._levels:
                stamp = self._time.decode()
                if (at := _seconds(stamp)) >= self._not_before:
                    lines.append(LogLine(at, stamp, self._pod, self._container, level, text))
        return lines


def _plain(text: bytes) -> str:
    return (_COLOUR.sub(b"", text) if b"\x1b" in text else text).decode(errors="replace")


def _seconds(stamp: str) -> float:
    try:
        return dt.datetime.fromisoformat(stamp).timestamp()
    except (ValueError, OverflowError):  # the rest of a line began with something like a time
        return 0.0
