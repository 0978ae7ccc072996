"""The `source` command, which manages Git sources. The leader does the syncing."""

from __future__ import annotations

import re
import time
from typing import Any
from urllib.parse import quote

import click

from orchestr8.cli.cluster import Cluster, duration_seconds, with_cluster
from orchestr8.cli.display import output
from orchestr8.cli.display.wrapping import echo
from orchestr8.cli.failures import TIMED_OUT, Failure
from orchestr8.util.terminal_text import sanitized

Source = dict[str, Any]
_SOURCES = "/orchestr8/v1/sources"
_POLL_SECONDS = 0.3
_timeout = click.option(
    "--timeout", default="3m", show_default=True, metavar="TIME", help="How long to wait for the sync; 0 to not wait."
)


@click.group(
    epilog="""\b
Examples:
  orchestr8 source add https://git.example.com/shop.git --path k8s --branch main --every 1m
  orchestr8 source list         # Show each source's commit, last error and drift
  orchestr8 source sync shop    # Sync now and wait for the result
  orchestr8 source remove shop  # Stop syncing; the objects are kept
"""
)
def source() -> None:
    """Sync objects from a Git repository."""


@source.command(
    epilog="""\b
Example for a private repository:
  orchestr8 create secret generic git --from-literal=username=ann --from-file=password=token.txt
  orchestr8 source add https://git.example.com/shop.git --secret git

For SSH, the Secret needs the keys ssh-privatekey and known_hosts. For HTTPS with a private CA, add ca.crt.

\b
Example for a Helm chart with Secrets that SOPS has encrypted:
  orchestr8 create secret generic sops-age --from-file=age.agekey=keys.txt
  orchestr8 source add URL --path charts/shop --values env/prod.yaml --decryption-secret sops-age
"""
)
@click.argument("url")
@click.option("--name", help="Name of the source; default: the repository name.")
@click.option("--path", default="", help="Directory, kustomization, chart or file; default: the whole repository.")
@click.option("--branch", default="", help="Branch or tag to follow; default: the repository's default branch.")
@click.option("--tag", default="", metavar="PATTERN", help="Follow the highest tag that matches, such as 'v1.*'.")
@click.option("--values", multiple=True, metavar="PATH", help="Helm values file in the repository; can be repeated.")
@click.option("--every", default="1m", show_default=True, metavar="TIME", help="Polling interval.")
@click.option("--secret", default="", metavar="NAME", help="Secret with the Git credentials.")
@click.option("--decryption-secret", default="", metavar="NAME", help="Secret with the age keys for SOPS.")
@click.option("--replace", is_flag=True, help="Update an existing source with this name; it keeps its objects.")
@_timeout
@with_cluster
def add(
    cluster: Cluster,
    url: str,
    name: str | None,
    path: str,
    branch: str,
    tag: str,
    values: tuple[str, ...],
    every: str,
    secret: str,
    decryption_secret: str,
    replace: bool,
    timeout: str,
) -> None:
    """Apply a repository's manifests now and whenever they change.

    Kustomizations and Helm charts are rendered first. The source uses your permissions. Objects that are removed from
    the repository are deleted, and manual changes in the cluster are reverted.
    """
    wait_seconds = duration_seconds(timeout)
    repository = re.split("[/:]", url.rstrip("/"))[-1].removesuffix(".git").lower()
    name = name or re.sub("[^a-z0-9]+", "-", repository)[:40].strip("-") or "source"
    spec = {"url": url, "path": path, "branch": branch, "everySeconds": int(duration_seconds(every)), "secret": secret}
    optional = {"tag": tag, "values": values, "decryptionSecret": decryption_secret}
    spec |= {field: value for field, value in optional.items() if value}  # an older master rejects these fields
    added = cluster.api.request("PUT", f"{_path(cluster, name)}?replace={replace}", spec).json()
    echo(f"source/{name} added")
    echo(f"Webhook URL to trigger a sync (shown only once): {cluster.external_server()}{added['webhook']}")
    _wait_for_sync(cluster, added, wait_seconds)


@source.command("list")
@click.option("-A", "--all-namespaces", is_flag=True, help="Include all namespaces that you can read.")
@click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format.")
@with_cluster
def list_(cluster: Cluster, all_namespaces: bool, output_format: str | None) -> None:
    """List the sources with their commits, last errors and drift."""
    response = cluster.api.get(_SOURCES if all_namespaces else _path(cluster))
    if output_format:
        output.show_object(response, output_format)
        return
    if not response["items"]:
        echo("No sources found. Add one with `orchestr8 source add URL`.", err=True)
        return
    skipped = 0 if all_namespaces else 1
    columns = ("namespace", "name", "state", "commit", "applied", "objects", "drift", "owner", "repository")
    output.TextTable(columns[skipped:]).show(_row(each)[skipped:] for each in response["items"])
    for each in response["items"]:
        status = each["status"]
        if status["error"]:
            echo(sanitized(f"{each['name']}: {status['error']}. Next: {status['remedy']}"))
        for skipped_item in status.get("skipped", ()):
            echo(sanitized(f"{each['name']}: skipped {skipped_item['reason']}"))
        for line in _pending_deletions(each):
            echo(sanitized(f"{each['name']}: {line}"))
        for drift in status["drift"]:
            what = f"{drift['kind'].lower()}/{drift['name']}: {drift['change']}"
            echo(sanitized(f"{each['name']}: {what}; reverted {output.age_of(drift['at'])} ago"))


@source.command()
@click.argument("name")
@_timeout
@with_cluster
def sync(cluster: Cluster, name: str, timeout: str) -> None:
    """Fetch and apply a source now."""
    wait_seconds = duration_seconds(timeout)
    _wait_for_sync(cluster, cluster.api.request("POST", f"{_path(cluster, name)}/sync", {}).json(), wait_seconds)


@source.command()
@click.argument("name")
@with_cluster
def remove(cluster: Cluster, name: str) -> None:
    """Stop syncing a repository and keep its objects."""
    removed = cluster.api.request("DELETE", _path(cluster, name)).json()
    echo(f"source/{name} removed; kept {_object_count(removed)}")


def _wait_for_sync(cluster: Cluster, requested: Source, wait_seconds: float) -> None:
    """Wait for the requested sync and print its result. Raises Failure."""
    deadline, current, name = time.monotonic() + wait_seconds, requested, requested["name"]
    if not wait_seconds:
        return
    with output.ProgressLine() as progress:
        while current["id"] != requested["id"] or current["status"]["answered"] < requested["requested"]:
            if time.monotonic() >= deadline:
                raise Failure(f"timed out waiting for source {name} to sync", "orchestr8 source list", TIMED_OUT)
            progress.update(f"fetching and applying source/{name}")
            time.sleep(_POLL_SECONDS)
            current = next((each for each in cluster.api.get(_path(cluster))["items"] if each["name"] == name), current)
    status = current["status"]
    for each in status.get("skipped", ()):
        echo(sanitized(f"skipped {each['reason']}"), err=True)
    for line in _pending_deletions(current):
        echo(sanitized(line), err=True)
    if status["error"]:
        raise Failure(f"source {name} failed and will be retried: {status['error']}", status["remedy"])
    echo(sanitized(f"source/{name} is at {status['commit'][:7]} ({status['subject']}): {_object_count(current)}"))


def _pending_deletions(item: Source) -> list[str]:
    return [
        f"{each['kind'].lower()}/{each['name']} will be deleted once {each['usedBy']} no longer uses it"
        for each in item["status"].get("pendingDeletions", ())
    ]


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
        " ".join(filter(None, (spec["url"], status.get("tag") or spec.get("tag") or spec["branch"], spec["path"]))),
    )


def _object_count(item: Source) -> str:
    return output.format_count(len(item["status"]["objects"]), "object")


def _path(cluster: Cluster, *name: str) -> str:
    return "/".join((_SOURCES, *(quote(each.removeprefix("source/"), safe="") for each in (cluster.namespace, *name))))
