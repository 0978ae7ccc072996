"""The `logs` command, which prints the logs of one pod or merges those of several by time."""

from __future__ import annotations

import datetime as dt
import itertools
import sys
import threading
from shlex import quote
from typing import Any

import click

from orchestr8.api.pods.log_constants import LEVELS, WORKLOAD_KINDS
from orchestr8.api.well_known import DEFAULT_CONTAINER
from orchestr8.api.workloads.sleep import REASONS_WITHOUT_PODS, document_sleep_reason
from orchestr8.cli.objects.containers.merged_logs import open_merged, print_merged
from orchestr8.cli.objects.containers.request_log import print_requests
from orchestr8.cli.objects.workloads.pods import Pod, current_pods, find_pods, selector_of, with_pod_timeout_option
from orchestr8.cli.options.cluster import with_cluster, with_stale_option
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output.failures import NOT_FOUND, Failure, failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef, duration_seconds, split_lines
from orchestr8.cli.transport.http import ApiClient
from orchestr8.client.resources import with_query
from orchestr8.errors import BadRequest, Forbidden, NotFound, Orchestr8Error
from orchestr8.util.terminal_text import program_output

MAX_LOG_STREAMS = 20
_POLL_SECONDS = 0.3
_USUAL_START = dt.timedelta(seconds=20)
_CONTAINER_OPTIONS = ("of", "container", "all_containers", "previous", "level", "deleted", "limit_bytes", "prefix")


@click.command(
    epilog="""\b
Examples:
  orchestr8 logs web-7d9f                     # Print a pod's log
  orchestr8 logs web-7d9f -f --tail 20        # Print the last 20 lines and follow
  orchestr8 logs web-7d9f -c init --previous  # Print the log from before the last restart
  orchestr8 logs app/shop                     # Print the logs of an application or Compose project
  orchestr8 logs app/shop --requests -f       # Follow the HTTP requests for its sites
  orchestr8 logs deploy/web -f                # Follow all pods of a Deployment, including new ones
  orchestr8 logs deploy/web --grep timeout    # Search the logs on the nodes
  orchestr8 logs deploy/web --level warn      # Print only warnings and errors
  orchestr8 logs web-7d9f --deleted           # Print the log of a deleted pod
  orchestr8 logs -l app=web --since 10m       # Print recent lines of pods with a label
  orchestr8 logs job/tidy main                # Print the log of the container main
"""
)
@click.argument("what", required=False, metavar="POD | KIND/NAME", shell_complete=complete_names("pods"))
@click.argument("of", required=False, metavar="[CONTAINER]")
@click.option("-c", "--container", metavar="NAME", help="Container name; default: the pod's default container.")
@click.option("--all-containers", is_flag=True, help="Print the logs of every container.")
@click.option(
    "--all-pods",
    is_flag=True,
    expose_value=False,
    hidden=True,
    help="Accepted for compatibility with kubectl; always on.",
)
@click.option("-l", "--selector", metavar="LABELS", help="Print the logs of all pods with these labels.")
@click.option("-f", "--follow", is_flag=True, help="Stream new lines.")
@click.option("-p", "--previous", is_flag=True, help="Print the log of the container's previous run.")
@click.option(
    "--tail",
    type=click.IntRange(min=-1),
    default=-1,
    metavar="N",
    help="Print only the last N lines of each container.",
)
@click.option("--grep", "match", metavar="TEXT", help="Print only lines that contain this text, ignoring case.")
@click.option("--level", type=click.Choice(LEVELS), help="Print only lines with this log level or higher.")
@click.option("--deleted", is_flag=True, help="Include deleted pods, whose logs are kept for 7 days by default.")
@click.option("--requests", is_flag=True, help="Print the HTTP requests that the proxies got for the pods.")
@click.option("--status", metavar="CODES", help="Print only requests with this status, such as 5xx or 401,403.")
@click.option("--slower-than", metavar="TIME", help="Print only requests that took longer, such as 500ms or 2s.")
@click.option("--ignore-errors", is_flag=True, help="Succeed even if some logs cannot be read.")
@click.option("--since", metavar="TIME", help="Print only lines newer than this, such as 5m or 1h.")
@click.option("--since-time", metavar="TIMESTAMP", help="Print only lines after this time: 2026-01-31T12:00:00Z.")
@click.option("--timestamps", is_flag=True, help="Prefix each line with its timestamp.")
@click.option("--limit-bytes", type=click.IntRange(min=1), metavar="N", help="Print at most N bytes.")
@click.option(
    "--prefix", is_flag=True, help="Prefix each line with its pod and container; always on for several containers."
)
@click.option(
    "--max-log-requests", "most", type=click.IntRange(min=1), default=MAX_LOG_STREAMS, metavar="N", hidden=True
)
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
    pod_timeout: str,
    ignore_errors: bool,
    **options: Any,
) -> None:
    """Print container logs, or the HTTP requests of an application."""
    if (what is None) == (selector is None):
        raise BadRequest("specify exactly one of POD, KIND/NAME and -l LABELS")
    query = {
        "follow": options["follow"],
        "previous": options["previous"],
        "tailLines": str(options["tail"]) if options["tail"] >= 0 else None,
        "sinceSeconds": int(duration_seconds(options["since"])) if options["since"] else None,
        "sinceTime": options["since_time"],
        "timestamps": options["timestamps"],
        "limitBytes": options["limit_bytes"],
    }
    if options["requests"]:
        _print_requests(cluster, what, selector, query, ignore_errors=ignore_errors)
        return
    if options["status"] is not None or options["slower_than"] is not None:
        raise click.UsageError("--status and --slower-than select requests: add --requests")
    search = {name: options[name] for name in ("match", "level", "deleted") if options[name]}
    source = click.get_current_context().get_parameter_source("pod_timeout")
    is_default = source is click.core.ParameterSource.DEFAULT
    seconds = _USUAL_START.total_seconds() if is_default else duration_seconds(pod_timeout)
    deadline = cluster.clock.monotonic_seconds() + seconds
    choice, pods = _select_pods(cluster, what, selector, deleted=options["deleted"])
    while (
        pods is not None
        and (_are_just_created(pods, cluster.clock.now()) if is_default else _are_starting(pods))
        and cluster.clock.monotonic_seconds() < deadline
    ):
        cluster.clock.sleep(_POLL_SECONDS)
        choice, pods = _select_pods(cluster, what, selector, deleted=options["deleted"])
    if pods == [] and what and _is_asleep(cluster, what):
        echo(f"{what} is asleep; showing the logs of its earlier pods", err=True)
        search["deleted"] = options["deleted"] = True
    if pods == [] and not options["deleted"]:
        subject = f" for {what or selector}" if what or selector else ""
        raise NotFound(f"no pods found{subject} in namespace {cluster.namespace}; --deleted includes deleted pods")
    pods = pods or []
    if choice.get("workload", "").startswith("Deployment/") and not search and not options["follow"]:
        pods, choice = _without_replaced_pods(cluster, pods, choice)
    sources = [(pod, name) for pod in pods for name in _containers(pod, container or of, all_containers)]
    has_several_sources = len(sources) > 1 or (options["follow"] and "pod" not in choice)
    if search or not pods or (has_several_sources and not options["limit_bytes"]):
        request = {**query, **search, **choice, "container": container or of, "allContainers": all_containers}
        request["stay"] = options["follow"] and "selector" in choice and _is_application(cluster, what or "")
        marked = prefix or len(sources) > 1 or (options["deleted"] and "pod" not in choice)
        failed = _print_merged_stream(cluster, request, is_search=bool(search) or not pods, marked=marked)
        if failed is not None:
            if failed and not ignore_errors:
                raise SystemExit(failed[0].exit_code)
            return
    named = [(pod["metadata"]["name"], name) for pod, name in sources]
    if len(named) == 1:
        _print_log(cluster, cluster.api, named[0], query, _line_prefix(named[0]) if prefix else "")
        return
    if len(named) > most:
        raise BadRequest(f"{len(named)} containers match, but the limit is {most}: narrow the selection with -l or -c")
    print_all(cluster, named, query, ignore_errors=ignore_errors)


def _print_requests(
    cluster: Cluster, what: str | None, selector: str | None, query: dict[str, Any], *, ignore_errors: bool
) -> None:
    context = click.get_current_context()
    options = context.params
    for each in context.command.params:
        if each.name in _CONTAINER_OPTIONS and options[each.name]:
            raise click.UsageError(f"{each.get_error_hint(context)} applies to container logs: remove it or --requests")
    choice = _select_pods(cluster, what, selector, deleted=False)[0]
    slower_than = options["slower_than"] and str(_parse_milliseconds(options["slower_than"]))
    filters = {"status": options["status"], "slowerThanMilliseconds": slower_than, "match": options["match"]}
    events = open_merged(cluster, {**query, **choice, **filters}, "/requests")
    if (failed := print_requests(events, is_following=options["follow"])) and not ignore_errors:
        raise SystemExit(failed[0].exit_code)


def _parse_milliseconds(text: str) -> int:
    number = text.removesuffix("ms")
    return int(number) if number != text and number.isdecimal() else round(1000 * duration_seconds(text))


def _is_application(cluster: Cluster, what: str) -> bool:
    return cluster.find(what.rpartition("/")[0] or "pods").is_application


def _is_asleep(cluster: Cluster, what: str) -> bool:
    return document_sleep_reason(find_pods(cluster, what)[1]) in REASONS_WITHOUT_PODS


def _are_starting(pods: list[Pod]) -> bool:
    """Return whether it is worth waiting: no pod has started, or a scheduled pod is about to start."""
    pending = [pod for pod in pods if (pod.get("status") or {}).get("phase", "Pending") == "Pending"]
    return len(pending) == len(pods) or any(pod["spec"].get("nodeName") for pod in pending)


def _are_just_created(pods: list[Pod], now: dt.datetime) -> bool:
    """Return whether all pods are new, and nothing is known to keep their first containers from starting."""

    def is_just_created(pod: Pod) -> bool:
        status = pod.get("status") or {}
        first = (status.get("initContainerStatuses") or status.get("containerStatuses") or [{}])[0]
        waiting = first.get("state", {"waiting": {}}).get("waiting")
        return (
            status.get("phase", "Pending") == "Pending"
            and (created := pod["metadata"].get("creationTimestamp")) is not None
            and abs(now - dt.datetime.fromisoformat(created)) < _USUAL_START
            and (waiting is not None and waiting.get("reason") in (None, "ContainerCreating", "PodInitializing"))
            and not any(each.get("reason") == "Unschedulable" for each in status.get("conditions") or ())
        )

    return bool(pods) and all(map(is_just_created, pods))


def _without_replaced_pods(
    cluster: Cluster, pods: list[Pod], choice: dict[str, str]
) -> tuple[list[Pod], dict[str, str]]:
    """Return a Deployment's current pods, and a query that leaves out the revisions that have none of them."""
    if (current := current_pods(cluster, pods)) == pods:
        return pods, choice
    labels = [each["metadata"].get("labels") or {} for each in current]
    shared = [f"{key}={value}" for key, value in labels[0].items() if all(each.get(key) == value for each in labels)]
    return current, {"selector": ",".join(shared)} if shared else choice


def _select_pods(
    cluster: Cluster, what: str | None, selector: str | None, *, deleted: bool
) -> tuple[dict[str, str], list[Pod] | None]:
    """Return the query that selects the pods, and the existing pods, or None if only the master can list them."""
    if what is None:
        choice = {"selector": selector or ""}
        pods = list(cluster.list(cluster.find("pods"), cluster.namespace, labelSelector=selector))
    else:
        given, _, name = what.rpartition("/")
        resource = cluster.find(given or "pods")
        if resource.is_application:
            from orchestr8.cli.objects.workloads.applications import (
                read_application,  # imported late: it loads the API's models
            )

            app = read_application(cluster, ResourceRef(resource, name))
            main = None if app.project_selector else app.main_workload(cluster).text
            return _select_pods(cluster, main, app.project_selector, deleted=deleted)
        kind = resource.kind
        if kind == "CronJob" or (kind == "Pod" and deleted):
            return {"pod": name} if kind == "Pod" else {"workload": f"{kind}/{name}"}, None
        try:
            pods, named = find_pods(cluster, what)
        except NotFound as error:
            if not deleted and kind == "Pod":
                kept = f"orchestr8 logs {quote(name)} --deleted -n {cluster.namespace}"
                raise Failure(error.message, f"check its namespace, or if it was deleted: {kept}", NOT_FOUND) from error
            if not deleted:
                raise
            if kind == "Job":
                return {"selector": f"job-name={name}"}, None
            by_label = f"orchestr8 logs -l LABELS --deleted -n {cluster.namespace}"
            raise Failure(error.message, f"select its pods by their labels: {by_label}", NOT_FOUND) from error
        choice = {"pod": name} if kind == "Pod" else {"workload": f"{kind}/{name}"}
        if kind not in ("Pod", *WORKLOAD_KINDS):
            choice = {"selector": selector_of(named)}
    return choice, pods


def _print_merged_stream(
    cluster: Cluster, request: dict[str, Any], *, is_search: bool, marked: bool
) -> list[Failure] | None:
    """Print the stream that a master merges, and return the failures.

    Return None if the user may only read specific pods, whose logs the caller can read separately. A search cannot be
    done that way.
    """
    events = open_merged(cluster, request)
    try:
        first = list(itertools.islice(events, 1))
    except Forbidden:
        if is_search:
            raise
        return None
    return print_merged(
        itertools.chain(first, events),
        prefix=marked,
        timestamps=request["timestamps"],
        limit_bytes=request["limitBytes"],
        is_search=is_search,
    )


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
        echo(f"{pod['metadata']['name']}: showing {names[0]} of {', '.join(names + init)}; choose with -c", err=True)
    return [str(default) if default in names else names[0]]


def _line_prefix(source: tuple[str, str]) -> str:
    return f"[{'/'.join(source)}] "


def _print_log(
    cluster: Cluster, api: ApiClient, source: tuple[str, str], query: dict[str, Any], line_prefix: str
) -> None:
    pod, container = source
    path = cluster.find("pods").path(cluster.namespace, pod, "log")
    chunks = api.stream(with_query(path, {**query, "container": container}))
    out = program_output(sys.stdout)
    if not line_prefix:
        for chunk in chunks:
            out.write(chunk)
            out.flush()
        return
    for line in split_lines(chunks):
        out.write(line_prefix.encode() + line + b"\n")
        out.flush()


def print_all(
    cluster: Cluster, sources: list[tuple[str, str]], query: dict[str, Any], *, ignore_errors: bool = False
) -> None:
    """Print several logs concurrently, each over its own connection. A failure does not stop the others."""
    failed: list[Failure] = []

    def print_source(source: tuple[str, str]) -> None:
        api = cluster.new_api_client()
        try:
            _print_log(cluster, api, source, query, _line_prefix(source))
        except Orchestr8Error as error:
            failed.append(failure(error, where="/".join(source)))
            failed[-1].show()
        finally:
            api.close()

    threads = [threading.Thread(target=print_source, args=(source,), daemon=True) for source in sources]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if failed and not ignore_errors:
        raise SystemExit(failed[0].exit_code)
