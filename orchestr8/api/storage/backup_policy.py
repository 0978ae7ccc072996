"""The annotations of a claim that control its scheduled backups. Pure."""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.workloads import schedule as cron
from orchestr8.errors import BadRequest

ENABLED = "orchestr8.io/backup"
SCHEDULE = "orchestr8.io/backup-schedule"
RETENTION = "orchestr8.io/backup-retention"
COMMAND = "orchestr8.io/backup-command"
CONTAINER = "orchestr8.io/backup-container"
_PERIODS = ("last", "hourly", "daily", "weekly", "monthly", "yearly")
_COMMAND_CHARS_MAX = 4_096
_ANY_DATE = dt.datetime(2024, 1, 1, tzinfo=dt.UTC)


class BackupPolicy(msgspec.Struct, frozen=True, kw_only=True):
    """How to back up a claim. Without ``keep``, the default retention applies."""

    keep: dict[str, int] | None = None
    command: tuple[str, ...] = ()
    container: str = ""


def read_policy(annotations: Mapping[str, str]) -> BackupPolicy:
    """Return a claim's policy. Raises BadRequest for an invalid value, which an earlier version may have stored."""
    values = {}
    for key, parse in _PARSERS.items():
        if key in annotations:
            try:
                values[key] = parse(annotations[key])
            except ValueError as error:
                raise BadRequest(f"the claim's annotation {key} is invalid: {error}") from error
    return BackupPolicy(
        keep=values.get(RETENTION), command=values.get(COMMAND, ()), container=values.get(CONTAINER, "")
    )


def is_opted_out(annotations: Mapping[str, str]) -> bool:
    return annotations.get(ENABLED) == "false"


def read_schedule(annotations: Mapping[str, str]) -> cron.Schedule | None:
    """Return the claim's schedule, or None for the default. An invalid schedule is reported by the next backup."""
    try:
        return _parse_schedule(annotations[SCHEDULE]) if SCHEDULE in annotations else None
    except ValueError:
        return None


def check_policy(errors: FieldErrors, old: Mapping[str, str], new: Mapping[str, str], path: str) -> None:
    """Validate the annotations that a write adds or changes. ``path`` leads to the claim's metadata."""
    for key, parse in _PARSERS.items():
        if key in new and new[key] != old.get(key):
            try:
                parse(new[key])
            except ValueError as error:
                shown = "(not shown)" if key == COMMAND else new[key]  # a command may contain a password
                errors.invalid(f"{path}.annotations[{key}]", shown, str(error))


def _parse_enabled(text: str) -> bool:
    if text not in ("true", "false"):
        raise ValueError('write "false" to turn scheduled backups off, or "true"')
    return text == "true"


def _parse_schedule(text: str) -> cron.Schedule:
    if text.startswith(("TZ=", "CRON_TZ=")):
        raise ValueError('backup schedules are in UTC: remove the time zone, as in "30 2 * * *"')
    schedule = cron.parse(text)
    if schedule.after(_ANY_DATE, dt.UTC) is None:
        raise ValueError(f'this date never occurs: choose another, or set {ENABLED} to "false"')
    return schedule


def _parse_retention(text: str) -> dict[str, int]:
    """Return a count for every period. Periods that the text omits keep nothing."""
    counts: dict[str, int] = {}
    for part in text.split(","):
        period, _, count = part.strip().partition("=")
        if period not in _PERIODS or period in counts or not re.fullmatch(r"[0-9]{1,4}", count):
            raise ValueError(f"write counts such as daily=7,weekly=4,monthly=6; the periods are {', '.join(_PERIODS)}")
        counts[period] = int(count)
    if not any(counts.values()):
        raise ValueError(f'at least one backup must be kept: raise a count, or set {ENABLED} to "false"')
    return dict.fromkeys(_PERIODS, 0) | counts


def _parse_command(text: str) -> tuple[str, ...]:
    """Parse a shell command, or a JSON array for images that have no shell."""
    words: tuple[str, ...] = ("/bin/sh", "-c", text)
    if re.match(r'\s*\[("|\s*\]|\s*"[^"]*"\s*,)', text):  # but `[ "$A" = b ] && ...` is a shell command
        try:
            words = msgspec.json.decode(text, type=tuple[str, ...])
        except msgspec.DecodeError as error:
            raise ValueError('write a JSON array of strings, such as ["pg_dump", "-f", "/data/dump.sql"]') from error
    if not text.strip() or not words or not words[0]:
        raise ValueError("the command is empty: write a command, or remove the annotation")
    if len(text) > _COMMAND_CHARS_MAX or any("\0" in word for word in words):
        raise ValueError(f"the command is over {_COMMAND_CHARS_MAX} characters or contains a NUL: call a script")
    return words


def _parse_container(text: str) -> str:
    if not re.fullmatch(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?", text):
        raise ValueError("write the name of a container in the pod that mounts the claim")
    return text


_PARSERS: dict[str, Callable[[str], Any]] = {
    ENABLED: _parse_enabled,
    SCHEDULE: _parse_schedule,
    RETENTION: _parse_retention,
    COMMAND: _parse_command,
    CONTAINER: _parse_container,
}
