"""The secret by which a proxy recognises the masters' own checks of a site, and leaves them out of its log. Pure.

The source address would not do, because a tunnel or another proxy on the node can relay visitors from the same one.
"""

from __future__ import annotations

import hmac

from orchestr8.backup import key_sync
from orchestr8.store.command import Key
from orchestr8.store.view import View

SOURCE = Key("Secret", key_sync.NAMESPACE, key_sync.KEY_NAME)


def check_token(view: View) -> str:
    """Return "" until the cluster has its recovery key."""
    key = key_sync.shared_key(view)
    return hmac.new(key.secret, b"site check", "sha256").hexdigest()[:32] if key is not None else ""
