"""Decide from a webhook's response whether the message was delivered. Pure.

Some services report an error with status 200, and any web page answers with 200, so the body is checked too. The body
is never quoted: it may repeat the URL's credentials, or come from a server that the channel's owner cannot reach.
"""

from __future__ import annotations

import contextlib
from typing import Any

import msgspec

from orchestr8.errors import Unavailable
from orchestr8.master.notifications.channels import Settings
from orchestr8.master.notifications.formats import DISCORD, FORMATS, JSON, NTFY, TEAMS, TELEGRAM, TEXT
from orchestr8.master.notifications.message import EncodedNotice

_TEAMS_CONNECTOR_ERROR = b"Webhook message delivery failed"
_DISCORD_FORUM_WITHOUT_THREAD = 220001
_LOGIN_HINT = "check the credentials; a username and password go in the URL, as in https://USER:PASSWORD@HOST/PATH"
_FORMAT_HINT = f"if the service expects another format, set --format to one of {', '.join(FORMATS)}"
_HINTS: dict[tuple[str, int], str] = {
    (JSON, 400): _FORMAT_HINT,
    (JSON, 415): _FORMAT_HINT,
    (JSON, 422): _FORMAT_HINT,
    (TEXT, 400): _FORMAT_HINT,
    (DISCORD, 401): "the token in the URL is wrong; copy the webhook's URL from Discord again",
    (DISCORD, 404): "the webhook does not exist; create a new one in Discord",
    (TEAMS, 400): "check that the workflow is turned on and that the URL is complete",
    (TEAMS, 401): "check that the URL is complete and that anyone may trigger the workflow",
    (NTFY, 403): "the topic needs a login that may publish; use https://USER:PASSWORD@HOST/TOPIC",
    (TELEGRAM, 400): "check chat_id and message_thread_id, and that the bot is a member of the chat",
    (TELEGRAM, 401): "the bot's token in the URL is wrong",
    (TELEGRAM, 403): "the bot may not write to this chat; add it to the chat, or unblock it",
    (TELEGRAM, 404): "the bot's token in the URL is wrong",
}


def check_response(settings: Settings, message: EncodedNotice, status: int, body: bytes) -> str:
    """Raise Unavailable if the message was not delivered. Return the flaw of a delivered message, or ""."""
    fields = _parse_object(body)
    if not 200 <= status < 300:
        raise Unavailable(f"the server responded with status {status}{_suggest_fix(settings.format, status, fields)}")
    if _reports_error(fields) or body.startswith(_TEAMS_CONNECTOR_ERROR):
        raise Unavailable(f"the server responded with status {status}, but reported that it dropped the message")
    is_from_ntfy = fields.get("event") == "message" and "topic" in fields
    is_confirmed = {
        DISCORD: status == 204 or "id" in fields,
        NTFY: is_from_ntfy,
        TELEGRAM: fields.get("ok") is True,
    }
    if not is_confirmed.get(settings.format, True):
        raise Unavailable(
            f"the server responded with status {status}, but did not confirm the message as the format "
            f"{settings.format} requires: check the URL, or set --format"
        )
    if is_from_ntfy and settings.format != NTFY and fields.get("message") == message.body.decode():
        return "the server is ntfy, which shows this format as raw JSON and can reject long alerts: use --format ntfy"
    return ""


def describe_unconfirmed(settings: Settings) -> str:
    """Return what a successful test leaves for the user to check, or ""."""
    if settings.format == TEAMS or settings.address.is_workflow:
        return (
            "Teams accepts a message before the workflow runs, so delivery is not confirmed. "
            "If the message does not appear, check the workflow's run history."
        )
    return ""


def _parse_object(body: bytes) -> dict[str, Any]:
    with contextlib.suppress(msgspec.MsgspecError, ValueError, RecursionError):
        return msgspec.json.decode(body, type=dict[str, Any])
    return {}


def _reports_error(fields: dict[str, Any]) -> bool:
    """Recognise the errors of Slack's and Telegram's APIs (ok), Rocket.Chat (success), DingTalk and WeCom (errcode)."""
    return fields.get("ok") is False or fields.get("success") is False or fields.get("errcode") not in (None, 0, "0")


def _suggest_fix(format_: str, status: int, fields: dict[str, Any]) -> str:
    if 300 <= status < 400:
        return ", and redirects are not followed"
    if format_ == DISCORD and fields.get("code") == _DISCORD_FORUM_WITHOUT_THREAD:
        return ": a forum channel needs a thread; add ?thread_id=ID to the URL"
    if hint := _HINTS.get((format_, status)):
        return f": {hint}"
    return {401: f": {_LOGIN_HINT}", 429: ": the service's rate limit was reached"}.get(status, "")
