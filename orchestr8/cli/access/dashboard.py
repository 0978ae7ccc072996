"""The `dashboard` command, and the login links that `up` and `run` print."""

from __future__ import annotations

import click

from orchestr8 import limits
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.util.dashboard_urls import object_page, page_address

_MINUTES = limits.LOGIN_LINK_SECONDS // 60


@click.command(
    epilog=f"""\b
Examples:
  orchestr8 dashboard                     # Link to the applications and problems
  orchestr8 dashboard deploy/web -n shop  # Link to one object
  xdg-open "$(orchestr8 dashboard)"       # Open the dashboard in a browser
  orchestr8 dashboard --host ops.example.org

The link works once and expires after {_MINUTES} minutes. Anyone who opens it gets your permissions.
"""
)
@click.argument("words", nargs=-1, metavar="[KIND/NAME]")
@click.option("--host", metavar="HOSTNAME", help="Serve the dashboard and git webhooks under this host name.")
@click.option("--webhook-only", is_flag=True, help="With --host, serve only git webhooks.")
@click.option("--acme-directory", metavar="URL", help="With --host, also set the cluster's ACME server.")
@click.option("--remove-host", is_flag=True, help="Stop serving the host name.")
@with_cluster
def dashboard(
    cluster: Cluster,
    words: tuple[str, ...],
    host: str | None,
    webhook_only: bool,
    acme_directory: str | None,
    remove_host: bool,
) -> None:
    """Print a login link for the web dashboard.

    Browsers and git servers do not trust the cluster's CA. With --host, the Ingress proxies serve them with an ACME
    certificate instead. Everyone who can reach the proxies can then reach the login page and the API.
    """
    if sum((bool(words), host is not None, remove_host)) > 1:
        raise click.UsageError("specify only one of KIND/NAME, --host and --remove-host")
    if host is None and (webhook_only or acme_directory):
        raise click.UsageError("--webhook-only and --acme-directory require --host")
    if host is not None or remove_host:
        from orchestr8.cli.access.public_host import remove_public_host, serve_public_host  # links need neither

        if host is None:
            remove_public_host(cluster)
        else:
            serve_public_host(cluster, host, acme_directory or "", is_webhook_only=webhook_only)
        return
    page: tuple[str, ...] = ()
    if words:
        item, *more = cluster.items(words)
        if more or not item.name:
            raise BadRequest("specify at most one object, such as deploy/web")
        namespace = cluster.namespace if item.resource.namespaced else ""
        page = object_page(item.resource.kind, namespace, item.name, item.resource.group)
    click.echo(login_link(cluster, *page))
    echo(f"The link works once, expires after {_MINUTES} minutes and grants your permissions.", err=True)


def login_link(cluster: Cluster, *page: str) -> str:
    """Return a login link for a dashboard page. Raises API errors."""
    link = cluster.api.request("POST", "/orchestr8/v1/session/link").json()
    return page_address(link.get("publicUrl") or cluster.external_server(), *page, login_code=link["code"])


def link_line(cluster: Cluster, *page: str) -> str:
    """Return a line with a login link. Print it only on a terminal, so that the link is not logged.

    Errors are returned as text, because they must not fail a command that has succeeded.
    """
    try:
        return f"In the dashboard (works once): {login_link(cluster, *page)}"
    except Orchestr8Error as error:
        return f"Cannot create a dashboard link: {error.message}"
