"""Wake an application for a command. Any master can do this, because the request is stored."""

from __future__ import annotations

from shlex import quote

import trio

from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.sleep import ASLEEP, AWAKE, STOPPING, WAKE_QUEUED, WAKING
from orchestr8.errors import Conflict, Unavailable
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.sleep.groups import group_of
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.master.state.sleep import is_asleep, sleep_condition, sleep_reason, with_sleep
from orchestr8.master.volume_rules.waking import find_wake_obstacle
from orchestr8.store.view import View

_WAIT_SECONDS, _POLL_SECONDS = 45.0, 0.05  # within the time limit of an API request


async def wake(deps: FeatureDeps, namespace: str, name: str) -> None:
    """Wake the application of this Deployment, or restart its idle time. Raises Conflict or Unavailable."""

    def request(view: View) -> TransactionStep | None:
        group = group_of(view, namespace, name)
        if group is None or group.reason not in (AWAKE, STOPPING, ASLEEP):
            return None
        for node, state in filter(None, (find_wake_obstacle(view, e) for e in group.deployments if is_asleep(e))):
            raise Conflict(
                f"application {group.application} is asleep and cannot wake, because its volume is on node {node}, "
                f"which is {state}: see `orchestr8 why app/{quote(group.application)} -n {namespace}`"
            )
        reason, message = (AWAKE, _message(group.main)) if group.reason == AWAKE else (WAKE_QUEUED, "")
        changed = with_sleep(group.main, reason, deps.clock.now(), message)
        return TransactionStep((unchanged(changed),), (put(changed),)) if changed != group.main else None

    def deployment() -> Deployment | None:
        return deps.store.view().get(Deployment, namespace, name)

    await propose_steps(deps, request)
    await deps.store.read_barrier()
    with trio.move_on_after(_WAIT_SECONDS):
        while is_asleep(deployment()) or sleep_reason(deployment()) == WAKING:  # noqa: ASYNC110 (only for a moment)
            await trio.sleep(_POLL_SECONDS)
    if is_asleep(deployment()) and (group := group_of(deps.store.view(), namespace, name)):
        why = _message(group.main) or "other applications are waking first"
        raise Unavailable(f"application {group.application} is still asleep, because {why}: try again")


def _message(deployment: Deployment) -> str:
    return (condition.message or "") if (condition := sleep_condition(deployment)) else ""
