"""A helper that delivers a sample notification."""

from __future__ import annotations

from orchestr8.errors import Unavailable
from orchestr8.master.notifications import message
from orchestr8.master.notifications.delivery import deliver
from tests.support.notifications.channels import ENVELOPE, MAIL, notice_of, parsed


async def outcome(url, guard=None, **keys):
    """Return "" if the message was accepted, or else the error message."""
    settings = parsed({**(MAIL if url.startswith("smtp") else {}), "url": url, **keys})
    write = message.mail if settings.address.is_mail else message.webhook_body
    try:
        await deliver(settings, write(settings, notice_of("it is odd\n.\nQUIT"), ENVELOPE), guard)
    except Unavailable as error:
        assert "127.0.0.1" not in error.message and "KEY" not in error.message
        return error.message
    return ""
