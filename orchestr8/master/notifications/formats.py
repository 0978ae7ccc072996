"""The formats of a webhook's messages, and the URLs that imply each format. Pure."""

from __future__ import annotations

import re
from typing import NamedTuple
from urllib.parse import parse_qsl, unquote

JSON, TEXT, DISCORD, TEAMS, NTFY, TELEGRAM = FORMATS = ("json", "text", "discord", "teams", "ntfy", "telegram")
HEARTBEAT = "heartbeat"  # an empty request instead of alerts
HTTP, HTTPS = "http", "https"
# The paths of Discord and Telegram are distinctive, so they also identify relays and compatible servers.
_DISCORD_PATH = re.compile(r"/api(?:/v[0-9]+)?/webhooks/[0-9]+/[^/]+/?")
_TELEGRAM_PATH = re.compile(r"/bot[0-9]+:[\w-]+(?:/test)?/sendmessage", re.IGNORECASE)
_WORKFLOW_HOST = re.compile(r".+\.(?:logic\.azure\.(?:com|us|cn)|api\.powerplatform\.com)\.?")
_NTFY_TEMPLATE_PARAMETERS = frozenset({"template", "tpl"})


class Address(NamedTuple):
    """The parts of a channel's ``url``, without the username and password. ``path`` includes the query string."""

    scheme: str
    host: str
    port: int
    path: str

    def __repr__(self) -> str:
        return f"Address({self.scheme}, {self.host}, {self.port})"  # the path is usually a credential

    @property
    def is_mail(self) -> bool:
        return self.scheme not in (HTTP, HTTPS)

    @property
    def is_workflow(self) -> bool:
        """Return whether the URL triggers a Power Automate flow, such as one that Teams Workflows created."""
        return bool(_WORKFLOW_HOST.fullmatch(self.host))

    @property
    def bare_path(self) -> str:
        return self.path.partition("?")[0]

    @property
    def parameters(self) -> dict[str, str]:
        return dict(parse_qsl(self.path.partition("?")[2]))


def select_format(address: Address, requested: str) -> str:
    """Return the format of a webhook. ``requested`` is the channel's ``format`` key, or "" to detect the format."""
    if address.is_workflow and requested in ("", TEXT):
        return TEAMS  # Teams silently drops a message without a card, and this format also has the text field
    if requested:
        return requested
    if _DISCORD_PATH.fullmatch(address.bare_path):
        return DISCORD
    if address.host == "api.telegram.org" or _TELEGRAM_PATH.fullmatch(unquote(address.bare_path)):
        return TELEGRAM
    # With a template, ntfy builds the notification from the fields of a JSON body.
    if address.host.startswith("ntfy.") and _NTFY_TEMPLATE_PARAMETERS.isdisjoint(address.parameters):
        return NTFY
    return JSON


def check_url(address: Address, format_: str) -> str:
    """Return why the service cannot deliver messages that are sent to this URL, or ""."""
    if format_ == NTFY and address.bare_path == "/":
        return "ntfy needs a topic: use https://HOST/TOPIC"
    if format_ == TELEGRAM:
        parameters = address.parameters
        if not address.bare_path.lower().endswith("/sendmessage") or "chat_id" not in parameters:
            return "Telegram needs a bot and a chat: use https://api.telegram.org/botTOKEN/sendMessage?chat_id=CHAT"
        if not re.fullmatch(r"[0-9]{1,18}", parameters.get("message_thread_id", "0")):
            return "message_thread_id must be a number"
    return ""
