"""The `certificate acme` commands, which turn ACME on and off for the whole cluster."""

from __future__ import annotations

import click

from orchestr8.api.cluster.ingress_settings import LETS_ENCRYPT
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.cli.transport.http import MERGE

_SETTINGS = "/apis/orchestr8.io/v1/clustersettings/cluster"


@click.group("acme", epilog="\b\nExample:\n  orchestr8 certificate acme enable --email ops@example.org")
def acme_commands() -> None:
    """Obtain certificates from Let's Encrypt or another ACME server."""


@acme_commands.command()
@click.option("--acme-directory", metavar="URL", help="ACME server; default: the current one, or Let's Encrypt.")
@click.option("--email", metavar="ADDRESS", help="Contact address for the authority. For expiry alerts, use `notify`.")
@with_cluster
def enable(cluster: Cluster, acme_directory: str | None, email: str | None) -> None:
    """Obtain and renew a certificate for each site.

    This accepts the terms of the certificate authority.
    """
    if acme_directory == "":
        raise click.UsageError("--acme-directory must not be empty")
    current = cluster.api.get(_SETTINGS).get("spec", {}).get("ingress", {}).get("acme", {})
    directory = acme_directory or current.get("directory") or LETS_ENCRYPT
    _patch_acme(cluster, directory=directory, **({} if email is None else {"email": email or None}))
    echo(f"ACME is enabled with {directory}")


@acme_commands.command()
@with_cluster
def disable(cluster: Cluster) -> None:
    """Stop obtaining and renewing certificates."""
    _patch_acme(cluster, directory=None)
    echo("ACME is disabled, so its certificates are no longer renewed")


def _patch_acme(cluster: Cluster, **fields: str | None) -> None:
    cluster.api.request("PATCH", _SETTINGS, {"spec": {"ingress": {"acme": fields}}}, content_type=MERGE)
