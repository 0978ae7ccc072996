"""The `notify` command, which manages the channels that alerts are sent to."""

from __future__ import annotations

import shlex
from typing import Any
from urllib.parse import quote

import click

from orchestr8.cli.objects.files import read_text
from orchestr8.cli.options.arguments import ignored_yes_option, output_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.client.resources import with_query
from orchestr8.errors import BadRequest, Forbidden

_PATH = "/orchestr8/v1/notifications"
_CLUSTER_NAMESPACE = "kube-system"
_FORMATS = ("json", "text", "discord", "teams", "ntfy", "telegram")


@click.group(
    epilog="""\b
Examples:
  orchestr8 notify add chat https://chat.example.org/hooks/KEY          # Alert on all problems
  orchestr8 notify add team https://chat.example.org/hooks/KEY -n shop  # Alert on one namespace
  orchestr8 notify add push https://jo:PASSWORD@push.example.org/alerts --format ntfy
  orchestr8 notify add ops smtp://mail.example.org --to ops@example.org \\
      --from cluster@example.org --username cluster --password-file -
  orchestr8 notify add alive https://monitor.example.org/ping/KEY --heartbeat
  orchestr8 notify test chat
"""
)
def notify() -> None:
    """Send alerts by webhook or email.

    An alert is sent when a problem appears and when it is resolved. Without -n, a channel covers the whole cluster.
    """


@notify.command()
@click.argument("name")
@click.argument("url")
@click.option("--to", "recipients", multiple=True, metavar="ADDRESS", help="Email recipient.")
@click.option("--from", "sender", default="", metavar="ADDRESS", help="Email sender.")
@click.option("--username", default="", metavar="NAME", help="User name for the webhook or mail server.")
@click.option("--password-file", "password", type=read_text, metavar="FILE", help="File with the password, or -.")
@click.option(
    "--ca-file", "authorities", type=read_text, metavar="FILE", help="CA certificate of the server, if private."
)
@click.option("--about", "namespaces", multiple=True, metavar="NAMESPACE", help="Alert only on these namespaces.")
@click.option(
    "--failures-only", is_flag=True, help="Alert only on failures of the cluster, or of the named namespaces."
)
@click.option(
    "--format",
    "format_",
    type=click.Choice(_FORMATS, case_sensitive=False),
    help="Format of a webhook's messages. Detected from the URL by default.",
)
@click.option("--text-only", is_flag=True, help="Same as --format text, for webhooks that reject other fields.")
@click.option(
    "--heartbeat", is_flag=True, help="Send no alerts, but call the URL every minute while nothing has failed."
)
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
    format_: str | None,
    text_only: bool,
    heartbeat: bool,
) -> None:
    """Add an alert channel.

    URL is a webhook URL, smtp://HOST:587 (STARTTLS), smtps://HOST:465 (TLS) or smtp+plain://HOST:25. Use - to read it
    from standard input. It may contain USER:PASSWORD@ before the host.

    Discord, Teams Workflows, ntfy and Telegram get their own formats. For Telegram, the URL is
    https://api.telegram.org/botTOKEN/sendMessage?chat_id=CHAT.

    With --heartbeat, URL belongs to a monitoring service that alerts you when the calls stop, as when all masters fail.
    """
    if heartbeat and (text_only or format_ or recipients or sender):
        raise click.UsageError("--heartbeat calls a web address without a message: remove the format and email options")
    if text_only and format_ not in (None, "text"):
        raise click.UsageError("--text-only means --format text, so it cannot be combined with another format")
    keys = {
        "url": read_text(url) if url == "-" else url,
        "to": ",".join(recipients),
        "from": sender,
        "username": username,
        "password": password or "",
        "ca.crt": authorities or "",
        "namespaces": ",".join(namespaces),
        "severity": "failure" if failures_only else "",
        "format": "heartbeat" if heartbeat else "text" if text_only else format_ or "",
    }
    _request(cluster, "POST", _path(cluster, name), keys)
    where = f" -n {cluster.explicit_namespace}" if cluster.explicit_namespace else ""
    echo(f"channel {name} added; test it with: orchestr8 notify test {shlex.quote(name)}{where}")


@notify.command()
@click.argument("name")
@click.option("--off", is_flag=True, help="Leave log lines out of the alerts.")
@with_cluster
def logs(cluster: Cluster, name: str, off: bool) -> None:
    """Include the last log lines of a crash in a channel's alerts.

    The logs are read with your permissions. Any change to the channel's Secret switches this off again.
    """
    _request(cluster, "DELETE" if off else "POST", f"{_path(cluster, name)}/logs")
    echo(f"alerts to channel {name} {'no longer' if off else 'now'} include log lines")


@notify.command("list")
@output_option
@with_cluster
def list_(cluster: Cluster, output_format: str | None) -> None:
    """List the channels and their state.

    Without -n, list the channels of all namespaces.
    """
    response = _request(cluster, "GET", with_query(_PATH, {"namespace": cluster.explicit_namespace}))
    if output_format:
        printing.show_object(response, output_format)
    elif response["channels"]:
        printing.TextTable(["Namespace", "Name", "To", "About", "Last Told", "State"]).show(
            map(_row, response["channels"])
        )
    else:
        echo("No alert channels found. Add one with `orchestr8 notify add NAME URL`.", err=True)


@notify.command()
@click.argument("name")
@with_cluster
def test(cluster: Cluster, name: str) -> None:
    """Send a test message to a channel."""
    response = _request(cluster, "POST", f"{_path(cluster, name)}/test")
    if response["error"]:
        raise Failure(
            f"master {response['master']} could not send to channel {name}: {response['error']}",
            "fix the receiving server, or remove the channel and add it again",
        )
    echo(f"master {response['master']} sent a test message to channel {name}")
    if note := response["note"]:
        echo(note, err=True)


@notify.command()
@click.argument("name")
@ignored_yes_option
@with_cluster
def remove(cluster: Cluster, name: str) -> None:
    """Remove a channel."""
    _request(cluster, "DELETE", _path(cluster, name))
    echo(f"channel {name} removed")


def _path(cluster: Cluster, name: str) -> str:
    if not name or "/" in name:
        raise BadRequest("NAME must be a single word, such as chat, and come before the URL")
    return f"{_PATH}/{quote(cluster.explicit_namespace or _CLUSTER_NAMESPACE, safe='')}/{quote(name, safe='')}"


def _request(cluster: Cluster, method: str, path: str, body: Any = None) -> Any:
    try:
        return cluster.api.request(method, path, body).json()
    except Forbidden as error:
        if cluster.explicit_namespace:
            raise
        raise Forbidden(f"{error.message}; for the channels of one namespace, add -n NAMESPACE") from error


def _row(channel: dict[str, Any]) -> list[str]:
    age = f"{printing.age_of(channel['sentAt'])} ago" if channel["sentAt"] else "never"
    if channel.get("heartbeat") and channel["sentAt"]:
        age = "every minute" if channel["state"] == "Working" else "-"
    state = ": ".join(filter(None, (channel["state"], channel["error"])))
    if why := channel["logsError"]:
        state += f"; no log lines, because {why}"
    return [channel["namespace"], channel["name"], channel["target"], channel["hears"], age, state]
