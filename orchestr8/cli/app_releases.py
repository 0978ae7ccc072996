"""Start the release of an application (master/app_releases/), follow it, and print where it is served."""

from __future__ import annotations

import contextlib
from pathlib import Path
from urllib.parse import quote

import msgspec

from orchestr8.api.operation import API_VERSION, FINAL_PHASES, PLURAL, RELEASE
from orchestr8.cli.cluster import Cluster
from orchestr8.cli.deployment.site import site_summary, warn_about_closed_ports
from orchestr8.cli.display.wrapping import echo
from orchestr8.cli.failures import UNREACHABLE, Failure
from orchestr8.cli.volumes.common import operation_path, run_with_progress
from orchestr8.errors import Forbidden, NotFound
from orchestr8.manifests.app_release import CHANGE_CAUSE_CHARS, ReleaseRequest, ReleaseResult
from orchestr8.util.programs import run_program
from orchestr8.util.terminal_text import sanitized

_PATH = "/orchestr8/v1/app-releases"
_MAX_MASTERS = 7
_GIT_SECONDS = 10
_UNCOMMITTED = " (with uncommitted changes)"


def find_releasing_master(cluster: Cluster) -> None:
    """Switch to a master that can run releases. Raises Failure if all are of an earlier release."""
    tried: set[str] = set()
    while cluster.api.server not in tried and len(tried) < _MAX_MASTERS:
        tried.add(cluster.api.server)
        try:
            cluster.api.get(f"{_PATH}/{quote(cluster.namespace)}")
            return
        except (NotFound, Forbidden) as error:
            if isinstance(error, Forbidden) and _PATH not in error.message:  # an earlier master denies unknown paths
                raise
        cluster.api.next_server()
    raise Failure(
        "nothing was deployed, because the masters run an earlier release than this command",
        "run `orchestr8 upgrade`, or deploy with the command line of the masters' release",
        UNREACHABLE,
    )


def run_release(cluster: Cluster, request: ReleaseRequest) -> None:
    result = run_with_progress(cluster, f"{_PATH}/{quote(cluster.namespace)}", msgspec.to_builtins(request), "")
    _print_site(cluster, msgspec.convert(result, ReleaseResult))


def follow_release(cluster: Cluster, name: str) -> None:
    result = run_with_progress(cluster, operation_path(cluster.namespace, name), None, "copied")
    echo(f"operation {name} succeeded")
    with contextlib.suppress(msgspec.ValidationError):  # an operation of another type
        _print_site(cluster, msgspec.convert(result, ReleaseResult))


def find_running_release(cluster: Cluster, namespace: str, deployment: str) -> str:
    """Return the name of a Deployment's unfinished release, or "" if there is none or the user may not see it."""
    with contextlib.suppress(NotFound, Forbidden):
        for each in cluster.api.get(f"/apis/{API_VERSION}/namespaces/{quote(namespace)}/{PLURAL}")["items"]:
            is_own = (each["spec"]["type"], each["spec"]["target"]) == (RELEASE, f"deployment/{deployment}")
            if is_own and each.get("status", {}).get("phase") not in FINAL_PHASES:
                return str(each["metadata"]["name"])
    return ""


def _print_site(cluster: Cluster, result: ReleaseResult) -> None:
    if result.site is not None:
        warn_about_closed_ports(result.site)
        echo(site_summary(result.site, result.host, cluster.namespace, is_new=result.is_new_site))


def describe_commit(directory: Path) -> str:
    """Return the hash and the subject of the directory's commit, or "" if git does not know it."""

    def git(*arguments: str) -> str:
        command = ["git", "-C", str(directory), "--no-optional-locks", *arguments]
        return run_program(command, seconds=_GIT_SECONDS).check().stdout.decode(errors="replace").strip()

    try:
        commit = " ".join(sanitized(git("log", "-1", "--no-show-signature", "--format=%h %s")).split())
        remark = _UNCOMMITTED if git("status", "--porcelain", "--", ".") else ""
    except OSError:
        return ""
    return commit[: CHANGE_CAUSE_CHARS - len(remark)] + remark
