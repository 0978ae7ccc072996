"""Sample notification channels and notices."""

from __future__ import annotations

import base64

from orchestr8.master.notifications import message
from orchestr8.master.notifications.channels import SECRET_TYPE, parse_settings
from orchestr8.master.notifications.decide import Notice
from orchestr8.problems import Problem, by_id
from tests.support.problems.listing import NOW, made

HOOK = {"url": "https://chat.example.org/hooks/KEY"}
DISCORD = "https://discord.com/api/webhooks/1/KEY"
TEAMS = "https://prod-1.westus.logic.azure.com/workflows/1/triggers/manual/paths/invoke?sp=%2Ftriggers&sig=KEY"
NTFY = "https://ntfy.sh/KEY"
TELEGRAM = "https://api.telegram.org/bot1:KEY/sendMessage?chat_id=-100"
MAIL = {"url": "smtp://mail.example.org", "to": "ops@example.org, dev@example.org", "from": "cluster@example.org"}
ENVELOPE = message.Envelope(id="1", master="m1", page="https://m1:6443/ui/#/problems", at=NOW)


def parsed(keys, namespace="kube-system"):
    return parse_settings(namespace, {key: text.encode() for key, text in keys.items()})


def secret(name, namespace="shop", **keys):
    data = {key: base64.b64encode(text.encode()).decode() for key, text in (keys or HOOK).items()}
    return made("Secret", name, {"namespace": namespace}, type=SECRET_TYPE, data=data)


def notice_of(*causes):
    problems = [Problem(reason="Odd", cause=each, hurts=f"pod a/p{n}", remedy="wait") for n, each in enumerate(causes)]
    return Notice(opened=by_id(problems))
