"""The `dashboard` command, and the login links that `up` and `run` print."""

from __future__ import annotations

import click

from orchestr8 import limits
from orchestr8.cli.cluster import Cluster, with_cluster
from orchestr8.cli.display.wrapping import echo
from orchestr8.errors import BadRequest, Forbidden, NotFound, Orchestr8Error
from orchestr8.util.dashboard_urls import object_page, page_address

_MINUTES = limits.LOGIN_LINK_SECONDS // 60


@click.command(
    epilog=f"""\b
Examples:
  orchestr8 dashboard                     # Link to the cluster's problems
  orchestr8 dashboard deploy/web -n shop  # Link to one object
  xdg-open "$(orchestr8 dashboard)"       # Open the dashboard in a browser

The link works once and expires after {_MINUTES} minutes. Anyone who opens it gets your permissions.
"""
)
@click.argument("words", nargs=-1, metavar="[KIND/NAME]")
@with_cluster
def dashboard(cluster: Cluster, words: tuple[str, ...]) -> None:
    """Print a login link for the web dashboard."""
    page: tuple[str, ...] = ()
    if words:
        item, *more = cluster.items(words)
        if more or not item.name:
            raise BadRequest("specify at most one object, such as deploy/web")
        page = object_page(item.resource.kind, cluster.namespace if item.resource.namespaced else "", item.name)
    click.echo(login_link(cluster, *page))
    echo(f"The link works once, expires after {_MINUTES} minutes and grants your permissions.", err=True)


def login_link(cluster: Cluster, *page: str) -> str:
    """Return a login link for a dashboard page. Raises API errors."""
    try:
        code = cluster.api.request("POST", "/orchestr8/v1/session/link").json()["code"]
    except (NotFound, Forbidden) as error:
        if isinstance(error, Forbidden) and "cannot post path" not in error.message:
            raise
        raise NotFound(
            f"{cluster.api.server} runs an older version without the dashboard: orchestr8 upgrade FILE"
        ) from error
    return page_address(cluster.external_server(), *page, login_code=code)


def link_line(cluster: Cluster, *page: str) -> str:
    """Return a line with a login link. Print it only on a terminal, so that the link is not logged.

    Errors are returned as text, because they must not fail a command that has succeeded.
    """
    try:
        return f"In the dashboard (works once): {login_link(cluster, *page)}"
    except Orchestr8Error as error:
        return f"Cannot create a dashboard link: {error.message}"
