"""The checks and waits around a rollout: for images, databases, held requests and Service rules."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from shlex import quote

import trio

from orchestr8 import limits
from orchestr8.api.encoding import codec
from orchestr8.api.meta import Object
from orchestr8.api.network.request_holds import BACKLOG_SECONDS, held_services, waiting_since
from orchestr8.api.network.service import EndpointSlice
from orchestr8.api.operation import TIMED_OUT
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.plan import ObjectKey
from orchestr8.applications.update import CLAIM
from orchestr8.master.apiserver.deps import PlannedRestart
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications.pods import (
    Workload,
    find_loaded_image,
    find_workload,
    is_backing_off,
    load_failures,
    loaded_on,
    newest_pods,
    ready_nodes,
)
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.validation import CheckedPlan
from orchestr8.master.controllers.workloads.rollout import rollout_bounds
from orchestr8.master.operations.requested import OperationFailed, wait_for_starting
from orchestr8.master.state.batches import TransactionStep, put
from orchestr8.master.state.object_state import pods_of, replacing_all_pods

_RETRY_SECONDS = 10.0  # a node retries a failed load every three seconds
_RESTART_SECONDS = 30.0  # after that, the release may be the repair
_SILENCE_SECONDS = 0.5  # how long a node that does not confirm its Service rules delays a release


async def wait_for_images(session: ReleaseSession, workload: Workload) -> None:
    running = find_workload(session.view, session.namespace, (workload.kind, workload.metadata.name))
    stopping = pods_of(session.view, running) if running is not None and _stops_first(workload) else ()
    for container in workload.spec.template.spec.containers:
        await _wait_for_image(session, container.image or "", {each.spec.node_name or "" for each in stopping})


async def _wait_for_image(session: ReleaseSession, name: str, nodes: set[str]) -> None:
    """Wait until one ready node has a loaded image, and so do those among ``nodes``, whose pods are about to stop.

    Any other node makes its pod wait for the copy, while the old pods serve.
    """
    started = failing_since = trio.current_time()
    while (image := find_loaded_image(session.view, name)) is not None:
        ready, now = ready_nodes(session.view), trio.current_time()
        loaded, failures = loaded_on(image) & ready, load_failures(image)
        missing = (nodes & ready) - loaded if loaded else ready
        if not missing:
            return
        is_failing = missing & failures.keys() if loaded else missing <= failures.keys()
        failing_since = failing_since if is_failing else now
        if now - failing_since >= _RETRY_SECONDS:
            raise OperationFailed(failures[min(missing & failures.keys())], "orchestr8 image list")
        waiting = ", ".join(sorted(missing)) if loaded else "any node"
        if now - started >= (limits.BUILD_SECONDS if loaded else max(session.request.timeout_seconds, 60)):
            raise OperationFailed(f"timed out waiting for the image on {waiting}", "orchestr8 image list", TIMED_OUT)
        await session.pause(f"waiting for the image on {waiting}")


async def check_restart(session: ReleaseSession, checked: CheckedPlan, restarted: Collection[ObjectKey]) -> None:
    """Raise OperationFailed if old pods would stop first, and they or their replacements could not start."""
    changed, pods = list[Object](), list[Pod]()
    for key, document in checked.results.items():
        if key[0] == CLAIM and key not in checked.plan.live:
            changed.append(codec.from_builtins(CLAIM, document))
        elif key in restarted and isinstance(planned := checked.workload(key), Deployment) and _stops_first(planned):
            running = session.view.get(Deployment, session.namespace, key[1])
            if running is not None and checked.action(key) != "recreate":
                changed.append(replacing_all_pods(planned))
                pods += pods_of(session.view, running)
    step = TransactionStep((), tuple(map(put, changed)))
    if pods:
        await session.deps.check_restart(session.deps, PlannedRestart(pods, session.run.requester, lambda view: step))


def _stops_first(workload: Workload) -> bool:
    """Return False if an old pod serves until a new one does, or if no new one is wanted."""
    if not isinstance(workload, Deployment):
        return True
    replicas = 1 if workload.spec.replicas is None else workload.spec.replicas
    rolling = workload.spec.strategy.rolling_update if workload.spec.strategy else None
    if rolling is None:
        return replicas > 0
    return 0 < replicas <= rollout_bounds(replicas, rolling.max_surge, rolling.max_unavailable).max_unavailable


async def wait_for_held_requests(session: ReleaseSession, service: str) -> None:
    """Let a restart of the application or its database end first, because a hold that continues is not extended."""
    has_waited = False
    with trio.move_on_after(_RESTART_SECONDS):
        while True:
            slices = session.view.list(EndpointSlice, session.namespace)
            if (session.namespace, service) not in held_services(slices) and not waiting_since(slices, service):
                break
            has_waited = True
            await session.pause("waiting for a pod that is restarting")
    if has_waited:
        await session.pause("sending the held requests", BACKLOG_SECONDS)


async def wait_for_databases(session: ReleaseSession) -> None:
    """A database may have been restarted during the build, which no edit is refused for."""
    deployments = (each.metadata for each in session.view.list(Deployment, session.namespace))
    await wait_for_starting(session.run, [each.name for each in deployments if DATABASE_LABEL in each.labels])


async def wait_until_stopped(session: ReleaseSession, name: str) -> None:
    while (deployment := session.view.get(Deployment, session.namespace, name)) is not None:
        if not (pods := pods_of(session.view, deployment)):
            return
        if session.is_overdue:
            hint = f"orchestr8 why {quote(pods[0].metadata.name)} -n {session.namespace}"
            raise OperationFailed(f"pod {pods[0].metadata.name} did not stop", hint, TIMED_OUT)
        await session.pause(f"stopping {name} before its data is migrated")


async def retry_failed_pods(session: ReleaseSession, key: ObjectKey) -> None:
    """Replace the pods that are backing off, because the cause of their last error may have been fixed since."""
    view, now = session.view, session.deps.clock.now()
    workload = find_workload(view, session.namespace, key)
    pods = newest_pods(view, workload) if isinstance(workload, Deployment | DaemonSet) else ()
    for pod in (each for each in pods if not each.has_finished and is_backing_off(view, each, now)):
        with suppress(RequestRejected):  # the pod then retries by itself
            await session.delete_pod(pod.metadata.name)


async def wait_for_service_rules(session: ReleaseSession) -> None:
    """Wait until the nodes' Service rules have dropped the old pods."""
    await session.pause("switching to the new pods", 0)
    await session.deps.wait_for_rules(session.namespace, _SILENCE_SECONDS)
