"""The text of a notice, and its form as an email. Pure. webhooks.py has the formats of webhooks."""

from __future__ import annotations

import datetime as dt
import re
import textwrap
from collections.abc import Callable, Iterator, Mapping
from email.utils import format_datetime

import msgspec

from orchestr8.master.notifications.channels import Settings
from orchestr8.master.notifications.decide import Notice

_MAIL_CHARS = 50_000
_LINE_CHARS = 600
CAUSE_CHARS = 2_000
_REMAINDER_CHARS = 20  # room for the last line, which counts the omitted problems
_INVISIBLE = re.compile(r"[\x00-\x1f\x7f-\x9f\u061c\u200b-\u200f\u2028-\u202e\u2066-\u2069]")


class Envelope(msgspec.Struct, frozen=True, kw_only=True):
    """The sender and time of a message. ``page`` is the URL of the sending master's problems page."""

    id: str
    master: str
    page: str
    at: dt.datetime


class EncodedNotice(msgspec.Struct, frozen=True, kw_only=True):
    """An encoded notice. Only a webhook's message has a ``path`` and ``headers``, which may contain credentials."""

    body: bytes
    method: str = "POST"
    path: str = ""
    headers: Mapping[str, str] = {}

    def __repr__(self) -> str:
        return f"EncodedNotice({len(self.body)} bytes)"


def mail(settings: Settings, notice: Notice, envelope: Envelope) -> EncodedNotice:
    """Return a plain-text email. Headers never contain text from a problem."""
    from email import policy  # large, and most clusters send no mail
    from email.message import EmailMessage

    message, headline = EmailMessage(policy.SMTP), format_headline(notice, envelope)
    message["From"] = settings.sender
    message["To"] = ", ".join(settings.recipients)
    message["Subject"] = headline
    message["Date"] = format_datetime(envelope.at)
    message["Message-ID"] = f"<{envelope.id}@{settings.sender.rpartition('@')[2]}>"
    message["Auto-Submitted"] = "auto-generated"
    parts = (headline, "\n".join(list_problems(notice, envelope.at, _MAIL_CHARS, len)), envelope.page)
    message.set_content("\n\n".join(filter(None, parts)) + "\n", cte="quoted-printable")
    return EncodedNotice(body=message.as_bytes())


def format_headline(notice: Notice, envelope: Envelope) -> str:
    count = len(notice.opened)
    parts = [
        "this is a test notification" if notice.is_test else "",
        f"{count} new problem{'s' if count > 1 else ''}" if count else "",
        f"{len(notice.closed)} resolved" if notice.closed else "",
        f"this channel is working again after failing since {notice.failed_since:%Y-%m-%d %H:%M} UTC"
        if notice.failed_since
        else "",
    ]
    return f"orchestr8 on {envelope.master}: {', '.join(filter(None, parts))}"


def list_problems(notice: Notice, now: dt.datetime, max_size: int, measure: Callable[[str], int]) -> list[str]:
    """Return one line per problem, followed by the number of omitted problems or by the logs that still fit.

    Together with their line breaks, the lines have at most ``max_size`` in the unit of ``measure``.
    """
    lines, left = [], max_size - _REMAINDER_CHARS
    for line in _lines(notice, now):
        if (left := left - measure(line) - 1) < 0:
            break
        lines.append(line)
    omitted = len(notice.opened) + len(notice.closed) - len(lines) + notice.untold
    return [*lines, f"and {omitted} more"] if omitted else [*lines, *_log_lines(notice, left, measure)]


def _log_lines(notice: Notice, left: int, measure: Callable[[str], int]) -> Iterator[str]:
    """Yield the end of each log. The margin keeps a log line from passing for a problem."""
    for id_, problem in notice.opened.items():
        heading = _one_line(f"last log lines of {problem.hurts}:")
        lines = [_one_line(f"| {line}") for line in notice.logs.get(id_, ())]
        while lines and (size := sum(measure(line) + 1 for line in (heading, *lines))) > left:
            del lines[0]
        if lines:
            left -= size
            yield from (heading, *lines)


def _lines(notice: Notice, now: dt.datetime) -> Iterator[str]:
    for problem in notice.opened.values():
        cause = textwrap.shorten(problem.cause[:CAUSE_CHARS], _LINE_CHARS // 2, placeholder=" ...")
        yield _one_line(f"{problem.severity}: {msgspec.structs.replace(problem, cause=cause).text(now)}")
    for reported in notice.closed.values():
        yield _one_line(f"resolved: {reported.hurts} ({reported.reason})")


def _one_line(text: str) -> str:
    return _INVISIBLE.sub(" ", text[:_LINE_CHARS])
