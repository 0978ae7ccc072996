"""Run the release command in a pod of its own. Its name derives from the operation, so no leader can start a second."""

from __future__ import annotations

import trio

from orchestr8.api.operation import NOTE, TIMED_OUT
from orchestr8.api.pods.pod import Pod
from orchestr8.applications.objects import Document
from orchestr8.applications.release_request import command_pod, release_command_of
from orchestr8.master.apiserver.messages import HttpError
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications.pods import StartWatch
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.problems import CrashLog

_NAME_CHARS, _LOG_LINES = 40, 200
_GRACE_SECONDS = 3
_STOP_SECONDS = 30.0  # the node may be down


def command_pod_name(session: ReleaseSession) -> str:
    return f"{session.name[:_NAME_CHARS]}-release-{session.run.operation.id}"


async def start_command(session: ReleaseSession, deployment: Document, *, dry_run: bool = False) -> None:
    """Create the pod, unless an earlier attempt has."""
    try:
        await session.write(session.owned(command_pod(deployment, command_pod_name(session))), dry_run=dry_run)
    except RequestRejected as error:
        if error.reason != "AlreadyExists":
            message = f"cannot create the pod for the release command: {error.message}"
            raise HttpError(error.status, error.reason, message) from error
    if not dry_run:
        session.run.print(NOTE, f"Running the release command: {release_command_of(deployment)}")


async def wait_for_command(session: ReleaseSession) -> None:
    """Wait until the command has succeeded, and print its log. Raises OperationFailed."""
    name = command_pod_name(session)
    watch = StartWatch(session, "the release command", f"orchestr8 events -n {session.namespace}")
    await session.deps.store.read_barrier()
    while (pod := session.view.get(Pod, session.namespace, name)) is not None and not pod.has_finished:
        if pod.status.phase != "Running":
            await watch.pause([pod], "its pod is still pending")
        elif session.is_overdue:
            await _print_log(session, pod)
            raise OperationFailed("the release command did not finish in time", "raise --timeout", TIMED_OUT)
        else:
            await session.pause(f"running the release command in pod {name}")
    if pod is None:
        raise OperationFailed("the pod of the release command was deleted, so the command may not have finished")
    await _print_log(session, pod)
    if pod.status.phase != "Succeeded":
        raise OperationFailed(f"the release command failed: {describe_failure(pod)}")


async def stop_command(session: ReleaseSession) -> None:
    """Delete the pod, and wait until it has released its volumes. Its log stays available.

    Most commands ignore SIGTERM as process 1, and the site may be down meanwhile, so the grace period is short.
    """
    if session.view.get(Pod, session.namespace, name := command_pod_name(session)) is None:
        return
    await session.delete_pod(name, gracePeriodSeconds=str(_GRACE_SECONDS))
    with trio.move_on_after(_STOP_SECONDS):
        while (pod := session.view.get(Pod, session.namespace, name)) is not None and not pod.has_finished:
            await session.pause("stopping the release command")


async def _print_log(session: ReleaseSession, pod: Pod) -> None:
    log = CrashLog(pod.metadata.name, pod.spec.containers[0].name, previous=False)
    await session.print_log(log, "Log of the release command:", _LOG_LINES)


def describe_failure(pod: Pod) -> str:
    for status in (*pod.status.init_container_statuses, *pod.status.container_statuses):
        ended = status.state.terminated if status.state is not None else None
        if ended is not None and ended.reason == "StartError":
            return f"it could not be started: {ended.message}"
        if ended is not None and ended.exit_code:
            return "it ran out of memory" if ended.reason == "OOMKilled" else f"it exited with code {ended.exit_code}"
    return pod.status.message or pod.status.reason or "its pod has failed"
