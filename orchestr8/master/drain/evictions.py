"""Remove the pods of a cordoned node, within their disruption budgets."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import Any

import trio
from msgspec.structs import replace

from orchestr8.api.cluster.drain import (
    PodDocument,
    describe_termination,
    eviction_document,
    is_overdue,
    pod_label,
    select_pods,
)
from orchestr8.api.encoding import codec
from orchestr8.api.operation import NOTE, RESULT, TIMED_OUT, WARNING
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.image_volumes import ephemeral_paths
from orchestr8.error_boundary import raising
from orchestr8.errors import Conflict, Orchestr8Error
from orchestr8.master.apiserver.admission.unclaimed_files import describe_endangered, is_main_deployment
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.drain.holds import PodMove, move_pods, plan_holds
from orchestr8.master.drain.session import DrainSession
from orchestr8.master.operations.requested import OperationFailed

_RETRY_SECONDS, _POLL_SECONDS = 2.0, 0.2
_NAMED_PODS_MAX = 20


@dataclass(slots=True, eq=False)
class _Eviction:
    pod: PodDocument
    blocked_by: str = ""

    def describe(self) -> str:
        return f"{pod_label(self.pod)} ({self.blocked_by or describe_termination(self.pod)})"


async def remove_pods(session: DrainSession, node: str) -> None:
    """Return once the pods are gone. Raises OperationFailed if a pod needs another option, or at the deadline."""
    remaining = [_Eviction(pod) for pod in await _select_pods(session, node)]
    total = len(remaining)
    if not session.options.disable_eviction:
        session.run.print(RESULT, *(f"evicting pod {pod_label(each.pod)}" for each in remaining))

    async def remove(eviction: _Eviction) -> None:
        await _remove_pod(session, eviction)
        remaining.remove(eviction)

    pods = {each: pod for each in remaining if (pod := _find_pod(session, each.pod)) is not None}
    planned = await plan_holds(session, node, pods.values())
    moves: dict[str, list[PodMove]] = {namespace: [] for namespace in planned}
    with raising(Orchestr8Error, "a drain", node=node):
        async with trio.open_nursery() as nursery:
            for each in tuple(remaining):
                start = partial(nursery.start_soon, remove, each)
                if each in pods and (group := moves.get(pods[each].metadata.namespace)) is not None:
                    group.append(PodMove(pods[each], partial(_request_removal, session, each), start))
                else:
                    start()
            for namespace, group in moves.items():
                nursery.start_soon(move_pods, session, namespace, planned[namespace], group)
            while remaining:
                first = max(remaining, key=lambda each: bool(each.blocked_by)).describe()
                more = " ..." if remaining[1:] else ""
                await session.pause(f"{total - len(remaining)} of {total} pods removed; {first}{more}")
                check_cordoned(session, node)
                if remaining and session.is_overdue:
                    named = ", ".join(each.describe() for each in remaining[:_NAMED_PODS_MAX])
                    raise OperationFailed(
                        f"timed out waiting for {named}", "run the command again to continue", TIMED_OUT
                    )


def check_cordoned(session: DrainSession, node: str) -> None:
    if not session.node(node).spec.unschedulable:
        raise Conflict(f"node {node} was uncordoned, which ends its drain")


async def _select_pods(session: DrainSession, node: str) -> list[PodDocument]:
    def has_daemon_set(namespace: str, name: str) -> bool:
        return session.view.stored("DaemonSet", namespace, name) is not None

    client, options = session.client, session.options
    query = {"fieldSelector": f"spec.nodeName={node}", "labelSelector": options.pod_selector}
    pods = (await client.request("GET", client.target("v1", "Pod", "", ""), **query))["items"]
    selection = select_pods(node, pods, options.rules, session.deps.clock.now(), has_daemon_set)
    if selection.refusal:
        raise OperationFailed(selection.refusal)
    if not options.delete_empty_dir_data:
        await _check_unclaimed_files(session, node, {each["metadata"]["namespace"] for each in selection.pods})
    session.run.print(WARNING, *selection.warnings)
    return selection.pods


async def _check_unclaimed_files(session: DrainSession, node: str, namespaces: set[str]) -> None:
    for main in (each for name in sorted(namespaces) for each in session.view.list(Deployment, name)):
        if is_main_deployment(main) and (
            problem := await describe_endangered(session.deps, main, ephemeral_paths(codec.to_builtins(main)), node)
        ):
            raise OperationFailed(f"cannot drain {node}, because {problem}, or drain with --delete-emptydir-data")


async def _remove_pod(session: DrainSession, eviction: _Eviction) -> None:
    while not await _request_removal(session, eviction):  # noqa: ASYNC110 (only a request can tell)
        await trio.sleep(_RETRY_SECONDS)
    await _wait_until_gone(session, eviction)


async def _request_removal(session: DrainSession, eviction: _Eviction, dry_run: bool = False) -> bool:
    """Return False if a disruption budget or a replicated volume forbids the eviction for now."""
    pod, client, options = eviction.pod, session.client, session.options
    target = client.target("v1", "Pod", pod["metadata"]["namespace"], pod["metadata"]["name"])
    # A StatefulSet may already have replaced the pod on another node.
    delete: dict[str, Any] = {"preconditions": {"uid": pod["metadata"]["uid"]}}
    if dry_run:
        delete["dryRun"] = ["All"]
    if options.grace_seconds >= 0:
        delete["gracePeriodSeconds"] = options.grace_seconds
    try:
        if options.disable_eviction:
            await client.request("DELETE", target, delete)
        else:
            body = eviction_document(pod, delete, ignore_replication=options.ignore_replication)
            await client.request("POST", replace(target, subresource="eviction"), body)
    except RequestRejected as error:
        if _find_pod(session, pod) is None:
            return True
        if error.status not in (409, 429):
            raise
        reason = "; ".join(cause.message for cause in error.causes) or error.message
        if reason != eviction.blocked_by:
            session.run.print(NOTE, f"cannot evict pod {pod_label(pod)} yet: {reason}")
        eviction.blocked_by = reason
        return False
    eviction.blocked_by = ""
    return True


async def _wait_until_gone(session: DrainSession, eviction: _Eviction) -> None:
    options, seen = session.options, None
    while (current := _find_pod(session, eviction.pod)) is not None:
        if current.metadata.resource_version != seen:
            eviction.pod, seen = codec.to_builtins(current), current.metadata.resource_version
        if is_overdue(eviction.pod, options.rules, session.deps.clock.now()):
            ago = f"more than {options.forget_after_seconds} seconds ago"
            session.run.print(NOTE, f"pod {pod_label(eviction.pod)} should have terminated {ago}, skipping")
            return
        await trio.sleep(_POLL_SECONDS)
    done = "deleted" if options.disable_eviction else "evicted"
    session.run.print(RESULT, f"pod/{eviction.pod['metadata']['name']} {done}")


def _find_pod(session: DrainSession, pod: PodDocument) -> Pod | None:
    metadata = pod["metadata"]
    current = session.view.get(Pod, metadata["namespace"], metadata["name"])
    return current if current is not None and current.metadata.uid == metadata["uid"] else None
