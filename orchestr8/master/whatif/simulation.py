"""Run the controllers and the scheduler against a copy of the state until it settles.

The leader's real loops wait for commits and timers, and start with a full sync. Here the same controllers run
sequentially, only for the keys that the scenario affects, and the clock jumps to the next requeue time. The trial
yields to the master's other tasks after every reconcile.

The simulated workers act last, after all controllers have seen their pending work. A Service is therefore reported if
it would have no endpoints for even a moment.
"""

from __future__ import annotations

import datetime as dt
import functools
import math
from collections.abc import Collection, Iterable
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from weakref import WeakValueDictionary

import trio

from orchestr8 import limits
from orchestr8.api import kinds
from orchestr8.api.machinery import selectors
from orchestr8.api.network.service import SERVICE_NAME, EndpointSlice
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import (
    AlreadyExists,
    Conflict,
    LimitExceeded,
    NotFound,
    Orchestr8Error,
    TooManyRequests,
    from_code,
)
from orchestr8.master.apiserver.admission.own_writes import OwnWriteAdmission
from orchestr8.master.apiserver.deps import ApiDeps, AuditRecorder, WatchStream
from orchestr8.master.apiserver.fairness.budget import decoded_size, hold_memory
from orchestr8.master.apiserver.fairness.threads import run_in_thread
from orchestr8.master.controller_registry import ControllerSettings, controllers
from orchestr8.master.controllers import Controller, Moment
from orchestr8.master.controllers.key_queue import KeyQueue
from orchestr8.master.controllers.node.failure_detector import FailureDetector
from orchestr8.master.controllers.node.host_loss import LONG_AGO_SECONDS, REST_SECONDS
from orchestr8.master.controllers.transactions import lazy_transactions, within_namespace_limits
from orchestr8.master.scheduler.cache import SchedulerCache
from orchestr8.master.scheduler.decisions import binding_decisions, pending_decision, transaction_step
from orchestr8.master.scheduler.loop import read_cache
from orchestr8.master.scheduler.queue import SchedulingQueue
from orchestr8.master.scheduler.rounds import RoundMeter, plan_round
from orchestr8.master.state.batches import TransactionStep, transaction
from orchestr8.master.whatif.volume_copies import copies_controller
from orchestr8.master.whatif.workers import Workers
from orchestr8.store.command import Key, Result, Txn, encode_batch
from orchestr8.store.state import State
from orchestr8.store.view import Change, View
from orchestr8.util.clock import Clock

# These controllers act on the passage of time, regardless of the scenario.
_TIME_DRIVEN_CONTROLLERS = frozenset({"cronjob-controller", "event-expiry-controller", "pod-garbage-collector"})
_FAILED_CREATE_PREFIX = "Error creating: "


class TrialLimitExceeded(Exception):
    """Raised when a trial has written too much. The message names the limit."""


class _TrialClock(Clock):
    def __init__(self, start: dt.datetime, workers: Workers) -> None:
        super().__init__()
        self._start = start
        self._workers = workers

    def now(self) -> dt.datetime:
        return self._start + dt.timedelta(seconds=self._workers.seconds)


class Trial:
    """A simulation: the copy of the state, which is the store of ``deps``, and the changes observed in it.

    ``before`` is the original state. ``pods`` holds the latest version of each changed pod, by UID, in order of first
    change. ``fewest_endpoints`` holds each Service's lowest endpoint count. ``refusals`` explains why workloads' pods
    were rejected. ``audit`` receives the entries of the requests to the copy. ``only`` names the controllers to run.
    """

    def __init__(
        self, real: ApiDeps, cluster_cidr: str, audit: AuditRecorder | None = None, only: Collection[str] = ()
    ) -> None:
        view = real.store.view()
        self.before = State.copy_of(view, kinds.LEVEL).view()
        self.pods: dict[str, Pod] = {}
        self.fewest_endpoints: dict[Key, int] = {}
        self.refusals: dict[tuple[Key, str], str] = {}  # keyed by object and controller name
        self.lost_nodes: set[str] = set()
        self.cache = SchedulerCache()
        self._state = State.copy_of(view, kinds.LEVEL)
        self._workers = Workers(view)
        clock = _TrialClock(real.clock.now(), self._workers)
        self.deps = replace(real, store=self, clock=clock, audit=audit, quota_locks=WeakValueDictionary(), real=real)
        self._admission = OwnWriteAdmission(self.deps)
        self.detector = FailureDetector(self._workers, LONG_AGO_SECONDS, real.eviction_seconds)
        settings = ControllerSettings(
            cluster_cidr=cluster_cidr,
            service_cidr=real.service_cidr,
            node_port_range=real.node_port_range,
            eviction_seconds=real.eviction_seconds,
            trust=real.trust,
        )
        selected = (
            each
            for each in controllers(settings, real.names, self.detector)
            if each.name not in _TIME_DRIVEN_CONTROLLERS and (each.name in only or not only)
        )
        self._controllers = [(each, KeyQueue(0.0)) for each in selected]
        self._nodes = self._workers.controller(), KeyQueue(0.0)
        self._copies = copies_controller(self.lost_nodes), KeyQueue(0.0)
        self._waiting = SchedulingQueue()
        self._changed_services: set[Key] = set()
        self._is_out_of_memory = False

    async def begin(self) -> None:
        """Build the scheduler cache, and queue the pods that are already pending or terminating."""
        self.cache = await read_cache(self.view())
        for pod in self.cache.pods.values():
            if pod.is_pending and not pod.gates:
                self._waiting.add(pod)
            elif pod.is_terminating:
                self._nodes[1].add(Key("Pod", *pod.key))

    def close(self) -> None:
        """Free the copy now. It is part of reference cycles, which the garbage collector of an idle master ignores."""
        vars(self).clear()

    # -- Store interface for the API server --

    @property
    def revision(self) -> int:
        return self._state.revision

    def view(self) -> View:
        return self._state.view()

    async def read_barrier(self) -> int:
        return self.revision

    def watch(self, since_revision: int, topic: Key | None = None) -> AbstractAsyncContextManager[WatchStream]:
        raise NotFound("a copy of the state cannot be watched")

    async def propose(self, txn: Txn) -> Result:
        await trio.lowlevel.checkpoint()
        entry = encode_batch([txn])
        try:
            hold_memory(decoded_size(entry))
        except (LimitExceeded, TooManyRequests):  # raising would look as if the cluster had rejected the write
            self._is_out_of_memory = True
        (result,) = self._state.apply(entry)
        if result.error:
            raise from_code(result.error, result.message)
        for change in self._state.since(self.cache.revision):
            self._apply_change(change)
        return result

    # -- Simulation --

    @property
    def now(self) -> Moment:
        return Moment(self.deps.clock.now(), self._workers.seconds)

    def lose(self, nodes: Iterable[str]) -> None:
        """Stop the heartbeats of these nodes."""
        view = self.view()
        for name in nodes:
            self.lost_nodes.add(name)
            self._workers.silent_since.setdefault(name, self._workers.seconds)
            node = view.stored("Node", "", name)
            self._queue_affected_keys(Change(self.revision, Key("Node", "", name), node, node))
            for pod in view.pods_on(name):
                services = view.services_selecting(pod.metadata.namespace, pod.metadata.labels)
                self._changed_services.update(Key("Service", pod.metadata.namespace, s.metadata.name) for s in services)
        self._count_endpoints()

    async def settle(self, rest_seconds: float = REST_SECONDS) -> None:
        """Run until nothing has changed for ``rest_seconds``. Raises TrialLimitExceeded."""
        quiet_seconds = 0.0
        while True:
            revision = self.revision
            while await self._step():
                pass
            quiet_seconds = quiet_seconds if self.revision == revision else 0.0
            due = min(queue.next_due() for _, queue in self._controllers) - self._workers.seconds
            if quiet_seconds >= rest_seconds or due == math.inf:
                return
            # A lost node is requeued every second, so use growing clock jumps to keep that cheap.
            jump = min(max(due, quiet_seconds, 1.0), rest_seconds - quiet_seconds)
            self._workers.seconds += jump
            quiet_seconds += jump

    def ready_endpoints(self, view: View, service: Key) -> int:
        """Count the Service's ready endpoints. In the copy, exclude those on lost nodes."""
        lost = () if view is self.before else self.lost_nodes
        slices = view.matching(EndpointSlice, service.namespace, selectors.from_labels({SERVICE_NAME: service.name}))
        return len(
            {
                each.target_ref.name if each.target_ref is not None else each.addresses
                for one in slices
                for each in one.endpoints
                if each.conditions.ready is not False and each.node_name not in lost
            }
        )

    async def _step(self) -> bool:
        """Run the first of controllers, scheduler and workers that has work, and return whether any did."""
        if any([await self._run(*each) for each in self._controllers]):
            return True
        self._count_endpoints()
        if self._waiting:
            await self._schedule()
            return True
        return await self._run(*self._copies) or await self._run(*self._nodes)

    async def _run(self, controller: Controller, queue: KeyQueue) -> bool:
        """Reconcile each due key of one controller once."""
        keys = list(iter(functools.partial(queue.pop, self._workers.seconds), None))
        for key in keys:
            await self.checkpoint()
            view, now = self.view(), self.now
            plan = within_namespace_limits(view, key, controller.decide(view, key, now), now.wall)
            queue.done(key, now.monotonic_seconds)
            if plan.wake_at is not None:
                queue.add_at(key, now.monotonic_seconds + max(0.01, (plan.wake_at - now.wall).total_seconds()))
            refusal = next((each.message for each in plan.events if each.reason == "FailedCreate"), "")
            try:
                for txn in lazy_transactions(view, key, plan, now.wall, self.deps.names, self.deps.eviction_seconds):
                    await self.checkpoint()
                    await self.propose(await self._admission.admit_plan(controller.name, txn))
            except (Conflict, AlreadyExists, NotFound):
                queue.add_at(key, now.monotonic_seconds + 1)
            except Orchestr8Error as error:
                refusal = error.message
            if refusal:
                self.refusals[key, controller.name] = refusal.removeprefix(_FAILED_CREATE_PREFIX)
            else:
                self.refusals.pop((key, controller.name), None)
        return bool(keys)

    async def _schedule(self) -> None:
        await self.checkpoint()
        meter = RoundMeter(self.deps.clock)
        plan = await plan_round(
            self._waiting, self.cache, self.view(), now=self.now.wall, meter=meter, run_in_thread=run_in_thread
        )
        decisions = binding_decisions(plan, self.view())
        nominations = {each.pod.key: each for each in plan.nominations}
        for pod, refusal in plan.unschedulable:
            self._waiting.add_unschedulable(pod, refusal.retry_events)
            decisions.append(pending_decision(pod, refusal, nominations.get(pod.key)))
        for decision in decisions:
            await self.checkpoint()
            step = transaction_step(decision, self.view(), self.now.wall, self.deps.names)
            if step is not None:
                await self.propose(transaction("", [_without_events(step)]))
            elif decision.node_name:  # another pod in this round took its volume
                self._waiting.add(self.cache.pods[decision.pod.key])

    async def checkpoint(self) -> None:
        """Yield to other tasks. Raises TrialLimitExceeded."""
        if self._is_out_of_memory:
            raise TrialLimitExceeded(f"limit on memory (at most {limits.WHATIF_MEMORY_BYTES // limits.MIB} MiB)")
        if self.revision - self.before.revision > limits.WHATIF_WRITES:
            raise TrialLimitExceeded(f"limit of {limits.WHATIF_WRITES} writes")
        await trio.lowlevel.checkpoint()

    def _apply_change(self, change: Change) -> None:
        events = self.cache.apply(change)
        self._queue_affected_keys(change)
        changed_pods = self.cache.take_changed_pods()
        stored = change.after or change.before
        obj = stored.obj if stored is not None else None
        if isinstance(obj, Pod):
            self.pods[obj.metadata.uid] = obj
            pod = self.cache.pods.get(change.key[1:])
            if pod is not None and pod.is_pending:
                changed_pods.append(pod)
            else:
                self._waiting.discard(change.key[1:])
        elif isinstance(obj, EndpointSlice):
            self._changed_services.add(Key("Service", change.key.namespace, obj.metadata.labels.get(SERVICE_NAME, "")))
        elif change.key.kind == "Service":
            self._changed_services.add(change.key)
        for each in changed_pods:
            if each.is_pending and not each.gates:
                self._waiting.add(each)
        self._waiting.retry_after(events)

    def _queue_affected_keys(self, change: Change) -> None:
        view = self.view()
        for controller, queue in (*self._controllers, self._copies, self._nodes):
            if controller.kinds is None or change.key.kind in controller.kinds:
                for key in controller.affected(change, view):
                    queue.add(key)

    def _count_endpoints(self) -> None:
        for service in self._changed_services:
            ready = self.ready_endpoints(self.view(), service)
            self.fewest_endpoints[service] = min(ready, self.fewest_endpoints.get(service, ready))
        self._changed_services.clear()


def _without_events(step: TransactionStep) -> TransactionStep:
    """Remove a decision's events, which are never read in a simulation."""
    return TransactionStep(
        tuple(each for each in step.compares if each.key.kind != "Event"),
        tuple(each for each in step.writes if each.key.kind != "Event"),
    )
