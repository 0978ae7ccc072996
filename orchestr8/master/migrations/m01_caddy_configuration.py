"""Delete the configuration of the Caddy proxies of 40eb196 and 175e209e, which holds private keys.

The ingress controller replaces their pods like any outdated proxy.
"""

from __future__ import annotations

from orchestr8.api.core.configuration import Secret
from orchestr8.master.migrations.migration import Migration
from orchestr8.store.view import View

_FIELD = "caddy.json"


def _convert(secret: Secret, _view: View) -> Secret | None:
    is_ours = (secret.metadata.namespace, secret.metadata.name) == ("kube-system", "orchestr8-ingress")
    return None if is_ours and _FIELD in secret.data else secret


MIGRATION = Migration(kinds=("Secret",), marker=_FIELD, convert=_convert)
