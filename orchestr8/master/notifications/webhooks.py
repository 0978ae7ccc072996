"""Build the HTTP request that delivers a notice to a webhook, in the format and within the limits of its service. Pure.

A problem's cause may quote container output. Chat services interpret ``@channel``, ``<!everyone>`` and Markdown, so
such text goes in an element without markup, and characters that could close a code block or mention users are replaced.

Sources: the documentation of each service; for Teams, the request that Alertmanager's msteamsv2 receiver sends.
"""

from __future__ import annotations

import base64
from collections.abc import Callable
from typing import Any

import msgspec

from orchestr8.master.notifications import formats
from orchestr8.master.notifications.channels import Settings
from orchestr8.master.notifications.decide import Notice
from orchestr8.master.notifications.formats import Address
from orchestr8.master.notifications.message import CAUSE_CHARS, EncodedNotice, Envelope, format_headline, list_problems
from orchestr8.problems import FAILURE, problem_json, subject_of

_TEXT_CHARS = 2_000  # Discord's limit, which also applies to its Slack-compatible endpoint
_TELEGRAM_CHARS = 4_096
_NTFY_BYTES = 4_000  # at 4,096 bytes, ntfy turns a message into an attachment or rejects it
_CARD_BYTES = 12_000  # Teams allows about 28 KB, measured in UTF-16 and including the rest of the card
_CARD_LINE_BYTES = 100  # the JSON around each line of a card
_DISCORD_SUPPRESS_EMBEDS = 1 << 2
_NTFY_PRIORITY_PARAMETERS = frozenset({"priority", "prio", "p"})
_DEFUSED = str.maketrans({"`": "'", "<": "\u2039", ">": "\u203a", "@": "@\u200b"})


def build_request(settings: Settings, notice: Notice, envelope: Envelope) -> EncodedNotice:
    request = _BUILDERS[settings.format](settings.address, notice, envelope)
    if not (settings.username or settings.password):
        return request
    login = base64.b64encode(f"{settings.username}:{settings.password}".encode(errors="surrogateescape")).decode()
    return msgspec.structs.replace(request, headers={**request.headers, "Authorization": f"Basic {login}"})


def _build_heartbeat(address: Address, notice: Notice, envelope: Envelope) -> EncodedNotice:
    """Not every monitoring service accepts a POST."""
    return EncodedNotice(body=b"", method="GET", path=address.path, headers={"Cache-Control": "no-cache"})


def _build_text(address: Address, notice: Notice, envelope: Envelope) -> EncodedNotice:
    return _json_request(address.path, {"text": _format_markdown(notice, envelope)})


def _build_json(address: Address, notice: Notice, envelope: Envelope) -> EncodedNotice:
    opened = (
        problem_json(id_, msgspec.structs.replace(each, cause=each.cause[:CAUSE_CHARS]))
        | ({"logLines": notice.logs[id_]} if id_ in notice.logs else {})
        for id_, each in notice.opened.items()
    )
    closed = ({"id": id_, "subject": subject_of(e.hurts), **msgspec.to_builtins(e)} for id_, e in notice.closed.items())
    content = {"opened": list(opened), "closed": list(closed), "untold": notice.untold, "test": notice.is_test}
    card = _card_fields(notice, envelope) if address.is_workflow else {}
    text = _format_markdown(notice, envelope)
    return _json_request(address.path, {"text": text, **msgspec.structs.asdict(envelope), **content, **card})


def _build_discord(address: Address, notice: Notice, envelope: Envelope) -> EncodedNotice:
    body = {
        "content": _format_markdown(notice, envelope),
        "allowed_mentions": {"parse": []},
        "flags": _DISCORD_SUPPRESS_EMBEDS,
    }
    # Without wait=true, Discord reports success even for a message that it does not save.
    return _json_request(_edit_query(address, remove={"wait"}, add=("wait=true",)), body)


def _build_teams(address: Address, notice: Notice, envelope: Envelope) -> EncodedNotice:
    """Teams' own flows post the card. ``text`` is for flows that were written for the formats json and text."""
    return _json_request(address.path, {**_card_fields(notice, envelope), "text": _format_markdown(notice, envelope)})


def _card_fields(notice: Notice, envelope: Envelope) -> dict[str, Any]:
    def measure(line: str) -> int:
        return len(msgspec.json.encode(_defuse(line))) + _CARD_LINE_BYTES

    lines = list_problems(notice, envelope.at, _CARD_BYTES, measure)
    card = {
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "body": [
            {"type": "TextBlock", "text": format_headline(notice, envelope), "weight": "Bolder", "wrap": True},
            # Unlike a TextBlock, a TextRun does not interpret Markdown.
            *({"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": _defuse(each)}]} for each in lines),
        ],
        "actions": [{"type": "Action.OpenUrl", "title": "Show problems", "url": envelope.page}],
        "msteams": {"width": "Full"},
    }
    attachment = {"contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": None, "content": card}
    return {"type": "message", "attachments": [attachment]}


def _build_ntfy(address: Address, notice: Notice, envelope: Envelope) -> EncodedNotice:
    headline = format_headline(notice, envelope)
    lines = list_problems(notice, envelope.at, _NTFY_BYTES, lambda line: len(line.encode()))
    headers = {"Content-Type": "text/plain; charset=utf-8", "X-Title": headline, "X-Click": envelope.page}
    has_failure = any(each.severity == FAILURE for each in notice.opened.values())
    if has_failure and _NTFY_PRIORITY_PARAMETERS.isdisjoint(address.parameters):
        headers["X-Priority"] = "high"
    return EncodedNotice(body=("\n".join(lines) or headline).encode(), path=address.path, headers=headers)


def _build_telegram(address: Address, notice: Notice, envelope: Envelope) -> EncodedNotice:
    headline, parameters = format_headline(notice, envelope), address.parameters
    block = _format_block(notice, envelope, _TELEGRAM_CHARS - _utf16_length(f"{headline}\n\n{envelope.page}"))
    body: dict[str, Any] = {
        "chat_id": parameters["chat_id"],
        "text": "\n".join(filter(None, (headline, block, envelope.page))),
        "link_preview_options": {"is_disabled": True},
    }
    if block:  # an entity needs no escaping, unlike a parse mode
        body["entities"] = [{"type": "pre", "offset": _utf16_length(headline) + 1, "length": _utf16_length(block)}]
    if "message_thread_id" in parameters:
        body["message_thread_id"] = int(parameters["message_thread_id"])
    return _json_request(_edit_query(address, remove={*body, "parse_mode"}), body)


def _format_markdown(notice: Notice, envelope: Envelope) -> str:
    headline = format_headline(notice, envelope)
    block = _format_block(notice, envelope, _TEXT_CHARS - _utf16_length(f"{headline}\n```\n\n```\n{envelope.page}"))
    return "\n".join(filter(None, (headline, block and f"```\n{block}\n```", envelope.page)))


def _format_block(notice: Notice, envelope: Envelope, max_chars: int) -> str:
    return _defuse("\n".join(list_problems(notice, envelope.at, max_chars, lambda line: _utf16_length(_defuse(line)))))


def _defuse(text: str) -> str:
    return text.translate(_DEFUSED)


def _utf16_length(text: str) -> int:
    """Return the length as the services count it: an emoji is two characters."""
    return len(text.encode("utf-16-le")) // 2


def _edit_query(address: Address, remove: set[str], add: tuple[str, ...] = ()) -> str:
    """Return the path with an edited query string. The remaining parameters keep their encoding."""
    kept = (each for each in address.path.partition("?")[2].split("&") if each and each.partition("=")[0] not in remove)
    query = "&".join((*kept, *add))
    return f"{address.bare_path}?{query}" if query else address.bare_path


def _json_request(path: str, body: dict[str, Any]) -> EncodedNotice:
    return EncodedNotice(body=msgspec.json.encode(body), path=path, headers={"Content-Type": "application/json"})


_BUILDERS: dict[str, Callable[[Address, Notice, Envelope], EncodedNotice]] = {
    formats.JSON: _build_json,
    formats.TEXT: _build_text,
    formats.DISCORD: _build_discord,
    formats.TEAMS: _build_teams,
    formats.NTFY: _build_ntfy,
    formats.TELEGRAM: _build_telegram,
    formats.HEARTBEAT: _build_heartbeat,
}
