"""Add, list, run and remove git sources, for `orchestr8 source`. The leading master does the work."""

from __future__ import annotations

import re
import time
from typing import Any
from urllib.parse import quote

import click

from orchestr8.cli import output
from orchestr8.cli.cluster import Cluster, duration_seconds, with_cluster
from orchestr8.cli.failures import TIMED_OUT, Failure
from orchestr8.terminal_text import sanitized

Source = dict[str, Any]
_SOURCES = "/orchestr8/v1/sources"
_POLL_SECONDS = 0.3
_timeout = click.option(
    "--timeout", default="3m", show_default=True, metavar="TIME", help="0: do not wait for the run."
)


@click.group(
    epilog="""\b
Examples:
  orchestr8 source add https://git.example.com/shop.git --path k8s --branch main --every 1m
  orchestr8 source list                 commit, last error and drift
  orchestr8 source sync shop            now, and wait for it
  orchestr8 source remove shop          its objects stay
"""
)
def source() -> None:
    """Keep objects as the manifests in a git repository say."""


@source.command(
    epilog="""\b
A private repository:
  orchestr8 create secret generic git --from-literal=username=ann --from-file=password=token.txt
  orchestr8 source add https://git.example.com/shop.git --secret git

With ssh, the Secret has ssh-privatekey and known_hosts. With ca.crt, https trusts that authority.
"""
)
@click.argument("url")
@click.option("--name", help="Default: that of the repository.")
@click.option("--path", default="", help="A folder, with all below it, or a file; default: the whole repository.")
@click.option("--branch", default="", help="Default: the repository's own.")
@click.option("--every", default="1m", show_default=True, metavar="TIME", help="How often to look.")
@click.option("--secret", default="", metavar="NAME", help="A Secret with the credentials.")
@click.option("--replace", is_flag=True, help="Change the source of that name, which keeps track of its objects.")
@_timeout
@with_cluster
def add(
    cluster: Cluster,
    url: str,
    name: str | None,
    path: str,
    branch: str,
    every: str,
    secret: str,
    replace: bool,
    timeout: str,
) -> None:
    """Apply a repository's manifests now and whenever they change, with your own rights.

    What is taken out of the repository is deleted, and what somebody changes in the cluster is put back.
    """
    wait_seconds = duration_seconds(timeout)
    repository = re.split("[/:]", url.rstrip("/"))[-1].removesuffix(".git").lower()
    name = name or re.sub("[^a-z0-9]+", "-", repository)[:40].strip("-") or "source"
    spec = {"url": url, "path": path, "branch": branch, "everySeconds": int(duration_seconds(every)), "secret": secret}
    added = cluster.api.request("PUT", f"{_path(cluster, name)}?replace={replace}", spec).json()
    click.echo(f"source/{name} added")
    click.echo(f"A webhook can wake it (shown only now): {cluster.api.server}{added['webhook']}")
    _wait(cluster, added, wait_seconds)


@source.command("list")
@click.option("-A", "--all-namespaces", is_flag=True, help="Of all namespaces that you may see.")
@click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Print all that is known.")
@with_cluster
def list_(cluster: Cluster, all_namespaces: bool, output_format: str | None) -> None:
    """List the sources with their commits, last errors and drift."""
    answer = cluster.api.get(_SOURCES if all_namespaces else _path(cluster))
    if output_format:
        output.show_object(answer, output_format)
        return
    if not answer["items"]:
        click.echo("No sources: `orchestr8 source add URL` adds one.", err=True)
        return
    skipped = 0 if all_namespaces else 1
    columns = ("namespace", "name", "state", "commit", "applied", "objects", "drift", "owner", "repository")
    output.TextTable(columns[skipped:]).show(_row(each)[skipped:] for each in answer["items"])
    for each in answer["items"]:
        status = each["status"]
        if status["error"]:
            click.echo(sanitized(f"{each['name']}: {status['error']}. Next: {status['remedy']}"))
        for drift in status["drift"]:
            what = f"{drift['kind'].lower()}/{drift['name']}: {drift['change']}"
            click.echo(sanitized(f"{each['name']}: {what}; put back {output.age_of(drift['at'])} ago"))


@source.command()
@click.argument("name")
@_timeout
@with_cluster
def sync(cluster: Cluster, name: str, timeout: str) -> None:
    """Fetch and apply a source now."""
    wait_seconds = duration_seconds(timeout)
    _wait(cluster, cluster.api.request("POST", f"{_path(cluster, name)}/sync", {}).json(), wait_seconds)


@source.command()
@click.argument("name")
@with_cluster
def remove(cluster: Cluster, name: str) -> None:
    """Stop following a repository. Its objects stay."""
    removed = cluster.api.request("DELETE", _path(cluster, name)).json()
    click.echo(f"source/{name} removed; what it has applied stays: {_objects(removed)}")


def _wait(cluster: Cluster, asked: Source, wait_seconds: float) -> None:
    """Wait for the run that was asked for, and say how it went. Raises Failure."""
    deadline, current, name = time.monotonic() + wait_seconds, asked, asked["name"]
    if not wait_seconds:
        return
    with output.ProgressLine() as progress:
        while current["id"] != asked["id"] or current["status"]["answered"] < asked["requested"]:
            if time.monotonic() >= deadline:
                raise Failure(f"source {name} has not been run yet", "orchestr8 source list", TIMED_OUT)
            progress.update(f"fetching and applying source/{name}")
            time.sleep(_POLL_SECONDS)
            current = next((each for each in cluster.api.get(_path(cluster))["items"] if each["name"] == name), current)
    status = current["status"]
    if status["error"]:
        raise Failure(f"source {name} failed, and is tried again by itself: {status['error']}", status["remedy"])
    click.echo(sanitized(f"source/{name} is at {status['commit'][:7]} ({status['subject']}): {_objects(current)}"))


def _row(item: Source) -> tuple[Any, ...]:
    spec, status = item["spec"], item["status"]
    return (
        item["namespace"],
        item["name"],
        "Failed" if status["error"] else "Ready" if status["commit"] else "Pending",
        status["commit"][:7] or None,
        output.age_of(status["appliedAt"]) if status["appliedAt"] else None,
        len(status["objects"]),
        len(status["drift"]),
        item["owner"],
        " ".join(filter(None, (spec["url"], spec["branch"], spec["path"]))),
    )


def _objects(item: Source) -> str:
    return output.format_count(len(item["status"]["objects"]), "object")


def _path(cluster: Cluster, *name: str) -> str:
    return "/".join((_SOURCES, *(quote(each.removeprefix("source/"), safe="") for each in (cluster.namespace, *name))))
