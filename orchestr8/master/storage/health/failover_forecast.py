"""Warn about Protected volumes whose pods would stay down after the loss of one host.

A full `whatif lose` of every host would cost too much for the status. The forecast therefore runs only the steps of
that simulation that decide a failover: the quorum, the node controller's evictions and the scheduler. All hosts share
one scheduler cache, so the cost is about that of scheduling each pod of the primaries' nodes once.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import math
from collections import defaultdict
from collections.abc import Iterable, Sequence

import trio

from orchestr8.api import kinds
from orchestr8.api.cluster.node import Node
from orchestr8.api.fields import change
from orchestr8.api.meta import Object, controller_of
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import uses_claim
from orchestr8.api.storage.replication import Replication, read_replication
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.fairness.threads import run_in_thread
from orchestr8.master.controllers.node.host_loss import MasterRows
from orchestr8.master.scheduler.cache import SchedulerCache
from orchestr8.master.scheduler.explain import describe_failure
from orchestr8.master.scheduler.loop import read_cache
from orchestr8.master.scheduler.queue import SchedulingQueue
from orchestr8.master.scheduler.rounds import RoundMeter, plan_round
from orchestr8.master.state.batches import put
from orchestr8.master.storage.health import failover
from orchestr8.master.storage.health.backups import ClaimedVolume, claimed_volumes
from orchestr8.master.storage.health.failover import FailoverObstacle
from orchestr8.problems import Problem
from orchestr8.store.command import Txn, encode_batch
from orchestr8.store.state import State
from orchestr8.store.view import View
from orchestr8.util.clock import Clock

_CPU_SHARE = 0.02
_CHEAP_SECONDS = 0.1
_PAUSE_SECONDS_MAX, _AGE_SECONDS_MAX = 120.0, 300.0
_PodKey = tuple[str, str]


class FailoverChecks:
    """The warnings of all volumes, for the status.

    A cheap forecast is repeated whenever a reader finds that the state has changed. An expensive one is repeated in the
    background and less often, so that readers wait for it only if there is no recent result.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._warnings: list[Problem] = []
        self._inputs: object = None
        self._cost_seconds = 0.0
        self._computed_at = -math.inf
        self._computing = trio.Lock()
        self._requests, self._requested = trio.open_memory_channel[tuple[View, MasterRows]](0)

    async def run(self) -> None:
        """Compute the expensive forecasts. Never returns."""
        async for view, masters in self._requested:
            await self._compute(view, masters)

    async def refresh(self, view: View, masters: MasterRows) -> None:
        age_seconds = trio.current_time() - self._computed_at
        if self._cost_seconds < _CHEAP_SECONDS or age_seconds > _AGE_SECONDS_MAX:
            await self._compute(view, masters)
        elif age_seconds >= min(self._cost_seconds / _CPU_SHARE, _PAUSE_SECONDS_MAX):
            with contextlib.suppress(trio.WouldBlock):  # a forecast is already running
                self._requests.send_nowait((view, masters))

    async def _compute(self, view: View, masters: MasterRows) -> None:
        inputs = view.revision, [(each["name"], each["role"], each["connected"]) for each in masters]
        async with self._computing:
            if inputs != self._inputs:
                started = self._clock.processor_seconds()
                self._warnings = await forecast(view, _all_protected(view), masters, self._clock)
                self._inputs, self._cost_seconds = inputs, self._clock.processor_seconds() - started
            self._computed_at = trio.current_time()

    def problems(self, view: View) -> list[Problem]:
        """Return the cached warnings of the claims that are still Protected."""
        subjects = {each.subject for each in _all_protected(view)} if self._warnings else set()
        return [each for each in self._warnings if each.hurts in subjects]


def _all_protected(view: View) -> list[ClaimedVolume]:
    return list(filter(failover.is_protected, claimed_volumes(view).values()))


async def failover_warnings(
    deps: FeatureDeps, claims: Sequence[ClaimedVolume], assumed: Iterable[PersistentVolume] = ()
) -> list[Problem]:
    """Return the present warnings of a few claims."""
    if not claims:
        return []
    masters = (await deps.masters.describe())["masters"]
    return await forecast(deps.store.view(), claims, masters, deps.clock, assumed)


async def forecast(
    view: View,
    claims: Sequence[ClaimedVolume],
    masters: MasterRows,
    clock: Clock,
    assumed: Iterable[PersistentVolume] = (),
) -> list[Problem]:
    """Return the warnings of claims that have two current copies. The ``assumed`` volumes replace the stored ones."""
    if not claims:
        return []
    state = State.copy_of(view, kinds.LEVEL)  # the real state changes whenever this task yields
    if writes := tuple(map(put, assumed)):
        state.apply(encode_batch([Txn("", (), writes)]))
    view, warnings = state.view(), list[Problem]()
    by_primary = defaultdict[str, list[tuple[ClaimedVolume, Replication]]](list)
    for claimed in claims:
        if (record := read_replication(claimed.volume)) is not None:
            by_primary[record.primary].append((claimed, record))
            if (warning := failover.quorum_warning(view, claimed, record.nodes, masters)) is not None:
                warnings.append(warning)
    cache = await read_cache(view)
    for name, volumes in sorted(by_primary.items()):
        if (node := view.get(Node, "", name)) is not None:
            warnings += await _HostTrial(view, cache, clock, node).warnings(volumes)
    return warnings


class _HostTrial:
    """The loss of one node's host. It changes the shared ``cache``, and undoes the changes when it has finished."""

    def __init__(self, view: View, cache: SchedulerCache, clock: Clock, node: Node) -> None:
        self._view = view
        self._cache = cache
        self._clock = clock
        self._node = node
        self._originals: list[Object] = [node]

    async def warnings(self, volumes: Sequence[tuple[ClaimedVolume, Replication]]) -> list[Problem]:
        """Return a warning for each volume with a pod that would stay down."""
        await trio.lowlevel.checkpoint()
        pods = list(filter(failover.is_application, self._view.pods_on(self._node.metadata.name)))
        users = [
            (claimed, record.secondary, pod)
            for claimed, record in volumes
            for pod in pods
            if pod.metadata.namespace == claimed.namespace and uses_claim(pod, claimed.claim)
        ]
        if not users:
            return []
        loss = failover.lose_host(self._view, self._node, self._clock.now())
        self._cache.put_node(loss.node)
        unplaced = await self._schedule(self._replace(loss.replaced))
        found: dict[str, Problem] = {}
        for claimed, secondary, pod in users:
            obstacle = loss.obstacles.get(pod.metadata.uid)
            if _key(pod) in unplaced:
                obstacle = self._scheduling_obstacle(pod, secondary)
            if obstacle is not None:
                found.setdefault(claimed.subject, failover.blocked_warning(claimed, pod, obstacle))
        for each in self._originals:
            self._cache.put(each)
        return list(found.values())

    def _replace(self, pods: Iterable[Pod]) -> dict[_PodKey, Pod]:
        """Put unscheduled replacements of the pods into the cache, and return them.

        A StatefulSet's pod is created only after its volumes have failed over, so the others may take its room.
        """
        replacements, now = {}, self._clock.now()
        for pod in (each for each in pods if _key(each) in self._cache.pods):
            owner = controller_of(pod)
            delay = dt.timedelta(seconds=1 if owner is not None and owner.kind == "StatefulSet" else 0)
            for original, new in failover.replacement_objects(self._view, pod, now + delay):
                self._originals.append(original)
                self._cache.put(new)
                if isinstance(new, Pod):
                    replacements[_key(new)] = new
        return replacements

    async def _schedule(self, pods: dict[_PodKey, Pod]) -> set[_PodKey]:
        """Bind the pods in the cache, and return those that fit nowhere, even by preemption."""
        queue, unplaced = SchedulingQueue(), {key for key in pods if self._cache.pods[key].is_pending}
        for key in sorted(unplaced):
            queue.add(self._cache.pods[key])
        while queue:
            await trio.lowlevel.checkpoint()
            meter = RoundMeter(self._clock)
            plan = await plan_round(
                queue, self._cache, self._view, now=self._clock.now(), meter=meter, run_in_thread=run_in_thread
            )
            placed = {each.pod.key: each.node_name for each in plan.placements}
            placed |= {each.pod.key: each.node_name for each in plan.nominations}
            for info, failure in plan.unschedulable:
                if info.key not in placed:
                    queue.add_unschedulable(info, failure.retry_events)
            for key, node in placed.items():
                bound = change(pods[key], spec=change(pods[key].spec, node_name=node))
                queue.retry_after(self._cache.put_pod(bound, same_family=True))
            unplaced -= placed.keys()
        return unplaced

    def _scheduling_obstacle(self, pod: Pod, secondary: str) -> FailoverObstacle:
        info, nodes = self._cache.pods[_key(pod)], list(filter(None, [self._cache.node(secondary)]))
        usage = [self._cache.allocation(each.name) for each in nodes]
        failure = describe_failure(info.family, nodes, usage, self._cache.affinity_evaluator(info))
        return failover.scheduling_obstacle(self._node.metadata.name, secondary, failure.message)


def _key(pod: Pod) -> _PodKey:
    return pod.metadata.namespace, pod.metadata.name
