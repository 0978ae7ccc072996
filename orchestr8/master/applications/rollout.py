"""Wait for the image, and for the pods of a Deployment to stop or to be replaced."""

from __future__ import annotations

from contextlib import suppress

import trio

from orchestr8 import limits
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.network.request_holds import BACKLOG_SECONDS, held_namespaces, held_services
from orchestr8.api.network.service import EndpointSlice
from orchestr8.api.operation import TIMED_OUT
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.objects import Document
from orchestr8.applications.release_request import deployment_in
from orchestr8.applications.update import CLAIM
from orchestr8.errors import Conflict
from orchestr8.master.apiserver.deps import PlannedRestart
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications.pods import (
    StartWatch,
    find_loaded_image,
    is_backing_off,
    load_failures,
    loaded_on,
    pods_of,
    ready_nodes,
    replica_sets_of,
)
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.controllers.workloads.deployment_status import is_complete
from orchestr8.master.controllers.workloads.rollout import rollout_bounds
from orchestr8.master.operations.requested import OperationFailed, wait_for_starting
from orchestr8.master.state.batches import TransactionStep, key_of, put
from orchestr8.master.storage.rollback.steps import replacing_all_pods
from orchestr8.store.view import View

_RETRY_SECONDS = 10.0  # a node retries a failed load every three seconds
_REFUSED_SECONDS = 15.0
_RESTART_SECONDS = 30.0  # after that, the release may be the repair
_SILENCE_SECONDS = 0.5  # how long a node that does not confirm its Service rules delays a release


class TemplateReplaced(Conflict):
    """Another client has changed or deleted a Deployment while a release was waiting for it."""

    def __init__(self, name: str) -> None:
        super().__init__(f"another client changed or deleted deployment {name} during the release")


async def wait_for_image(session: ReleaseSession, name: str, nodes: set[str]) -> None:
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


async def check_restart(session: ReleaseSession, objects: list[Document]) -> None:
    """Raise OperationFailed if the old pods would stop first, and they or their replacements could not start."""
    running = session.view.get(Deployment, session.namespace, session.name)
    planned = codec.from_builtins("Deployment", deployment_in(objects))
    replicas, rolling = planned.spec.replicas, planned.spec.strategy.rolling_update
    if running is None or not replicas:
        return
    if rolling and rollout_bounds(replicas, rolling.max_surge, rolling.max_unavailable).max_unavailable < replicas:
        return  # an old pod serves until a new one does
    claims = [codec.from_builtins(CLAIM, each) for each in objects if each["kind"] == CLAIM]

    def change(view: View) -> TransactionStep:
        new_claims = (each for each in claims if view.stored(*key_of(each)) is None)
        return TransactionStep((), (put(replacing_all_pods(planned)), *map(put, new_claims)))

    plan = PlannedRestart(pods_of(session.view, running), session.run.requester, change)
    await session.deps.check_restart(session.deps, plan)


async def wait_for_held_requests(session: ReleaseSession) -> None:
    """Let a restart of the application or its database end first, because a hold that continues is not extended."""
    has_waited = False
    with trio.move_on_after(_RESTART_SECONDS):
        while True:
            slices = session.view.list(EndpointSlice, session.namespace)
            if (session.namespace, session.name) not in held_services(slices) and not held_namespaces(slices):
                break
            has_waited = True
            await session.pause("waiting for a pod that is restarting")
    if has_waited:
        await session.pause("sending the held requests", BACKLOG_SECONDS)


async def wait_for_databases(session: ReleaseSession) -> None:
    """A database may have been restarted during the build, which no edit is refused for."""
    deployments = (each.metadata for each in session.view.list(Deployment, session.namespace))
    await wait_for_starting(session.run, [each.name for each in deployments if DATABASE_LABEL in each.labels])


async def wait_until_stopped(session: ReleaseSession) -> None:
    while (deployment := session.view.get(Deployment, session.namespace, session.name)) is not None:
        if not (pods := pods_of(session.view, deployment)):
            return
        if session.is_overdue:
            hint = f"orchestr8 why {pods[0].metadata.name} -n {session.namespace}"
            raise OperationFailed(f"pod {pods[0].metadata.name} did not stop", hint, TIMED_OUT)
        await session.pause(f"stopping {session.name}, so that the release command can use its volume")


async def retry_failed_pods(session: ReleaseSession) -> None:
    """Replace the pods that are backing off, because the cause of their last error may have been fixed since."""
    view, now = session.view, session.deps.clock.now()
    deployment = view.get(Deployment, session.namespace, session.name)
    failed = [
        pod for pod in (pods_of(view, deployment, newest=True) if deployment else ()) if is_backing_off(view, pod, now)
    ]
    for pod in failed:
        with suppress(RequestRejected):  # the pod then retries by itself
            await session.delete_pod(pod.metadata.name)


async def wait_for_rollout(session: ReleaseSession, name: str, template: Document | None = None) -> Deployment:
    """Wait until only pods of ``template``, or of the present one, receive requests. Old pods may be terminating."""
    await session.deps.store.read_barrier()
    first, started = session.view.get(Deployment, session.namespace, name), trio.current_time()
    if first is not None and template not in (None, codec.to_builtins(first)["spec"]["template"]):
        raise TemplateReplaced(name)
    watch = StartWatch(session, name, f"orchestr8 why deploy/{name} -n {session.namespace}", first)
    while True:
        deployment = session.view.get(Deployment, session.namespace, name)
        if first is None or deployment is None or deployment.spec.template != first.spec.template:
            raise TemplateReplaced(name)
        status, pods = deployment.status, pods_of(session.view, deployment, newest=True)
        is_observed = (status.observed_generation or 0) >= (deployment.metadata.generation or 0)
        if is_observed and is_complete(deployment, status):
            return deployment
        refusal = _refusal(session, deployment)
        if refusal and trio.current_time() - started >= _REFUSED_SECONDS:
            raise OperationFailed(f"{name} did not start: {refusal}")
        ready = sum(each.is_ready for each in pods)
        state = f"{ready} of {deployment.spec.replicas} new pods are ready"
        if not any(each.status.phase == "Running" for each in pods):
            state += ", and none is running yet, so there is no result of a health check"
        await watch.pause(pods, refusal or state)


def _refusal(session: ReleaseSession, deployment: Deployment) -> str:
    """Return why the newest pods cannot be created, such as a quota."""
    conditions = (
        find_condition(each, "ReplicaFailure") for each in replica_sets_of(session.view, deployment, newest=True)
    )
    return next((each.message or "" for each in conditions if each is not None), "")


async def wait_for_service_rules(session: ReleaseSession) -> None:
    """Wait until the nodes' Service rules have dropped the old pods."""
    await session.pause("switching to the new pods", 0)
    await session.deps.wait_for_rules(session.namespace, _SILENCE_SECONDS)
