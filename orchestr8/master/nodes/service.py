"""Serve the connections of workers: what a worker may ask of a master, and what runs for it.

This file is thin: the decisions are in registration.py, reports.py and assignments.py. Any master serves any worker.
Every write is decided on the current view and carries the revisions it was decided on; when they no longer hold it is
decided again. A node speaks only for itself: its name comes from its certificate.
"""

from __future__ import annotations

import datetime as dt
import functools
import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api import codec, deletion
from orchestr8.api.cluster.node import Node, NodeStatus
from orchestr8.api.meta import DeleteOptions
from orchestr8.clock import Clock
from orchestr8.errors import (
    AlreadyExists,
    Conflict,
    Forbidden,
    Invalid,
    NotFound,
    Unavailable,
)
from orchestr8.master.batches import TransactionStep, key_of, put, step_batches, transaction, unchanged
from orchestr8.master.events import EventReport, event_write
from orchestr8.master.nodes import registration, reports
from orchestr8.master.nodes.feed import Feeds
from orchestr8.master.nodes.heartbeats import Heartbeats
from orchestr8.master.nodes.loaded_images import LoadedImageService
from orchestr8.master.nodes.reports import RefusedReport
from orchestr8.master.nodes.sessions import Dial, WorkerSessions, node_name
from orchestr8.master.nodes.usage import NodeUsage, UsageCache, newest_usage
from orchestr8.master.protocols import NodeStore
from orchestr8.names import NameGenerator
from orchestr8.rpc.service import MASTERS, NODES, MessageStream, RpcPeer, RpcService
from orchestr8.store.command import ABSENT, Compare, Delete
from orchestr8.store.view import View

_ATTEMPTS = 5
_BATCH_ATTEMPTS = 2
_ALONE = "this master has no contact to most of the others: connect to another one"

StepDecider = Callable[[View], TransactionStep | RefusedReport | None]
_OVERTAKEN = (Conflict, NotFound, AlreadyExists)


class RegisterParams(msgspec.Struct, frozen=True):
    """Holds the params of ``node.register``. ``node``: JSON of a Node."""

    node: bytes


class HeartbeatParams(msgspec.Struct, frozen=True):
    """Holds the params of ``node.heartbeat``. ``expect_restart``: the worker is about to be restarted."""

    boot_id: str
    sequence: int
    leaving: bool = False


class LeaveParams(msgspec.Struct, frozen=True):
    """Holds the params of ``node.leave``. ``machine_id``: as the node reports it in its status."""

    machine_id: str


class NodeService:
    """Serves workers on one master. Make it inside trio.

    ``service`` and ``on_connection`` are for ``rpc.server.serve``; node_lifecycle reads ``heartbeats``; ``workers``
    opens streams to workers for logs and exec. ``dial(address)`` opens a connection to another master. ``members``:
    name to address of all masters, ``me`` included. ``service_cidr`` is sent to the workers.
    """

    def __init__(
        self,
        store: NodeStore,
        *,
        me: str,
        members: Mapping[str, str],
        dial: Dial,
        clock: Clock,
        names: NameGenerator,
        chance: random.Random,
        service_cidr: str,
    ) -> None:
        self._store = store
        self._service_cidr = service_cidr
        self._members = dict(members)
        self._clock = clock
        self._names = names
        self._feeds = Feeds(store)
        self.heartbeats = Heartbeats(me, members, trio.current_time())
        self._usages = UsageCache()
        self.workers = WorkerSessions(me, self._members, dial, self.heartbeats, chance)
        self.on_connection = self.workers.on_connection
        self.service = RpcService(
            {
                "node.register": self._register,
                "node.leave": self._leave,
                "node.heartbeat": self._heartbeat,
                "node.status": self._status,
                "node.usage": self._take_usage,
                "node.events": self._events,
                "node.volumes": self._volumes,
            },
            {"node.assignments": self._assignments},
            roles=(NODES,),
        )
        self.service.include(self.workers.service())
        self.service.include(LoadedImageService(store, self.workers, names, chance).service())
        self.service.include(RpcService({"master.usage": self._tell_usage}, roles=(MASTERS,)))

    def set_members(self, members: Mapping[str, str], voters: Iterable[str]) -> None:
        """Set the masters after one has come, gone or moved; workers hear of it with their next heartbeat."""
        self._members = dict(members)
        self.heartbeats.set_members(members, voters)
        self.workers.set_members(self._members)

    async def usage(self) -> dict[str, NodeUsage]:
        """Return what each node uses, whichever master it is connected to; masters that do not answer are left out."""
        answers = await self.workers.ask_masters("master.usage")
        reported = [msgspec.convert(answer, dict[str, NodeUsage]) for answer in answers]
        return newest_usage([self._usages.current(trio.current_time()), *reported])

    async def run(self) -> None:
        """Follow the store and keep the links to the other masters; never returns."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._feeds.run)
            nursery.start_soon(self.workers.run)

    # -- what a worker asks ---------------------------------------------------------------------------

    async def _register(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        name = node_name(peer)
        sent: Node = codec.decode("Node", msgspec.convert(params, RegisterParams).node)
        if sent.metadata.name != name:
            raise Forbidden(f"the certificate is node {name}'s; it cannot register node {sent.metadata.name}")
        now, uid = self._clock.now(), self._names.uid()

        def step(view: View) -> TransactionStep | None:
            return _node_step(view.get(Node, "", name), sent, now, uid)

        if step(self._store.view()) is not None and not self.heartbeats.reaches_majority(trio.current_time()):
            # Else the worker waits here for a leader until it counts as silent, while others could serve it.
            raise Unavailable(_ALONE)
        await self._write(step)
        self.workers.use_registered(name, peer)
        self.heartbeats.record_heartbeat(name, trio.current_time())
        node = self._store.view().get(Node, "", name)
        return {
            "pod_cidr": (node.spec.pod_cidr or "") if node is not None else "",
            "service_cidr": self._service_cidr,
            "heartbeat_seconds": limits.HEARTBEAT_SECONDS,
            "masters": list(self._members.values()),
        }

    async def _leave(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        """Remove the node of a worker that was uninstalled, unless a new machine has its name by now."""
        name, now = node_name(peer), self._clock.now()
        machine_id = msgspec.convert(params, LeaveParams).machine_id
        await self._write(lambda view: _leaving_step(view.get(Node, "", name), machine_id, now))
        return {}

    async def _heartbeat(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        name = node_name(peer)
        heartbeat = msgspec.convert(params, HeartbeatParams)
        self._check_registered(name)
        now = trio.current_time()
        if not self.heartbeats.may_reach_majority(now):
            raise Unavailable(_ALONE)
        self.heartbeats.record_heartbeat(name, now)
        if heartbeat.leaving:
            self.heartbeats.expect_restart(name, now)
        return {"masters": list(self._members.values()), "apart": True}

    async def _take_usage(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        self._usages.add(node_name(peer), msgspec.convert(params, NodeUsage), trio.current_time())
        return {}

    async def _tell_usage(self, peer: RpcPeer, params: Any) -> Any:
        self.workers.check_master(peer)
        return msgspec.to_builtins(self._usages.current(trio.current_time()))

    async def _status(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        name = node_name(peer)
        report = msgspec.convert(params, reports.StatusParams)
        self._check_registered(name)
        now = self._clock.now()
        decides: list[tuple[str, StepDecider]] = [
            (each.uid, functools.partial(self._pod_step, node=name, report=each)) for each in report.pods
        ]
        decides += [
            (each.uid, functools.partial(reports.finished_pod_step, node=name, report=each, now=now))
            for each in report.finished
        ]
        refused = await self._write_all(decides)
        if report.node_status is not None:
            status = _decoded_status(report.node_status)
            await self._write(lambda view: _status_step(view.get(Node, "", name), status, now))
        return {"refused": [{"uid": r.uid, "code": r.code, "message": r.message} for r in refused]}

    async def _events(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        name = node_name(peer)
        request = msgspec.convert(params, reports.EventsParams)
        self._check_registered(name)
        view, now = self._store.view(), self._clock.now()
        existing = [said for said in request.events if reports.check_own(view, name, said.regarding)]
        await self._write_all(
            [("", functools.partial(self._event_step, said=said, node=name, now=now)) for said in existing]
        )
        return {}

    async def _volumes(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        name = node_name(peer)
        request = msgspec.convert(params, reports.VolumeFolderReportsParams)
        self._check_registered(name)
        await self._write_all(
            [("", functools.partial(reports.volume_report_step, node=name, report=each)) for each in request.words]
        )
        return {}

    async def _assignments(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        # A master that has lost the others would send what was right long ago, and the worker would stop pods for it.
        await self._store.read_barrier()
        await self._feeds.serve(node_name(peer), stream)

    # -- writing --------------------------------------------------------------------------------------

    async def _write_all(self, decides: Sequence[tuple[str, StepDecider]]) -> list[RefusedReport]:
        """Write what is decided per uid: together if possible, one by one where that is overtaken."""
        refused: list[RefusedReport] = []
        left = list(decides)
        for _ in range(_BATCH_ATTEMPTS):
            view = self._store.view()
            steps: list[tuple[tuple[str, StepDecider], TransactionStep]] = []
            for each in left:
                decided = each[1](view)
                if isinstance(decided, RefusedReport):
                    refused.append(decided)
                elif decided is not None:
                    steps.append((each, decided))
            left = []
            for batch in step_batches(steps):
                try:
                    await self._store.propose(transaction(self._names.uid(), [step for _, step in batch]))
                except _OVERTAKEN:
                    left += [each for each, _ in batch]
            if not left:
                return refused
        for uid, decide in left:
            try:
                answer = await self._write(decide)
            except _OVERTAKEN as error:
                answer = RefusedReport(uid, error.code, error.message)
            if answer is not None:
                refused.append(answer)
        return refused

    async def _write(self, decide: StepDecider) -> RefusedReport | None:
        """Decide on the current view, again when overtaken. Raises Conflict when it always is."""
        for _ in range(_ATTEMPTS - 1):
            try:
                return await self._write_once(decide)
            except _OVERTAKEN:
                continue
        return await self._write_once(decide)

    async def _write_once(self, decide: StepDecider) -> RefusedReport | None:
        decided = decide(self._store.view())
        if isinstance(decided, TransactionStep):
            await self._store.propose(transaction(self._names.uid(), [decided]))
            return None
        return decided

    def _pod_step(self, view: View, node: str, report: reports.PodReport) -> TransactionStep | RefusedReport | None:
        decided = reports.pod_status_step(view, node, report)
        if isinstance(decided, reports.StatusStep):
            self._feeds.remember_report(node, decided.pod, decided.status)
        return decided

    def _event_step(self, view: View, said: EventReport, node: str, now: dt.datetime) -> TransactionStep | None:
        return event_write(view, said, component="kubelet", host=node, now=now, uid=self._names.uid())

    def _check_registered(self, name: str) -> None:
        if self._store.view().get(Node, "", name) is None:
            raise NotFound(f"node {name} is not registered: register first")


def _node_step(existing: Node | None, sent: Node, now: dt.datetime, uid: str) -> TransactionStep | None:
    registered = registration.merged_registration(existing, sent, now, uid)
    return _put_node(existing, registered)


def _status_step(existing: Node | None, status: NodeStatus, now: dt.datetime) -> TransactionStep | None:
    return _put_node(existing, registration.merged_report(existing, status, now)) if existing is not None else None


def _leaving_step(existing: Node | None, machine_id: str, now: dt.datetime) -> TransactionStep | None:
    if existing is None or existing.status.node_info is None or existing.status.node_info.machine_id != machine_id:
        return None
    outcome = deletion.delete(existing, DeleteOptions(), now)
    if isinstance(outcome, deletion.MarkedForDeletion):  # by a finalizer of somebody else
        return _put_node(existing, outcome.obj)
    return TransactionStep((unchanged(existing),), (Delete(key_of(existing)),))


def _put_node(existing: Node | None, changed: Node) -> TransactionStep | None:
    if changed == existing:
        return None
    compare = unchanged(existing) if existing is not None else Compare(key_of(changed), ABSENT)
    return TransactionStep((compare,), (put(changed),))


def _decoded_status(data: bytes) -> NodeStatus:
    try:
        return msgspec.json.decode(data, type=NodeStatus)
    except (msgspec.MsgspecError, RecursionError, ValueError) as error:
        raise Invalid(f"node_status is no NodeStatus: {error}") from error
