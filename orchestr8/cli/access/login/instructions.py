"""The instructions that an administrator needs after configuring single sign-on."""

from __future__ import annotations

import shlex
from contextlib import suppress

from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import Orchestr8Error
from orchestr8.util.dashboard_urls import DASHBOARD_PATH


def login_instructions(cluster: Cluster) -> list[str]:
    """Return lines with the redirect URIs to register at the provider, and the login command for users."""
    from orchestr8.cli.access.login import flows, server_trust
    from orchestr8.cli.transport import sso_api
    from orchestr8.pki import ca

    server = cluster.external_server()
    servers = dict.fromkeys([server, *(each for each in cluster.access.servers if "//127.0.0.1:" not in each)])
    uris = [*(f"{each}{DASHBOARD_PATH}/" for each in servers), *map(flows.redirect_uri, flows.DEFAULT_PORTS)]
    bundle = cluster.access.ca_pem or b""
    with suppress(Orchestr8Error):  # during a CA rotation, only the masters know which CA they currently present
        bundle = bundle and sso_api.fetch_status(cluster.access).certificate_authority.encode()
    option = "".join(
        f" --ca-fingerprint {shlex.quote(server_trust.fingerprint_of(each))}" for each in ca.split_bundle(bundle)[:1]
    )
    return [
        "Register these redirect URIs at the provider:",
        *(f"  {uri}" for uri in uris),
        "Users log in with:",
        f"  orchestr8 login {shlex.quote(server)}{option}",
    ]
