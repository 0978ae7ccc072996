"""Show the logs of one pod, or of several merged by time with each line marked, for `orchestr8 logs`."""

from __future__ import annotations

import itertools
import sys
import threading
import time
from typing import Any

import click

from orchestr8.api.pods.log_terms import LEVELS, WORKLOAD_KINDS
from orchestr8.api.well_known import DEFAULT_CONTAINER
from orchestr8.cli.cluster import Cluster, duration_seconds, split_lines, with_cluster, with_stale_option
from orchestr8.cli.failures import Failure, failure
from orchestr8.cli.http import ApiClient
from orchestr8.cli.merged_logs import open_merged, print_merged
from orchestr8.cli.pods import Pod, find_pods, selector_of, with_pod_timeout_option
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.client.resources import with_query
from orchestr8.errors import BadRequest, Forbidden, NotFound, OlderMasters, Orchestr8Error
from orchestr8.terminal_text import program_output

AT_ONCE = 20
_POLL_SECONDS = 0.3


@click.command(
    epilog="""\b
Examples:
  orchestr8 logs web-7d9f                     what its container printed
  orchestr8 logs web-7d9f -f --tail 20        the last 20 lines and what comes
  orchestr8 logs web-7d9f -c init --previous  of the run before the last restart
  orchestr8 logs deploy/web -f                of all its pods, also of new ones
  orchestr8 logs deploy/web --grep timeout    searched on the nodes
  orchestr8 logs deploy/web --level warn      warnings and errors
  orchestr8 logs web-7d9f --deleted           of a pod deleted in the last day
  orchestr8 logs -l app=web --since 10m
  orchestr8 logs job/tidy main                of its container main
"""
)
@click.argument("what", required=False, metavar="POD | KIND/NAME", shell_complete=complete_names("pods"))
@click.argument("of", required=False, metavar="[CONTAINER]")
@click.option("-c", "--container", metavar="NAME", help="Container name; needed if the pod has several.")
@click.option("--all-containers", is_flag=True, help="Print the logs of every container.")
@click.option(
    "--all-pods", is_flag=True, expose_value=False, hidden=True, help="Accepted for kubectl's sake; always on."
)
@click.option("-l", "--selector", metavar="LABELS", help="Print the logs of all pods with these labels.")
@click.option("-f", "--follow", is_flag=True, help="Keep printing new lines.")
@click.option("-p", "--previous", is_flag=True, help="Print the log of the container's previous run.")
@click.option(
    "--tail",
    type=click.IntRange(min=-1),
    default=-1,
    metavar="N",
    help="Print only the last N lines of each container.",
)
@click.option("--grep", "match", metavar="TEXT", help="Print only lines that hold this text, in whatever case.")
@click.option("--level", type=click.Choice(LEVELS), help="Print only lines that name this level or a higher one.")
@click.option("--deleted", is_flag=True, help="Include pods that were deleted in the last 24 hours.")
@click.option("--ignore-errors", is_flag=True, help="Succeed even if some of several logs cannot be read.")
@click.option("--since", metavar="TIME", help="Print only lines of the last 5m, 1h ...")
@click.option("--since-time", metavar="MOMENT", help="Print only lines since 2026-01-31T12:00:00Z.")
@click.option("--timestamps", is_flag=True, help="Print the time of each line.")
@click.option("--limit-bytes", type=click.IntRange(min=1), metavar="N", help="Print at most N bytes.")
@click.option(
    "--prefix", is_flag=True, help="Print pod and container before each line; always on for several containers."
)
@click.option("--max-log-requests", "most", type=click.IntRange(min=1), default=AT_ONCE, metavar="N", hidden=True)
@with_pod_timeout_option
@with_cluster
@with_stale_option
def logs(
    cluster: Cluster,
    what: str | None,
    of: str | None,
    container: str | None,
    all_containers: bool,
    selector: str | None,
    prefix: bool,
    most: int,
    patience: str,
    ignore_errors: bool,
    **options: Any,
) -> None:
    """Print the logs of containers."""
    if (what is None) == (selector is None):
        raise BadRequest("say which logs: a pod, KIND/NAME, or -l LABELS")
    query = {
        "follow": options["follow"],
        "previous": options["previous"],
        "tailLines": str(options["tail"]) if options["tail"] >= 0 else None,
        "sinceSeconds": int(duration_seconds(options["since"])) if options["since"] else None,
        "sinceTime": options["since_time"],
        "timestamps": options["timestamps"],
        "limitBytes": options["limit_bytes"],
    }
    search = {name: options[name] for name in ("match", "level", "deleted") if options[name]}
    deadline = time.monotonic() + duration_seconds(patience)
    choice, pods = _pods(cluster, what, selector, deleted=options["deleted"])
    while pods is not None and _are_starting(pods) and time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)
        choice, pods = _pods(cluster, what, selector, deleted=options["deleted"])
    if pods == [] and not options["deleted"]:
        raise NotFound(f"no pod of {what or selector} in namespace {cluster.namespace}; --deleted shows former ones")
    pods = pods or []
    sources = [(pod, name) for pod in pods for name in _containers(pod, container or of, all_containers)]
    is_of_several = len(sources) > 1 or (options["follow"] and "pod" not in choice)
    if search or not pods or (is_of_several and not options["limit_bytes"]):
        asked = {**query, **search, **choice, "container": container or of, "allContainers": all_containers}
        marked = prefix or len(sources) > 1 or (options["deleted"] and "pod" not in choice)
        if (failed := _merged(cluster, asked, query, None if search or not pods else sources, marked)) is not None:
            if failed and not ignore_errors:
                raise SystemExit(failed[0].exit_code)
            return
    named = [(pod["metadata"]["name"], name) for pod, name in sources]
    if len(named) == 1:
        _print(cluster, cluster.api, named[0], query, _line_prefix(named[0]) if prefix else "")
        return
    if len(named) > most:
        raise BadRequest(f"{len(named)} containers match, at most {most} are shown at once: narrow it with -l or -c")
    print_all(cluster, named, query, ignore_errors=ignore_errors)


def _are_starting(pods: list[Pod]) -> bool:
    """Tell whether it is worth waiting: no pod has started, or one that has a node is about to."""
    pending = [pod for pod in pods if (pod.get("status") or {}).get("phase", "Pending") == "Pending"]
    return len(pending) == len(pods) or any(pod["spec"].get("nodeName") for pod in pending)


def _pods(
    cluster: Cluster, what: str | None, selector: str | None, *, deleted: bool
) -> tuple[dict[str, str], list[Pod] | None]:
    """Return how the masters' route is told which pods are meant, and those that exist: None if only it can tell."""
    if what is None:
        choice = {"selector": selector or ""}
        pods = list(cluster.list(cluster.find("pods"), cluster.namespace, labelSelector=selector))
    else:
        given, _, name = what.rpartition("/")
        kind = cluster.find(given or "pods").kind
        if kind == "CronJob" or (kind == "Pod" and deleted):
            return {"pod": name} if kind == "Pod" else {"workload": f"{kind}/{name}"}, None
        pods, named = find_pods(cluster, what)
        choice = {"pod": name} if kind == "Pod" else {"workload": f"{kind}/{name}"}
        if kind not in ("Pod", *WORKLOAD_KINDS):
            choice = {"selector": selector_of(named)}
    return choice, pods


def _merged(
    cluster: Cluster, asked: dict[str, Any], query: dict[str, Any], sources: list[tuple[Pod, str]] | None, marked: bool
) -> list[Failure] | None:
    """Print what a master merges, and return what has failed.

    ``sources`` are given if the log of each container would do as well. Then pods of older workers are read that way,
    and None is returned when the master is older, or the user may read only some pods by name.
    """
    events = open_merged(cluster, asked)
    try:
        first = list(itertools.islice(events, 1))
    except (NotFound, Forbidden) as error:
        if sources is not None:
            return None
        if isinstance(error, NotFound) and '" not found' not in error.message:
            raise OlderMasters(
                "this master is of a version that cannot search logs: see `orchestr8 upgrade`"
            ) from error
        raise
    failed: list[Failure] = []
    threads: list[threading.Thread] = []

    def read_older_node(node: str) -> None:
        click.echo(f"node {node} runs an older version: its lines are not in order with the others", err=True)
        named = [(pod["metadata"]["name"], name) for pod, name in sources or () if pod["spec"].get("nodeName") == node]
        threads.extend(_start_printing(cluster, named, query, failed, marked=marked))

    merged_failures = print_merged(
        itertools.chain(first, events),
        prefix=marked,
        timestamps=query["timestamps"],
        limit_bytes=query["limitBytes"],
        read_older_node=None if sources is None else read_older_node,
    )
    for thread in threads:
        thread.join()
    return merged_failures + failed


def _containers(pod: dict[str, Any], chosen: str | None, all_containers: bool) -> list[str]:
    spec = pod["spec"]
    names = [each["name"] for each in spec.get("containers") or ()]
    init = [each["name"] for each in spec.get("initContainers") or ()]
    if all_containers:
        return init + names
    if chosen:
        return [chosen]
    default = (pod["metadata"].get("annotations") or {}).get(DEFAULT_CONTAINER)
    if len(names) > 1 and default not in names:
        click.echo(
            f"{pod['metadata']['name']}: showing {names[0]} of {', '.join(names + init)}; choose with -c", err=True
        )
    return [str(default) if default in names else names[0]]


def _line_prefix(source: tuple[str, str]) -> str:
    return f"[{'/'.join(source)}] "


def _print(cluster: Cluster, api: ApiClient, source: tuple[str, str], query: dict[str, Any], mark: str) -> None:
    pod, container = source
    path = cluster.find("pods").path(cluster.namespace, pod, "log")
    pieces = api.stream(with_query(path, {**query, "container": container}))
    out = program_output(sys.stdout)
    if not mark:
        for piece in pieces:
            out.write(piece)
            out.flush()
        return
    for line in split_lines(pieces):
        out.write(mark.encode() + line + b"\n")
        out.flush()


def print_all(
    cluster: Cluster, sources: list[tuple[str, str]], query: dict[str, Any], *, ignore_errors: bool = False
) -> None:
    """Print several logs at once, each over its own connection. One that fails does not end the others."""
    failed: list[Failure] = []
    for thread in _start_printing(cluster, sources, query, failed, marked=True):
        thread.join()
    if failed and not ignore_errors:
        raise SystemExit(failed[0].exit_code)


def _start_printing(
    cluster: Cluster, sources: list[tuple[str, str]], query: dict[str, Any], failed: list[Failure], *, marked: bool
) -> list[threading.Thread]:
    def one(source: tuple[str, str]) -> None:
        api = cluster.another_api()
        try:
            _print(cluster, api, source, query, _line_prefix(source) if marked else "")
        except Orchestr8Error as error:
            failed.append(failure(error, where="/".join(source)))
            failed[-1].show()
        finally:
            api.close()

    threads = [threading.Thread(target=one, args=(source,), daemon=True) for source in sources]
    for thread in threads:
        thread.start()
    return threads
