"""The leader's job that follows the use of applications, stops the idle ones, and wakes those that are wanted.

Idle times exist only in memory, so a new leader begins them again. A waiting request is reported every second, so a
new leader also learns of every request that needs a wake.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import trio

from orchestr8.api.application import HEALTHY
from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.meta import Object
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.sleep import ASLEEP, AWAKE, STOPPING, WAKE_QUEUED, WAKING, sleep_seconds
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.errors import Expired, Orchestr8Error
from orchestr8.limits import MIB
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.controllers.workloads.deployment_status import is_complete
from orchestr8.master.ingress.holds import holding_if_unused
from orchestr8.master.operations.runner import LeaderJob, StartedJob
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.sleep.groups import SleepGroup, group_of, group_pods, groups_in, is_declared, is_needed
from orchestr8.master.sleep.memory import Sleeper, plan_memory
from orchestr8.master.state.application_members import find_application
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.master.state.object_state import is_active, pods_of
from orchestr8.master.state.sleep import is_asleep, sleep_condition, sleep_reason, with_sleep, woken
from orchestr8.master.volume_rules.waking import home_nodes
from orchestr8.rpc.methods.workers import SERVICE_USES, SPARE_MEMORY, ServiceUse
from orchestr8.store.command import Key
from orchestr8.store.view import View
from orchestr8.util.wakeup import Wakeup, next_tick

_Key = tuple[str, str]  # the namespace and the main Deployment
_TICK_SECONDS, _QUIET_TICK_SECONDS = 1.0, 10.0
_BATCH_SECONDS = 0.02
_MEMORY_SECONDS = 2.0  # between two readings, and the time that a node has for one
_RETRY_SECONDS = 3.0  # TCP's first pause, and the time until a packet is reported
_IDLE_SECONDS_MIN = 3.0  # before an application makes room; uses are reported every second
_START_SECONDS = 10.0  # by then, a waking application has taken its memory and must not delay others
_STOP_SECONDS = 15.0  # for its pod to be deleted, and then for the nodes to load their rules
_ASSUMED_BYTES = 256 * MIB  # until this leader has seen the application run
_CROWDED_FOR = dt.timedelta(minutes=1)  # an older pod that fits nowhere may never fit


def sleep_jobs(deps: ApiDeps) -> Iterator[LeaderJob]:
    yield LeaderJob("sleep", lambda job: _Keeper(deps).run(job))


@dataclass
class _Memory:
    """What the leader remembers about one application. Times are on trio's clock."""

    used_at: float
    state: object = None
    since: float = 0.0  # of that state
    wanted_at: float | None = None  # the start of a wake that has not ended
    retried_by: float = 0.0  # when the connections that were dropped during the last wake have been tried again
    node: str = ""
    memory_bytes: int = _ASSUMED_BYTES
    is_wanted: bool = False
    is_stopping: bool = False

    def idle_at(self, period: str) -> float:
        return max(self.used_at + sleep_seconds(period), self.retried_by)


class _Keeper:
    def __init__(self, deps: ApiDeps) -> None:
        self._deps = deps
        self._changed = Wakeup()
        self._known: dict[_Key, _Memory] = {}
        self._followed = set[str]()  # the nodes that have a task
        self._reporting = set[str]()
        self._measured_at = -_MEMORY_SECONDS

    async def run(self, _: StartedJob) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_deployments)
            while True:
                for node in sorted(self._ready_nodes() - self._followed):
                    self._followed.add(node)
                    nursery.start_soon(self._follow_uses, node)
                groups = self._active_groups()
                await self._advance(groups, nursery)
                with trio.move_on_at(next_tick(_TICK_SECONDS if groups else _QUIET_TICK_SECONDS)):
                    await self._changed.wait()

    def _ready_nodes(self) -> set[str]:
        return {each.metadata.name for each in self._deps.store.view().list(Node) if each.is_ready}

    async def _watch_deployments(self) -> None:
        store = self._deps.store
        while True:
            with suppress(Expired):
                async with store.watch(store.revision, Key("Deployment", "", "")) as changes:
                    self._changed.set()
                    async for _ in changes:
                        self._changed.set()
                        await trio.sleep(_BATCH_SECONDS)
            await trio.lowlevel.checkpoint()

    async def _follow_uses(self, node: str) -> None:
        with suppress(Orchestr8Error):
            async with SERVICE_USES.open_on(self._deps.sessions, node, None) as stream:
                async for uses in stream:
                    self._reporting.add(node)
                    with ErrorBoundary("the uses of applications", node=node):
                        for each in uses:
                            self._record_use(each)
        self._reporting.discard(node)
        await trio.sleep(_TICK_SECONDS)
        self._followed.discard(node)
        self._changed.set()

    def _record_use(self, use: ServiceUse) -> None:
        for group in groups_in(self._deps.store.view(), use.namespace):
            is_own = any(each.metadata.name == use.deployment for each in group.deployments)
            if (use.service in group.services and not is_own) if use.service else is_own:
                known = self._remember(group)
                known.used_at = trio.current_time()
                if group.reason in (STOPPING, ASLEEP):
                    known.is_wanted = True
                    self._changed.set()

    def _remember(self, group: SleepGroup) -> _Memory:
        """Any change of state, an edit or a command restarts the idle time."""
        now, main, condition = trio.current_time(), group.main.metadata, sleep_condition(group.main)
        known = self._known.setdefault(_key(group), _Memory(now))
        state = main.uid, group.reason, group.reason == AWAKE and (main.generation, condition)
        if known.state != state:
            known.state, known.since = state, now
            known.used_at = now if group.reason == AWAKE else known.used_at
            if group.reason in (WAKE_QUEUED, WAKING):
                known.wanted_at = known.wanted_at or now
            elif known.wanted_at is not None:  # TCP doubles its pause, so that is as long as the wake at most
                known.retried_by = 2 * now - known.wanted_at + _RETRY_SECONDS
                known.wanted_at = None
        known.is_wanted &= is_asleep(group.main)
        return known

    def _active_groups(self) -> list[SleepGroup]:
        """Return the groups that need attention, without visiting those that are sound asleep."""
        view = self._deps.store.view()
        everything, active = view.derived(frozenset({"Deployment"}), _find_sleepers)
        self._known = {key: each for key, each in self._known.items() if key in everything}
        namespaces = active | {key[0] for key, each in self._known.items() if each.is_wanted}
        groups = (each for name in sorted(namespaces) for each in groups_in(view, name) if not each.obstacle)
        return [each for each in groups if self._remember(each).is_wanted or each.reason not in ("", ASLEEP)]

    async def _advance(self, groups: list[SleepGroup], nursery: trio.Nursery) -> None:
        now, by_key = trio.current_time(), {_key(each): each for each in groups}
        # Without a node's reports, it is unknown whether its clients are using an application.
        awake = [each for each in groups if each.reason == AWAKE and not self._known[_key(each)].is_stopping]
        for each in awake if not self._reporting >= self._ready_nodes() else ():
            self._known[_key(each)].used_at = now
        due = {_key(each) for each in awake if now >= self._known[_key(each)].idle_at(each.period)}
        is_queue = any(each.reason == WAKE_QUEUED or self._known[_key(each)].is_wanted for each in groups)
        if is_queue or (awake and now >= self._measured_at + _MEMORY_SECONDS):
            due |= await self._share_memory(by_key)
        for key in sorted(due):
            self._known[key].is_stopping = True
            nursery.start_soon(self._stop, key, self._known[key])

    async def _share_memory(self, groups: dict[_Key, SleepGroup]) -> set[_Key]:
        """Wake what fits, and return the applications that must make room."""
        spare, view, now = await self._read_spare_memory(), self._deps.store.view(), trio.current_time()
        self._measured_at = now

        def select(is_chosen: Callable[[str, _Memory], bool], order: Callable[[_Memory], float]) -> list[Sleeper]:
            chosen = [key for key, each in groups.items() if is_chosen(each.reason, self._known[key])]
            return [self._sleeper(view, groups[key]) for key in sorted(chosen, key=lambda key: order(self._known[key]))]

        def is_idle(reason: str, known: _Memory) -> bool:
            return reason == AWAKE and not known.is_stopping and now - known.used_at >= _IDLE_SECONDS_MIN

        plan = plan_memory(
            spare,
            queued=select(lambda reason, known: reason == WAKE_QUEUED or known.is_wanted, lambda each: each.since),
            starting=select(lambda reason, known: reason == WAKING and now - known.since < _START_SECONDS, id),
            stopping=select(lambda reason, known: reason == STOPPING or known.is_stopping, id),
            idle=select(is_idle, lambda each: each.used_at),
            is_crowded=_is_crowded(view, self._deps.clock.now()),
        )
        for each in plan.woken:
            self._known[each.key].node = each.node
        blocked = {each.key: f"node {each.node} has too little free memory" for each in plan.blocked}
        admitted = {each.key for each in plan.woken}
        for key, group in groups.items():
            if key in admitted:
                await self._write(key, self._woken)
            elif group.reason == WAKE_QUEUED or self._known[key].is_wanted:
                await self._write(key, partial(self._queued, blocked.get(key, "")))
        return {each.key for each in plan.stopped}

    def _sleeper(self, view: View, group: SleepGroup) -> Sleeper:
        known = self._known[_key(group)]
        running = (pod.spec.node_name for pod in pods_of(view, group.main) if not is_asleep(group.main))
        homes = (each.metadata.name for each in home_nodes(view, group.deployments).values() if each)
        expected = known.node if group.reason in (WAKING, STOPPING) and not known.is_wanted else ""
        return Sleeper(_key(group), next(filter(None, (*running, *homes)), expected), known.memory_bytes)

    async def _read_spare_memory(self) -> dict[str, int]:
        spare: dict[str, int] = {}

        async def read(node: str) -> None:
            with trio.move_on_after(_MEMORY_SECONDS), suppress(Orchestr8Error, trio.EndOfChannel):
                async with SPARE_MEMORY.open_on(self._deps.sessions, node, None) as stream:
                    spare[node] = await stream.receive()

        async with trio.open_nursery() as nursery:
            for node in sorted(self._reporting):
                nursery.start_soon(read, node)
        return dict(sorted(spare.items()))

    def _woken(self, view: View, group: SleepGroup) -> list[Object]:
        asleep = group.deployments if is_asleep(group.main) else ()
        return [obj for each in asleep for obj in woken(view, each, self._deps.clock.now())]

    def _queued(self, message: str, _view: View, group: SleepGroup) -> list[Object]:
        condition = sleep_condition(group.main)
        is_stored = group.reason == WAKE_QUEUED and condition is not None and (condition.message or "") == message
        is_due = is_asleep(group.main) and not is_stored
        return [with_sleep(group.main, WAKE_QUEUED, self._deps.clock.now(), message)] if is_due else []

    async def _write(self, key: _Key, decide: Callable[[View, SleepGroup], list[Object]]) -> None:
        def step(view: View) -> TransactionStep | None:
            objects = decide(view, group) if (group := group_of(view, *key)) else []
            return TransactionStep(tuple(map(unchanged, objects)), tuple(map(put, objects))) if objects else None

        # The next round tries again. A policy of one namespace must not keep the others asleep.
        with ErrorBoundary("the sleep of an application", application="/".join(key)), suppress(Orchestr8Error):
            await propose_steps(self._deps, step)

    async def _stop(self, key: _Key, known: _Memory) -> None:
        """The proxies hold new requests from before the decision until the nodes know it, so that none is cut off."""
        deps, used_at = self._deps, known.used_at

        def stopping(view: View, group: SleepGroup) -> list[Object]:
            is_due = self._remember(group).used_at == used_at and _may_stop(view, group)
            return [with_sleep(group.main, STOPPING, deps.clock.now())] if is_due else []

        with ErrorBoundary("the sleep of an application", application="/".join(key)):
            if (group := group_of(deps.store.view(), *key)) and _may_stop(deps.store.view(), group):
                await self._measure(group, known)
                async with holding_if_unused(deps, key[0], group.services, f"sleep of {key[1]}") as is_unused:
                    if is_unused:
                        await self._write(key, stopping)
                        await self._wait_until_marked(key)
        known.is_stopping, known.used_at = False, max(known.used_at, trio.current_time())
        self._changed.set()

    async def _measure(self, group: SleepGroup, known: _Memory) -> None:
        pods = group_pods(self._deps.store.view(), group)
        usage = {each.uid: each for node in (await self._deps.usage_fn()).values() for each in node.pods}
        if all(pod.metadata.uid in usage for pod in pods):
            known.memory_bytes = sum(each.memory_bytes for pod in pods for each in usage[pod.metadata.uid].containers)
        known.node = next((pod.spec.node_name or "" for pod in pods), "")

    async def _wait_until_marked(self, key: _Key) -> None:
        def has_pod() -> bool:
            main = (view := self._deps.store.view()).get(Deployment, *key)
            return main is not None and is_asleep(main) and any(map(is_active, pods_of(view, main)))

        with trio.move_on_after(_STOP_SECONDS):
            await self._deps.store.read_barrier()
            while has_pod():  # noqa: ASYNC110 (only for a moment)
                await trio.sleep(_BATCH_SECONDS)
            await self._deps.wait_for_rules(key[0])


def _key(group: SleepGroup) -> _Key:
    return group.namespace, group.main.metadata.name


def _find_sleepers(view: View) -> tuple[set[_Key], set[str]]:
    """Return all Deployments that have the condition, and the namespaces of those that are not asleep."""
    reasons = {(each.metadata.namespace, each.metadata.name): sleep_reason(each) for each in view.list(Deployment)}
    return set(filter(reasons.get, reasons)), {key[0] for key, each in reasons.items() if each not in ("", ASLEEP)}


def _may_stop(view: View, group: SleepGroup) -> bool:
    """Sleep must not hide a fault, so only a healthy application stops."""
    app = find_application(view, group.namespace, group.application)
    is_healthy = app is not None and app.status.health == HEALTHY and not app.has_new_spec
    are_settled = all(
        sleep_reason(each) == AWAKE
        and each.status.observed_generation == each.metadata.generation
        and is_complete(each, each.status)
        for each in group.deployments
    )
    return is_healthy and are_settled and not is_needed(view, group) and not is_declared(view, group)


def _is_crowded(view: View, now: dt.datetime) -> bool:
    for pod in view.pods_on(""):
        condition, created = find_condition(pod, "PodScheduled"), pod.metadata.creation_timestamp
        message = (condition.message or "") if condition and created and now - created < _CROWDED_FOR else ""
        if any(each in message for each in ("Insufficient memory", "Insufficient cpu", "Too many pods")):
            return True
    return False
