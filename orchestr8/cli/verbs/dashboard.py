"""Print a link that logs a browser in, for `orchestr8 dashboard`, `up` and `run`."""

from __future__ import annotations

from urllib.parse import urlsplit

import click

from orchestr8 import limits
from orchestr8.cli.cluster import Cluster, with_cluster
from orchestr8.dashboard_addresses import object_page, page_address
from orchestr8.errors import BadRequest, Forbidden, NotFound, Orchestr8Error

_MINUTES = limits.LOGIN_LINK_SECONDS // 60


@click.command(
    epilog=f"""\b
Examples:
  orchestr8 dashboard                      the problems of the cluster
  orchestr8 dashboard deploy/web -n shop   the page of one object
  xdg-open "$(orchestr8 dashboard)"

The link works once, within {_MINUTES} minutes. Whoever opens it has the rights of your kubeconfig.
"""
)
@click.argument("words", nargs=-1, metavar="[KIND/NAME]")
@with_cluster
def dashboard(cluster: Cluster, words: tuple[str, ...]) -> None:
    """Print a link that logs you in to the dashboard."""
    page: tuple[str, ...] = ()
    if words:
        item, *more = cluster.items(words)
        if more or not item.name:
            raise BadRequest("name one object, such as deploy/web, or none")
        page = object_page(item.resource.kind, cluster.namespace if item.resource.namespaced else "", item.name)
    click.echo(login_link(cluster, *page))
    click.echo(f"The link works once, within {_MINUTES} minutes, and has your rights.", err=True)


def login_link(cluster: Cluster, *page: str) -> str:
    """Return a link to the page. Raises the API's errors."""
    try:
        code = cluster.api.request("POST", "/orchestr8/v1/session/link").json()["code"]
    except (NotFound, Forbidden) as error:
        if isinstance(error, Forbidden) and "cannot post path" not in error.message:
            raise
        raise NotFound(f"{cluster.api.server} has no dashboard yet: orchestr8 upgrade FILE") from error
    # On a master the kubeconfig begins with this host itself, but the browser is most often on another one.
    server = cluster.api.server
    if urlsplit(server).hostname == "127.0.0.1":
        server = next((each for each in cluster.access.servers if urlsplit(each).hostname != "127.0.0.1"), server)
    return page_address(server, *page, login_code=code)


def link_line(cluster: Cluster, *page: str) -> str:
    """Return a line for a terminal, where no log keeps the link. A command that worked must not fail for it."""
    try:
        return f"In the dashboard (works once): {login_link(cluster, *page)}"
    except Orchestr8Error as error:
        return f"No link to the dashboard: {error.message}"
