"""A helper that delivers a sample notification."""

from __future__ import annotations

from orchestr8.errors import Unavailable
from orchestr8.master.notifications import message, webhooks
from orchestr8.master.notifications.delivery import deliver
from tests.support.notifications.channels import ENVELOPE, MAIL, notice_of, parsed


async def outcome(url, guard=None, notice=None, **keys):
    """Return "" if the message was delivered, or else what `notify test` would report."""
    settings = parsed({**(MAIL if url.startswith("smtp") else {}), "url": url, **keys})
    write = message.mail if settings.address.is_mail else webhooks.build_request
    try:
        error = await deliver(settings, write(settings, notice or notice_of("it is odd\n.\nQUIT"), ENVELOPE), guard)
    except Unavailable as failure:
        error = failure.message
    assert "127.0.0.1" not in error and "KEY" not in error
    return error
