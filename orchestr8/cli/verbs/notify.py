"""Add, list, test and remove the channels to which problems are told, for `orchestr8 notify`."""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

import click

from orchestr8.cli import output
from orchestr8.cli.cluster import Cluster, with_cluster
from orchestr8.cli.failures import Failure
from orchestr8.cli.files import read_text
from orchestr8.client.resources import with_query
from orchestr8.errors import BadRequest, Forbidden, NotFound

_PATH = "/orchestr8/v1/notifications"
_OF_CLUSTER = "kube-system"


@click.group(
    epilog="""\b
Examples:
  orchestr8 notify add chat https://chat.example.org/hooks/KEY            all problems of the cluster
  orchestr8 notify add team https://chat.example.org/hooks/KEY -n shop    those of one namespace
  orchestr8 notify add ops smtp://mail.example.org --to ops@example.org \\
      --from cluster@example.org --username cluster --password-file -
  orchestr8 notify test chat
"""
)
def notify() -> None:
    """Have problems told by webhook or mail when they open and close.

    Without -n a channel is one of the whole cluster.
    """


@notify.command()
@click.argument("name")
@click.argument("url")
@click.option("--to", "recipients", multiple=True, metavar="ADDRESS", help="Recipient of the mails.")
@click.option("--from", "sender", default="", metavar="ADDRESS", help="Sender of the mails.")
@click.option("--username", default="", metavar="NAME", help="Login at the mail server.")
@click.option(
    "--password-file", "password", type=read_text, metavar="FILE", help="File with the password of that login, or -."
)
@click.option("--ca-file", "authorities", type=read_text, metavar="FILE", help="The server's CA, if no public one.")
@click.option("--about", "namespaces", multiple=True, metavar="NAMESPACE", help="Tell only of these namespaces.")
@click.option("--failures-only", is_flag=True, help="Tell only of parts of the cluster itself that do not work.")
@click.option("--text-only", is_flag=True, help="Post only the field text, for services that refuse others.")
@with_cluster
def add(
    cluster: Cluster,
    name: str,
    url: str,
    recipients: tuple[str, ...],
    sender: str,
    username: str,
    password: str | None,
    authorities: str | None,
    namespaces: tuple[str, ...],
    failures_only: bool,
    text_only: bool,
) -> None:
    """Add a channel.

    URL is that of a webhook, smtp://HOST:587 (STARTTLS), smtps://HOST:465 (TLS) or smtp+plain://HOST:25. With - it is
    read from standard input.
    """
    keys = {
        "url": read_text(url) if url == "-" else url,
        "to": ",".join(recipients),
        "from": sender,
        "username": username,
        "password": password or "",
        "ca.crt": authorities or "",
        "namespaces": ",".join(namespaces),
        "severity": "failure" if failures_only else "",
        "format": "text" if text_only else "",
    }
    _ask(cluster, "POST", _path(cluster, name), keys)
    where = f" -n {cluster.namespace_asked}" if cluster.namespace_asked else ""
    click.echo(f"channel {name} added; try it: orchestr8 notify test {name}{where}")


@notify.command("list")
@click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format.")
@with_cluster
def list_(cluster: Cluster, output_format: str | None) -> None:
    """List the channels, of all namespaces unless one is named, and whether they work."""
    answer = _ask(cluster, "GET", with_query(_PATH, {"namespace": cluster.namespace_asked}))
    if output_format:
        output.show_object(answer, output_format)
    elif answer["channels"]:
        output.TextTable(["Namespace", "Name", "To", "About", "Last Told", "State"]).show(map(_row, answer["channels"]))
    else:
        click.echo("Nobody is told of problems: orchestr8 notify add NAME URL", err=True)


@notify.command()
@click.argument("name")
@with_cluster
def test(cluster: Cluster, name: str) -> None:
    """Have a master send a message to the channel now."""
    answer = _ask(cluster, "POST", f"{_path(cluster, name)}/test")
    if answer["error"]:
        raise Failure(
            f"master {answer['master']} could not send to channel {name}: {answer['error']}",
            "mend its server, or remove the channel and add it anew",
        )
    click.echo(f"channel {name} took a test message from master {answer['master']}")


@notify.command()
@click.argument("name")
@with_cluster
def remove(cluster: Cluster, name: str) -> None:
    """Remove a channel."""
    _ask(cluster, "DELETE", _path(cluster, name))
    click.echo(f"channel {name} removed")


def _path(cluster: Cluster, name: str) -> str:
    if not name or "/" in name:
        raise BadRequest("a channel's NAME is one word such as chat, and stands before the URL")
    return f"{_PATH}/{quote(cluster.namespace_asked or _OF_CLUSTER, safe='')}/{quote(name, safe='')}"


def _ask(cluster: Cluster, method: str, path: str, body: Any = None) -> Any:
    try:
        return cluster.api.request(method, path, body).json()
    except Forbidden as error:
        if cluster.namespace_asked:
            raise
        raise Forbidden(f"{error.message}; for the channels of one namespace, add -n NAMESPACE") from error
    except NotFound as error:
        if "could not find the requested resource" not in error.message:
            raise
        raise Failure("this master runs a version without notifications", "orchestr8 upgrade FILE") from error


def _row(channel: dict[str, Any]) -> list[str]:
    age = f"{output.age_of(channel['sentAt'])} ago" if channel["sentAt"] else "never"
    state = ": ".join(filter(None, (channel["state"], channel["error"])))
    return [channel["namespace"], channel["name"], channel["target"], channel["hears"], age, state]
