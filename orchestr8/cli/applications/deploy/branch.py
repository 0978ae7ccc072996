"""Make an application follow a branch, and wait for its first release."""

from __future__ import annotations

import contextlib
import shlex
from urllib.parse import quote

import msgspec

from orchestr8.api.operation import CANCELLED
from orchestr8.applications.git_release import FollowRequest
from orchestr8.cli.applications.source_requests import Source, find_source, wait_for_answer, webhook_url
from orchestr8.cli.objects.operations.releases import RELEASES_PATH, print_release
from orchestr8.cli.objects.workloads.applications import list_applications
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import Orchestr8Error
from orchestr8.util.terminal_text import sanitized

_ANSWER_SECONDS = 180.0


def check_not_duplicate(cluster: Cluster, url: str, default_name: str) -> None:
    """Raise Failure if the command probably lacks the --name of the application that already follows ``url``."""
    sources = {each.name: each.spec.source for each in list_applications(cluster, cluster.namespace)}
    for name, source in sources.items() if default_name not in sources else ():
        is_variant = source.build and (source.build.dockerfile not in ("", "Dockerfile") or source.build.target)
        if source.git and source.git.url == url and not (source.git.path or is_variant):
            hint = (
                f"add `--name {shlex.quote(name)}` to change it, or `--name {shlex.quote(default_name)}` for a second "
                "application"
            )
            raise Failure(f"nothing was deployed, because app/{name} already follows this repository", hint, 2)


def follow_branch(cluster: Cluster, request: FollowRequest) -> None:
    """Raises Failure if the release fails. The application follows the branch all the same."""
    name = request.release.application.name
    path = f"{RELEASES_PATH}/{quote(cluster.namespace)}/{quote(name)}"
    source = cluster.api.request("PUT", path, msgspec.to_builtins(request)).json()
    spec, stop = source["spec"], f"orchestr8 source remove {shlex.quote(name)} -n {cluster.namespace}"
    echo(sanitized(f"source/{name} follows {spec['branch'] or 'the default branch'} of {spec['url']}"), err=True)
    if "webhook" in source:
        echo(f"Webhook URL for your git server (shown only once): {webhook_url(cluster, source)}", err=True)
    if request.previews:
        echo(
            f"To see the previews of other branches: orchestr8 source list {shlex.quote(name)} -n {cluster.namespace}",
            err=True,
        )
    source = wait_for_answer(cluster, source, _ANSWER_SECONDS)
    try:
        print_newest_release(cluster, source)
    except (Failure, Orchestr8Error):
        echo(f"{name} still follows the branch, with these options. To stop that: {stop}", err=True)
        raise


def print_newest_release(cluster: Cluster, source: Source) -> None:
    """Follow the release that a sync has started, and those of newer commits if they replace it."""
    followed = source["application"]
    if not any(each["generation"] == followed["generation"] for each in followed["releases"]):
        status = source["status"]
        raise Failure(f"source {source['name']} failed and will be retried: {status['error']}", status["remedy"])
    operation = followed["releases"][0]["operation"]
    while True:
        try:
            print_release(cluster, operation)
            return
        except Orchestr8Error:
            releases = (find_source(cluster, source["name"]) or source)["application"]["releases"]
            if not any((each["operation"], each["phase"]) == (operation, CANCELLED) for each in releases[1:]):
                raise
        echo(f"A newer release, of commit {releases[0]['commit'][:7]}, has replaced this one", err=True)
        operation = releases[0]["operation"]


def warn_if_following(cluster: Cluster, name: str) -> None:
    with contextlib.suppress(Orchestr8Error):
        if (source := find_source(cluster, name)) is not None and source.get("application"):
            stop = f"orchestr8 source remove {shlex.quote(name)} -n {cluster.namespace}"
            url = source["spec"]["url"]
            printing.print_warnings(
                [f"{name} follows {url}, so the next commit replaces this release. To stop: {stop}"]
            )
