"""Wait for the image, and for the pods of a Deployment to stop or to be replaced."""

from __future__ import annotations

from contextlib import suppress

import trio

from orchestr8 import limits
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.operation import TIMED_OUT
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.errors import Conflict
from orchestr8.manifests.application import Document
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.app_releases.pods import (
    StartWatch,
    find_loaded_image,
    is_backing_off,
    load_failures,
    loaded_on,
    pods_of,
    ready_nodes,
    replica_sets_of,
)
from orchestr8.master.app_releases.session import ReleaseSession
from orchestr8.master.controllers.workloads.deployment_status import is_complete
from orchestr8.master.operations.requested import OperationFailed

_RETRY_SECONDS = 10.0  # a node retries a failed load every three seconds
_REFUSED_SECONDS = 15.0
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
