"""Log searches across pods, and splitting a container's output into the matching lines. Pure."""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Callable, Mapping
from typing import NamedTuple

import msgspec

from orchestr8 import limits
from orchestr8.api.machinery import selectors
from orchestr8.api.pods.log_constants import LEVELS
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
# Matches klog's initial letter, an upper-case word, a word in brackets (as in nginx), or a word that starts the line.
_LEVEL_MARK = re.compile(rf"^([IWEF])\d{{4}} |\b({_WORDS.upper()})\b|(?i:[\[<]({_WORDS})[\]>]|^({_WORDS}):)")
_LEVEL_WITHIN_BYTES = 300
_COLOUR = re.compile(rb"\x1b\[[0-9;:]*m")
_TIME = re.compile(rb"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{1,9})?(?:Z|[+-]\d\d:\d\d)")


class LogLine(NamedTuple):
    """One log line, without its line ending.

    ``time`` is the timestamp as the container's monitor wrote it, and ``at`` is the same as a Unix timestamp. ``level``
    is one of LEVELS, or empty.
    """

    at: float
    time: str
    pod: str
    container: str
    level: str
    text: bytes


class LogSource(msgspec.Struct, frozen=True, tag="source"):
    """Announces that a container's log is now being read."""

    pod: str
    container: str
    node: str
    deleted: bool = False


class LogNote(msgspec.Struct, frozen=True, tag="note"):
    """A notice about missing lines. ``code`` is an error code, or empty if nothing failed."""

    message: str
    code: str = ""
    node: str = ""


class LogMessage(msgspec.Struct, frozen=True, omit_defaults=True):
    """One message from a worker. ``live`` means that all output from before the search has been sent.

    ``keeps_whole_logs`` is set in the first reply to a search for deleted pods. A 0.3.0 master warns without it.
    """

    lines: tuple[LogLine, ...] = ()
    events: tuple[LogSource | LogNote, ...] | None = None
    live: bool = False
    keeps_whole_logs: bool = False


class LogSearch(msgspec.Struct, frozen=True, kw_only=True):
    """A query for log lines. Times are Unix timestamps.

    ``namespace_uid`` distinguishes the namespace from an earlier one with the same name. ``tail_lines`` limits the
    matching lines per container, except for pods created at or after ``new_since``. ``after`` maps POD/CONTAINER to the
    time of the last line that an earlier stream delivered.
    """

    namespace: str
    namespace_uid: str
    pod: str = ""
    selector: str = ""
    cron_job: str = ""
    owned_jobs: tuple[str, ...] = ()  # a manual run of the CronJob can have any name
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
        """Return a predicate on a pod's name and labels for whether the search includes it. Raises BadRequest."""
        selector, job = selectors.parse_labels(self.selector), re.compile(rf"{re.escape(self.cron_job)}-\d+")

        def is_wanted(name: str, labels: Mapping[str, str]) -> bool:
            job_name = labels.get("job-name", "")
            matches_cron_job = not self.cron_job or job_name in self.owned_jobs or job.fullmatch(job_name) is not None
            return self.pod in ("", name) and matches_cron_job and selector.matches(labels)

        return is_wanted

    def wants_container(self, name: str, default: str) -> bool:
        return self.all_containers or name == (self.container or default)


def default_container(pod: Pod) -> str:
    named = pod.metadata.annotations.get(DEFAULT_CONTAINER, "")
    return named if any(each.name == named for each in pod.spec.all_containers) else pod.spec.containers[0].name


def level_of(text: bytes) -> str:
    """Return the log level near the start of a line (in JSON, in logfmt or as a word), or "" if there is none."""
    start = _decode_without_colour(text[:_LEVEL_WITHIN_BYTES])
    field = _LEVEL_FIELD.search(start)
    if field is not None and field[1].lower() in _LEVEL_OF:
        return _LEVEL_OF[field[1].lower()]
    mark = _LEVEL_MARK.search(start)
    return _LEVEL_OF.get(mark[mark.lastindex or 0].lower(), "") if mark is not None else ""


class LineReader:
    """Splits one container's timestamped output into lines and keeps those that match a search.

    An indented line, as in a stack trace, inherits the level of the line above. Matching ignores case and colour codes.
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
        *complete, self._rest = (self._rest + data).split(b"\n")
        return self._lines(complete) + (self.flush() if len(self._rest) > limits.LOG_LINE_BYTES else [])

    def flush(self) -> list[LogLine]:
        """Return the buffered partial line."""
        rest, self._rest = self._rest, b""
        return self._lines([rest] if rest else [])

    def _lines(self, stamped_lines: list[bytes]) -> list[LogLine]:
        lines = []
        for stamped in stamped_lines:
            time, _, text = stamped.partition(b" ")
            if _TIME.fullmatch(time):
                self._time = time
            else:  # continuation of a line that was too long, or that output on the other stream interrupted
                text = stamped
            if not text.startswith((b" ", b"\t")):
                self._unindented = text
            if self._match and self._match not in _decode_without_colour(text).casefold():
                continue
            level = level_of(text) or (level_of(self._unindented) if text is not self._unindented else "")
            if self._levels is None or level in self._levels:
                stamp = self._time.decode()
                if (at := _seconds(stamp)) >= self._not_before:
                    lines.append(LogLine(at, stamp, self._pod, self._container, level, text))
        return lines


def _decode_without_colour(text: bytes) -> str:
    return (_COLOUR.sub(b"", text) if b"\x1b" in text else text).decode(errors="replace")


def _seconds(stamp: str) -> float:
    try:
        return dt.datetime.fromisoformat(stamp).timestamp()
    except (ValueError, OverflowError):  # a continuation line that only looked like a timestamp
        return 0.0
