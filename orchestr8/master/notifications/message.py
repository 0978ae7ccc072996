"""Format a notice as JSON for a webhook, or as an email. Pure.

A problem's cause may quote container output. Chat services interpret ``@channel``, ``<!everyone>`` and Markdown, so
such text goes in a code block, and characters that could close the block or mention users are replaced.
"""

from __future__ import annotations

import datetime as dt
import re
import textwrap
from collections.abc import Iterator
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import format_datetime

import msgspec

from orchestr8.master.notifications.channels import Settings
from orchestr8.master.notifications.decide import Notice
from orchestr8.problems import problem_json, subject_of

_CHAT_CHARS = 1_500  # for the problem list; some services accept only 2,000 characters in total
_MAIL_CHARS = 50_000
_LINE_CHARS = 600
_CAUSE_CHARS = 2_000
_INVISIBLE = re.compile(r"[\x00-\x1f\x7f-\x9f\u061c\u200b-\u200f\u2028-\u202e\u2066-\u2069]")
_DEFUSED = str.maketrans({"`": "'", "<": "\u2039", ">": "\u203a", "@": "@\u200b"})


class Envelope(msgspec.Struct, frozen=True, kw_only=True):
    """The sender and time of a message. ``page`` is the URL of the sending master's problems page."""

    id: str
    master: str
    page: str
    at: dt.datetime


def webhook_body(settings: Settings, notice: Notice, envelope: Envelope) -> bytes:
    block = _listing(notice, envelope.at, _CHAT_CHARS).translate(_DEFUSED)
    text = "\n".join(filter(None, (_headline(notice, envelope), block and f"```\n{block}\n```", envelope.page)))
    if settings.text_only:
        return msgspec.json.encode({"text": text})
    opened = ({**problem_json(id_, each), "cause": each.cause[:_CAUSE_CHARS]} for id_, each in notice.opened.items())
    closed = ({"id": id_, "subject": subject_of(e.hurts), **msgspec.to_builtins(e)} for id_, e in notice.closed.items())
    content = {"opened": list(opened), "closed": list(closed), "untold": notice.untold, "test": notice.is_test}
    return msgspec.json.encode({"text": text, **msgspec.structs.asdict(envelope), **content})


def mail(settings: Settings, notice: Notice, envelope: Envelope) -> bytes:
    """Return a plain-text email. Headers never contain text from a problem."""
    message, headline = EmailMessage(SMTP), _headline(notice, envelope)
    message["From"] = settings.sender
    message["To"] = ", ".join(settings.recipients)
    message["Subject"] = headline
    message["Date"] = format_datetime(envelope.at)
    message["Message-ID"] = f"<{envelope.id}@{settings.sender.rpartition('@')[2]}>"
    message["Auto-Submitted"] = "auto-generated"
    parts = (headline, _listing(notice, envelope.at, _MAIL_CHARS), envelope.page)
    message.set_content("\n\n".join(filter(None, parts)) + "\n", cte="quoted-printable")
    return message.as_bytes()


def _headline(notice: Notice, envelope: Envelope) -> str:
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


def _listing(notice: Notice, now: dt.datetime, max_chars: int) -> str:
    """Return one line per problem up to the size limit, followed by the number of omitted problems."""
    lines = []
    for line in _lines(notice, now):
        if (max_chars := max_chars - len(line) - 1) < 0:
            break
        lines.append(line)
    omitted = len(notice.opened) + len(notice.closed) - len(lines) + notice.untold
    return "\n".join([*lines, f"and {omitted} more"] if omitted else lines)


def _lines(notice: Notice, now: dt.datetime) -> Iterator[str]:
    for problem in notice.opened.values():
        cause = textwrap.shorten(problem.cause[:_CAUSE_CHARS], _LINE_CHARS // 2, placeholder=" ...")
        yield _one_line(f"{problem.severity}: {msgspec.structs.replace(problem, cause=cause).text(now)}")
    for reported in notice.closed.values():
        yield _one_line(f"resolved: {reported.hurts} ({reported.reason})")


def _one_line(text: str) -> str:
    return _INVISIBLE.sub(" ", text[:_LINE_CHARS])
