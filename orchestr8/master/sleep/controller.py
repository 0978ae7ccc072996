"""Make the transitions of sleep that follow from the stored state, for one namespace at a time. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

from orchestr8.api.application import STORED_KIND
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.upgrade_gate import node_versions
from orchestr8.api.meta import Object
from orchestr8.api.network.request_holds import HOLD_SECONDS_MAX
from orchestr8.api.operation import STORED_KIND as OPERATION_KIND
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.sleep import ASLEEP, AWAKE, CANNOT_SLEEP, STOPPING, WAKE_QUEUED, WAKING
from orchestr8.master.controllers import Controller, Moment
from orchestr8.master.controllers.network.request_holds import is_failing
from orchestr8.master.controllers.workloads.deployment_status import is_complete
from orchestr8.master.sleep.groups import SleepGroup, groups_in, is_needed, sleep_period
from orchestr8.master.state.object_state import earliest, pods_of
from orchestr8.master.state.sleep import is_asleep, sleep_condition, sleep_reason, with_sleep, woken
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan, UpdateStatus
from orchestr8.store.view import Change, View
from orchestr8.util.clock import past_time

_WAKE_TIME = dt.timedelta(seconds=HOLD_SECONDS_MAX)  # after this, a pod that is not ready is an ordinary problem


def decide(view: View, key: Key, now: Moment) -> Plan:
    groups = groups_in(view, key.name)
    changed = [each for group in groups for each in _advance(view, group, now.wall)]
    grouped = {each.metadata.name for group in groups for each in group.deployments}
    for each in view.list(Deployment, key.name):
        if each.metadata.name not in grouped and sleep_condition(each):
            changed += _dismiss(view, each, "", now.wall)
    ends = (_wake_end(each, now.wall) for each in view.list(Deployment, key.name))
    return Plan(tuple(map(UpdateStatus, changed)), wake_at=earliest(*(each for each in ends if each > now.wall)))


def _advance(view: View, group: SleepGroup, now: dt.datetime) -> list[Object]:
    if group.obstacle:
        return _dismiss(view, group.main, group.obstacle, now)
    members, reasons = group.deployments, {sleep_reason(each) for each in group.deployments}
    if any(map(is_asleep, members)) and (WAKING in reasons or not is_asleep(group.main)):  # one of them was edited
        return [obj for each in members if sleep_reason(each) != WAKING for obj in woken(view, each, now)]
    if group.reason in (STOPPING, ASLEEP):
        if is_needed(view, group):
            return [with_sleep(group.main, WAKE_QUEUED, now)]
        return _continue_stopping(view, group, now)
    if group.reason == WAKE_QUEUED or (WAKING in reasons and _is_starting(view, members, now)):
        return []
    message = f"it sleeps after {group.period} without a request"
    return [with_sleep(each, AWAKE, now, message) for each in members if not _has(each, AWAKE, message)]


def _continue_stopping(view: View, group: SleepGroup, now: dt.datetime) -> list[Object]:
    """An application may need its database until its last pod has gone."""
    for tier in group.tiers:
        if running := [each for each in tier if not is_asleep(each)]:
            return [with_sleep(each, STOPPING, now) for each in running]
        if any(pods_of(view, each) for each in tier):
            return []
    is_stored = all(sleep_reason(each) == ASLEEP for each in group.deployments)
    return [] if is_stored else [with_sleep(each, ASLEEP, now) for each in group.deployments]


def _dismiss(view: View, deployment: Deployment, obstacle: str, now: dt.datetime) -> list[Object]:
    """Wake a Deployment that may no longer sleep. Requests are held until it has started."""
    if is_asleep(deployment):
        return woken(view, deployment, now)
    if sleep_reason(deployment) == WAKING and _is_starting(view, [deployment], now):
        return []
    reason, message = (CANNOT_SLEEP, f"it cannot sleep: {obstacle}") if obstacle else ("", "")
    return [] if _has(deployment, reason, message) else [with_sleep(deployment, reason, now, message)]


def _is_starting(view: View, deployments: list[Deployment], now: dt.datetime) -> bool:
    starting = [each for each in deployments if not is_complete(each, each.status)]
    has_failed = any(is_failing(pod) for each in starting for pod in pods_of(view, each))
    return not has_failed and any(_wake_end(each, now) > now for each in starting)


def _wake_end(deployment: Deployment, now: dt.datetime) -> dt.datetime:
    condition = sleep_condition(deployment)
    return past_time(condition.last_update_time, now) + _WAKE_TIME if condition and condition.reason == WAKING else now


def _has(deployment: Deployment, reason: str, message: str) -> bool:
    condition = sleep_condition(deployment)
    return condition is not None and (condition.reason, condition.message or "") == (reason, message)


def affected(change: Change, view: View) -> Iterator[Key]:
    kind, namespace, _ = change.key
    if kind == "Node":
        if _versions(change.before and change.before.obj) != _versions(change.after and change.after.obj):
            yield from all_keys(view)
    elif change.before and change.after and sleep_period(change.before.obj) != sleep_period(change.after.obj):
        yield from all_keys(view)  # for its previews
    elif kind == STORED_KIND or view.count(STORED_KIND, namespace) or sleep_reason(change.after and change.after.obj):
        yield Key("Namespace", "", namespace)


def _versions(node: object) -> dict[str, str]:
    return node_versions([node] if isinstance(node, Node) else [])


def all_keys(view: View) -> Iterator[Key]:
    namespaces = {each.key.namespace for each in view.stored_list(STORED_KIND)}
    namespaces |= {each.metadata.namespace for each in view.list(Deployment) if sleep_condition(each)}
    yield from (Key("Namespace", "", name) for name in sorted(namespaces))


_KINDS = frozenset({STORED_KIND, OPERATION_KIND, "Deployment", "Node", "Pod", "Service"})
SLEEP_CONTROLLER = Controller("sleep-controller", affected, all_keys, decide, _KINDS, 0.05, subjects=("Deployment",))
