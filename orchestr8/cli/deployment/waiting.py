"""Wait for an application's new pods.

This gives up on a crashing pod sooner than `apply --wait` does, where a pod may crash until its dependencies are up.
"""

from __future__ import annotations

import datetime as dt
import time

from orchestr8.cli.cluster import Cluster, ResourceRef
from orchestr8.cli.display import output
from orchestr8.cli.display.wrapping import echo
from orchestr8.cli.failures import FAILED, TIMED_OUT, Failure
from orchestr8.cli.objects.rollouts import PodProblemFinder, revisions_of, rollout_progress
from orchestr8.manifests.application import APPLICATION_LABEL, Document
from orchestr8.manifests.application_health import has_failed_health_check

_POLL_SECONDS = 0.1
_PROPAGATION_SECONDS = 0.5  # nodes do not report when their Service rules have dropped the old pods
_CRASHING_SECONDS = 12.0  # long enough for the node to have restarted the container
_CLOSED_PORT_SECONDS = 15.0
_CLOSED_PORT = (
    "the port is still closed. Check --port, and that the application listens on 0.0.0.0 and not on localhost"
)


def wait_for_new_pods(cluster: Cluster, item: ResourceRef, deadline: float) -> None:
    """Wait until only new pods receive requests; old pods may still be terminating. Raises Failure."""
    finder, started, crashed_at, has_warned = PodProblemFinder(cluster), time.monotonic(), None, False
    with output.ProgressLine() as progress:
        while True:
            deployment, now = cluster.get(item), time.monotonic()
            is_done, text = rollout_progress(deployment)
            if is_done:
                break
            finder.check(deployment, force=now >= deadline)
            problem = finder.problem or {}
            crashed_at = crashed_at or (now if problem.get("log") else None)
            keeps_crashing = problem.get("log") and crashed_at and now - crashed_at >= _CRASHING_SECONDS
            is_unhealthy = problem.get("reason") == "Unhealthy" and _is_unhealthy(cluster, deployment)
            if keeps_crashing or is_unhealthy or finder.is_persistent or now >= deadline:
                message = f"{item.name} did not start: {problem.get('cause', text)}{_consequences(cluster, deployment)}"
                hint = problem.get("remedy", f"orchestr8 why deploy/{item.name} -n {item.namespace}")
                raise Failure(message, hint, TIMED_OUT if now >= deadline else FAILED)
            is_closed = problem.get("reason") == "Unhealthy" and "refused" in problem["cause"] and not crashed_at
            if is_closed and not has_warned and now - started >= _CLOSED_PORT_SECONDS:
                output.print_warnings([_CLOSED_PORT])
                has_warned = True
            progress.update(f"starting {item.name}", problem.get("cause", ""))
            time.sleep(_POLL_SECONDS)
    echo(text)
    if deployment["metadata"]["generation"] > 1:
        time.sleep(_PROPAGATION_SECONDS)


def _is_unhealthy(cluster: Cluster, deployment: Document) -> bool:
    selector = f"{APPLICATION_LABEL}={deployment['metadata']['name']}"
    pods = cluster.list(cluster.find("pods"), cluster.namespace, labelSelector=selector)
    return has_failed_health_check(deployment, pods, dt.datetime.now(dt.UTC))


def _consequences(cluster: Cluster, deployment: Document) -> str:
    if len(revisions_of(cluster, deployment)) < 2:
        return ""
    metadata, is_up = deployment["metadata"], deployment.get("status", {}).get("availableReplicas")
    state = "The previous version is still running" if is_up else "No version is running"
    return f"\n  {state}. To go back: orchestr8 rollback deploy/{metadata['name']} -n {metadata['namespace']}"
