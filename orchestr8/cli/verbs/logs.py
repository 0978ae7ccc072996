"""Show the logs of one pod, or of several with each line marked, for `orchestr8 logs`."""

from __future__ import annotations

import sys
import threading
from typing import Any

import click

from orchestr8.api.well_known import DEFAULT_CONTAINER
from orchestr8.cli.cluster import Cluster, duration_seconds, split_lines, with_cluster, with_stale_option
from orchestr8.cli.failures import Failure, failure
from orchestr8.cli.http import ApiClient
from orchestr8.cli.pods import find_pods
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.client.resources import with_query
from orchestr8.errors import BadRequest, NotFound, Orchestr8Error
from orchestr8.terminal_text import program_output

AT_ONCE = 20


@click.command(
    epilog="""\b
Examples:
  orchestr8 logs web-7d9f                     what its container printed
  orchestr8 logs web-7d9f -f --tail 20        the last 20 lines and what comes
  orchestr8 logs web-7d9f -c init --previous  of the run before the last restart
  orchestr8 logs deploy/web -f                of all its pods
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
@click.option("--tail", type=click.IntRange(min=0), metavar="N", help="Print only the last N lines.")
@click.option("--since", metavar="TIME", help="Print only lines of the last 5m, 1h ...")
@click.option("--since-time", metavar="MOMENT", help="Print only lines since 2026-01-31T12:00:00Z.")
@click.option("--timestamps", is_flag=True, help="Print the time of each line.")
@click.option("--limit-bytes", type=click.IntRange(min=1), metavar="N", help="Print at most N bytes.")
@click.option(
    "--prefix", is_flag=True, help="Print pod and container before each line; always on for several containers."
)
@click.option("--max-log-requests", "most", type=click.IntRange(min=1), default=AT_ONCE, metavar="N", hidden=True)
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
    **options: Any,
) -> None:
    """Print the logs of containers."""
    query = {
        "follow": options["follow"],
        "previous": options["previous"],
        "tailLines": options["tail"],
        "sinceSeconds": int(duration_seconds(options["since"])) if options["since"] else None,
        "sinceTime": options["since_time"],
        "timestamps": options["timestamps"],
        "limitBytes": options["limit_bytes"],
    }
    sources = [
        (pod["metadata"]["name"], name)
        for pod in _pods(cluster, what, selector)
        for name in _containers(pod, container or of, all_containers)
    ]
    if len(sources) == 1:
        _print(cluster, cluster.api, sources[0], query, _line_prefix(sources[0]) if prefix else "")
        return
    if len(sources) > most:
        raise BadRequest(f"{len(sources)} containers match, at most {most} are shown at once: narrow it with -l or -c")
    print_all(cluster, sources, query)


def _pods(cluster: Cluster, what: str | None, selector: str | None) -> list[dict[str, Any]]:
    if (what is None) == (selector is None):
        raise BadRequest("say which logs: a pod, KIND/NAME, or -l LABELS")
    if what is not None:
        pods, _ = find_pods(cluster, what)
    else:
        pods = list(cluster.list(cluster.find("pods"), cluster.namespace, labelSelector=selector))
    if not pods:
        raise NotFound(f"no pod of {what or selector} in namespace {cluster.namespace}")
    return pods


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


def print_all(cluster: Cluster, sources: list[tuple[str, str]], query: dict[str, Any]) -> None:
    """Print several logs at once, each over its own connection. One that fails does not end the others."""
    failed: list[Failure] = []

    def one(source: tuple[str, str]) -> None:
        api = cluster.another_api()
        try:
            _print(cluster, api, source, query, _line_prefix(source))
        except Orchestr8Error as error:
            failed.append(failure(error, where="/".join(source)))
            failed[-1].show()
        finally:
            api.close()

    threads = [threading.Thread(target=one, args=(source,), daemon=True) for source in sources]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if failed:
        raise SystemExit(failed[0].exit_code)
