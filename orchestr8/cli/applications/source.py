"""The `source` command, which manages Git sources. The leader does the syncing."""

from __future__ import annotations

from shlex import quote
from typing import Any

import click

from orchestr8.cli.applications.deploy.branch import print_newest_release
from orchestr8.cli.applications.source_requests import (
    Source,
    default_source_name,
    source_path,
    wait_for_answer,
    webhook_url,
)
from orchestr8.cli.options.arguments import ignored_yes_option, output_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import NOT_FOUND, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import SOURCES_PATH, Cluster, duration_seconds
from orchestr8.util.terminal_text import sanitized

_timeout = click.option(
    "--timeout", default="3m", show_default=True, metavar="TIME", help="How long to wait for the sync; 0 to not wait."
)


@click.group(
    epilog="""\b
Examples:
  orchestr8 source add https://git.example.com/shop.git --path k8s --branch main --every 1m
  orchestr8 source list         # Show each source's commit, last error and drift
  orchestr8 source list shop    # Also list the releases of `deploy URL`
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
    name = name or default_source_name(url)
    spec = {"url": url, "path": path, "branch": branch, "everySeconds": int(duration_seconds(every)), "secret": secret}
    spec |= {"tag": tag, "values": values, "decryptionSecret": decryption_secret}
    added = cluster.api.request("PUT", f"{source_path(cluster, name)}?replace={replace}", spec).json()
    echo(f"source/{name} added")
    echo(f"Webhook URL to trigger a sync (shown only once): {webhook_url(cluster, added)}")
    _wait_for_sync(cluster, added, wait_seconds)


@source.command("list")
@click.argument("name", required=False)
@click.option("-A", "--all-namespaces", is_flag=True, help="Include all namespaces that you can read.")
@output_option
@with_cluster
def list_(cluster: Cluster, name: str | None, all_namespaces: bool, output_format: str | None) -> None:
    """List the sources with their commits, last errors and drift.

    With the NAME of an application that follows a branch, also list its releases.
    """
    response = cluster.api.get(SOURCES_PATH if all_namespaces else source_path(cluster))
    if name:
        response["items"] = [each for each in response["items"] if each["name"] == name.removeprefix("source/")]
        if not response["items"]:
            raise Failure(f'source "{name}" not found', "orchestr8 source list -A", NOT_FOUND)
    if output_format:
        printing.show_object(response, output_format)
        return
    if not response["items"]:
        echo("No sources found. Add one with `orchestr8 source add URL`.", err=True)
        return
    skipped = 0 if all_namespaces else 1
    columns = ("namespace", "name", "state", "commit", "applied", "objects", "drift", "owner", "repository")
    printing.TextTable(columns[skipped:]).show(_row(each)[skipped:] for each in response["items"])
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
            echo(sanitized(f"{each['name']}: {what}; reverted {printing.age_of(drift['at'])} ago"))
        again = f"orchestr8 source sync {quote(each['name'])} -n {each['namespace']}"
        if each.get("application", {}).get("isPaused"):
            echo(f"{each['name']}: paused by a rewind. To release the branch again: {again}")
        elif each.get("application", {}).get("isOverridden"):
            echo(f"{each['name']}: the Deployment no longer runs this commit. To release the branch again: {again}")
            if cause := each["application"].get("undoCause"):
                echo(sanitized(f"{each['name']}: {cause}"))
        if name and each.get("application", {}).get("releases"):
            _print_releases(each)
        if each.get("application", {}).get("previews"):
            _print_previews(each["application"])


def _print_previews(application: dict[str, Any]) -> None:
    previews = application["previews"]
    click.echo()
    printing.TextTable(("preview", "state", "commit", "namespace", "host")).show(
        (sanitized(each["branch"]), each["phase"], each["commit"][:7] or None, each["namespace"], each["host"] or None)
        for each in previews
    )
    for each in (each for each in previews if each["message"]):
        echo(sanitized(f"{each['branch']}: {each['message']}"))
        if each["hasCopy"]:
            echo(f"To see its log: orchestr8 rollout follow {quote(each['operation'])} -n {each['namespace']}")
    if excess := application["excessBranches"]:
        echo(f"Matching branches without a preview: {excess}. Delete branches, or raise --max-previews of `deploy`")


def _print_releases(item: Source) -> None:
    releases = item["application"]["releases"]
    click.echo()
    printing.TextTable(("commit", "result", "age", "operation", "subject")).show(
        (
            each["commit"][:7],
            each["phase"],
            printing.age_of(each["startedAt"]),
            each["operation"],
            f"new options only; kept {each['kept'][:7]}" if each.get("kept") else each["subject"] or None,
        )
        for each in releases
    )
    echo(f"To see a release's log: orchestr8 rollout follow {quote(releases[0]['operation'])} -n {item['namespace']}")


@source.command()
@click.argument("name")
@_timeout
@with_cluster
def sync(cluster: Cluster, name: str, timeout: str) -> None:
    """Fetch and apply a source now.

    For an application that follows a branch, release the newest commit again and run its release command, as after a
    failure, a rollback or a restore of its database.
    """
    wait_seconds = duration_seconds(timeout)
    _wait_for_sync(cluster, cluster.api.request("POST", f"{source_path(cluster, name)}/sync", {}).json(), wait_seconds)


@source.command()
@click.argument("name")
@ignored_yes_option
@with_cluster
def remove(cluster: Cluster, name: str) -> None:
    """Stop syncing a repository and keep its objects. Previews are deleted."""
    removed = cluster.api.request("DELETE", source_path(cluster, name)).json()
    kept = "the application, whose running release continues" if _is_releasing(removed) else "the application"
    echo(f"source/{name} removed; kept {kept if removed.get('application') else _object_count(removed)}")
    if previews := [each["namespace"] for each in removed.get("application", {}).get("previews", ())]:
        echo(f"Its previews are being deleted: {', '.join(previews)}")


def _wait_for_sync(cluster: Cluster, requested: Source, wait_seconds: float) -> None:
    """Wait for the requested sync and print its result. Raises Failure."""
    if not wait_seconds:
        return
    current, name = wait_for_answer(cluster, requested, wait_seconds), requested["name"]
    if current.get("application"):
        print_newest_release(cluster, current)
        return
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


def _is_releasing(item: Source) -> bool:
    return any(each["phase"] == "Running" for each in item.get("application", {}).get("releases", ()))


def _state(item: Source) -> str:
    if _is_releasing(item):
        return "Releasing"
    if item["status"]["error"]:
        return "Failed"
    if item.get("application", {}).get("isPaused"):
        return "Paused"
    if item.get("application", {}).get("isOverridden"):
        return "Overridden"
    return "Ready" if item["status"]["commit"] else "Pending"


def _row(item: Source) -> tuple[Any, ...]:
    spec, status = item["spec"], item["status"]
    return (
        item["namespace"],
        item["name"],
        _state(item),
        status["commit"][:7] or None,
        printing.age_of(status["appliedAt"]) if status["appliedAt"] else None,
        *((None, None) if item.get("application") else (len(status["objects"]), len(status["drift"]))),
        item["owner"],
        " ".join(filter(None, (spec["url"], status.get("tag") or spec.get("tag") or spec["branch"], spec["path"]))),
    )


def _object_count(item: Source) -> str:
    return printing.format_count(len(item["status"]["objects"]), "object")
