"""RPC methods that a master serves to workers, and the background tasks that support them.

This module is a thin layer; the logic is in registration.py, reports.py and assignments.py. Any master can serve any
worker. Each write is computed from the current view, with the revisions that it read as preconditions, and is
recomputed on a conflict. A node can only act as itself, because its name comes from its certificate.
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
from orchestr8.api.cluster.node import Node, NodeStatus
from orchestr8.api.encoding import codec
from orchestr8.api.machinery import deletion
from orchestr8.api.meta import DeleteOptions
from orchestr8.api.storage import csi_messages, growth, replication
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.errors import Forbidden, Invalid, NotFound, Orchestr8Error, Unavailable
from orchestr8.master.nodes import csi_grants, csi_reports, registration, reports
from orchestr8.master.nodes.feed import Feeds
from orchestr8.master.nodes.heartbeats import Heartbeats
from orchestr8.master.nodes.loaded_images import LoadedImageService
from orchestr8.master.nodes.reports import RejectedReport
from orchestr8.master.nodes.sessions import Dial, WorkerSessions, node_name
from orchestr8.master.nodes.usage import NodeUsage, UsageCache, newest_usage
from orchestr8.master.state.batches import TransactionStep, key_of, put, step_batches, transaction, unchanged
from orchestr8.master.state.events import EventReport, event_write
from orchestr8.master.state.protocols import NodeStore
from orchestr8.rpc.service import MASTERS, NODES, MessageStream, RpcPeer, RpcService
from orchestr8.store.command import ABSENT, Compare, Delete
from orchestr8.store.view import View
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from orchestr8.util.retries import OUTDATED_VIEW, Attempts

_ATTEMPTS = 5
_BATCH_ATTEMPTS = 2
_NO_MAJORITY = "this master cannot reach a majority of masters: connect to another one"

StepDecider = Callable[[View], TransactionStep | RejectedReport | None]


class RegisterParams(msgspec.Struct, frozen=True):
    """Parameters of ``node.register``. ``node`` is a JSON-encoded Node.

    ``local_ip`` is the connection's source address as the worker sees it. Older workers do not send it.
    """

    node: bytes
    local_ip: str = ""


class HeartbeatParams(msgspec.Struct, frozen=True):
    """Parameters of ``node.heartbeat``. ``leaving`` means that the worker is about to restart."""

    boot_id: str
    sequence: int
    leaving: bool = False


class LeaveParams(msgspec.Struct, frozen=True):
    """Parameters of ``node.leave``. ``machine_id`` is the value that the node reports in its status."""

    machine_id: str


class NodeService:
    """The worker-facing service of one master. Must be created inside trio.

    Pass ``service`` and ``on_connection`` to ``rpc.server.serve``. node_lifecycle reads ``heartbeats``, and ``workers``
    opens streams to workers for logs and exec. ``dial(address)`` connects to another master. ``members`` maps the name
    of every master, including ``me``, to its address. ``service_cidr`` is sent to the workers.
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
        rng: random.Random,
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
        self.workers = WorkerSessions(me, self._members, dial, self.heartbeats, rng)
        self.on_connection = self.workers.on_connection
        self.service = RpcService(
            {
                "node.register": self._register,
                "node.leave": self._leave,
                "node.heartbeat": self._heartbeat,
                "node.status": self._status,
                "node.usage": self._record_usage,
                "node.events": self._events,
                "node.volumes": self._volumes,
                growth.SPACE_METHOD: self._record_space,
                replication.REPORT_METHOD: self._record_copy_report,
                csi_messages.ACQUIRE: self._acquire_csi_volume,
                csi_messages.EXPANDED: self._record_csi_expansion,
                csi_messages.REPORT: self._record_csi_report,
            },
            {"node.assignments": self._assignments},
            roles=(NODES,),
        )
        self.service.include(self.workers.service())
        self.service.include(LoadedImageService(store, self.workers, names, rng).service())
        self.service.include(RpcService({"master.usage": self._report_usage}, roles=(MASTERS,)))

    def set_members(self, members: Mapping[str, str], voters: Iterable[str]) -> None:
        """Update the masters after a membership change. Workers receive the new list with their next heartbeat."""
        self._members = dict(members)
        self.heartbeats.set_members(members, voters)
        self.workers.set_members(self._members)

    async def usage(self) -> dict[str, NodeUsage]:
        """Return the usage of every node, collected from all masters that respond."""
        responses = await self.workers.ask_masters("master.usage")
        reported = [msgspec.convert(response, dict[str, NodeUsage]) for response in responses]
        return newest_usage([self._usages.current(trio.current_time()), *reported])

    async def run(self) -> None:
        """Watch the store and maintain the connections to the other masters. Never returns."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._feeds.run)
            nursery.start_soon(self.workers.run)

    # -- worker requests ------------------------------------------------------------------------------

    async def _register(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        name = node_name(peer)
        request = msgspec.convert(params, RegisterParams)
        sent: Node = codec.decode("Node", request.node)
        if sent.metadata.name != name:
            raise Forbidden(f"the certificate belongs to node {name} and cannot register node {sent.metadata.name}")
        now, uid = self._clock.now(), self._names.uid()
        nat = registration.detect_nat(sent, request.local_ip, peer.address.rpartition(":")[0].strip("[]"))

        def step(view: View) -> TransactionStep | None:
            return _node_step(view.get(Node, "", name), sent, nat, now, uid)

        if step(self._store.view()) is not None and not self.heartbeats.reaches_majority(trio.current_time()):
            # Otherwise the worker would wait here for a leader until its lease expired, although another master could
            # serve it.
            raise Unavailable(_NO_MAJORITY)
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
        """Remove the node of an uninstalled worker, unless another machine has since taken its name."""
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
            raise Unavailable(_NO_MAJORITY)
        self.heartbeats.record_heartbeat(name, now)
        if heartbeat.leaving:
            self.heartbeats.expect_restart(name, now)
        return {"masters": list(self._members.values()), "apart": True}

    async def _record_usage(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        self._usages.add(node_name(peer), msgspec.convert(params, NodeUsage), trio.current_time())
        return {}

    async def _report_usage(self, peer: RpcPeer, params: Any) -> Any:
        self.workers.check_master(peer)
        return msgspec.to_builtins(self._usages.current(trio.current_time()))

    async def _status(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        name = node_name(peer)
        report = msgspec.convert(params, reports.StatusParams)
        self._check_registered(name)
        now = self._clock.now()
        deciders: list[tuple[str, StepDecider]] = [
            (each.uid, functools.partial(self._pod_step, node=name, report=each)) for each in report.pods
        ]
        deciders += [
            (each.uid, functools.partial(reports.finished_pod_step, node=name, report=each, now=now))
            for each in report.finished
        ]
        rejected = await self._write_all(deciders)
        if report.node_status is not None:
            status = _decode_status(report.node_status)
            await self._write(lambda view: _status_step(view.get(Node, "", name), status, now))
        return {"refused": [{"uid": r.uid, "code": r.code, "message": r.message} for r in rejected]}

    async def _events(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        name = node_name(peer)
        request = msgspec.convert(params, reports.EventsParams)
        self._check_registered(name)
        view, now = self._store.view(), self._clock.now()
        existing = [event for event in request.events if reports.check_event_subject(view, name, event.regarding)]
        await self._write_all(
            [("", functools.partial(self._event_step, event=event, node=name, now=now)) for event in existing]
        )
        return {}

    async def _volumes(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        name = node_name(peer)
        request = msgspec.convert(params, reports.VolumeDirectoryReportsParams)
        self._check_registered(name)
        await self._write_all(
            [("", functools.partial(reports.volume_report_step, node=name, report=each)) for each in request.words]
        )
        return {}

    async def _record_space(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        name, request = node_name(peer), msgspec.convert(params, growth.SpaceReportParams)
        self._check_registered(name)
        await self._write(lambda view: reports.spare_disk_step(view, name, request.spare_bytes))
        await self._write_all(
            [("", functools.partial(reports.space_request_step, node=name, report=each)) for each in request.volumes]
        )
        return {}

    async def _record_copy_report(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        name, request = node_name(peer), msgspec.convert(params, replication.CopyReportParams)
        await self._write(lambda view: reports.copy_report_step(view, name, request))
        return {}

    async def _acquire_csi_volume(self, peer: RpcPeer, params: Any) -> Any:
        name, request = node_name(peer), msgspec.convert(params, csi_messages.VolumeRequest)
        return await self._write_and_respond(lambda view: csi_grants.decide_grant(view, name, request))

    async def _record_csi_report(self, peer: RpcPeer, params: Any) -> Any:
        name, report = node_name(peer), msgspec.convert(params, csi_messages.CsiReport)
        return await self._write_and_respond(lambda view: csi_reports.decide_report(view, name, report))

    async def _record_csi_expansion(self, peer: RpcPeer, params: Any) -> Any:
        name, request = node_name(peer), msgspec.convert(params, csi_messages.VolumeRequest)
        return await self._write_and_respond(lambda view: ({}, csi_grants.expansion_step(view, name, request)))

    async def _assignments(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        # A partitioned master would send stale state, which could make the worker stop pods.
        await self._store.read_barrier()
        await self._feeds.serve(node_name(peer), stream)

    # -- writing --------------------------------------------------------------------------------------

    async def _write_all(self, deciders: Sequence[tuple[str, StepDecider]]) -> list[RejectedReport]:
        """Write the step for each uid, in batches if possible and one at a time after conflicts."""
        rejected: list[RejectedReport] = []
        remaining = [(uid, _rejecting_on_error(uid, decide)) for uid, decide in deciders]
        for _ in range(_BATCH_ATTEMPTS):
            view = self._store.view()
            steps: list[tuple[tuple[str, StepDecider], TransactionStep]] = []
            for each in remaining:
                decided = each[1](view)
                if isinstance(decided, RejectedReport):
                    rejected.append(decided)
                elif decided is not None:
                    steps.append((each, decided))
            remaining = []
            for batch in step_batches(steps):
                try:
                    await self._store.propose(transaction(self._names.uid(), [step for _, step in batch]))
                except OUTDATED_VIEW:
                    remaining += [each for each, _ in batch]
            if not remaining:
                return rejected
        for uid, decide in remaining:
            try:
                rejection = await self._write(decide)
            except OUTDATED_VIEW as error:
                rejection = RejectedReport(uid, error.code, error.message)
            if rejection is not None:
                rejected.append(rejection)
        return rejected

    async def _write(self, decide: StepDecider) -> RejectedReport | None:
        """Compute a step from the current view and write it, retrying on conflicts. Raises Conflict if all fail."""
        attempts = Attempts(_ATTEMPTS, OUTDATED_VIEW)
        while True:
            with attempts:
                return await self._write_once(decide)

    async def _write_and_respond(self, decide: Callable[[View], tuple[object, TransactionStep | None]]) -> Any:
        """Write a step, and return the response that is decided on the state after it.

        Deciding again also notices objects that were created concurrently, which no precondition can cover.
        """
        await self._store.read_barrier()
        await self._write(lambda view: decide(view)[1])
        response, unwritten = decide(self._store.view())
        if unwritten is not None:
            raise Unavailable("the state changed during the request")
        return msgspec.to_builtins(response)

    async def _write_once(self, decide: StepDecider) -> RejectedReport | None:
        decided = decide(self._store.view())
        if isinstance(decided, TransactionStep):
            await self._store.propose(transaction(self._names.uid(), [decided]))
            return None
        return decided

    def _pod_step(self, view: View, node: str, report: reports.PodReport) -> TransactionStep | RejectedReport | None:
        decided = reports.pod_status_step(view, node, report)
        if isinstance(decided, reports.StatusStep):
            self._feeds.remember_report(node, decided.pod, decided.status)
        return decided

    def _event_step(self, view: View, event: EventReport, node: str, now: dt.datetime) -> TransactionStep | None:
        return event_write(view, event, component="kubelet", host=node, now=now, uid=self._names.uid())

    def _check_registered(self, name: str) -> None:
        if self._store.view().get(Node, "", name) is None:
            raise NotFound(f"node {name} is not registered: register first")


def _rejecting_on_error(uid: str, decide: StepDecider) -> StepDecider:
    """Reject a report that causes an unexpected error, so that the node's other reports are still written."""

    def decide_or_reject(view: View) -> TransactionStep | RejectedReport | None:
        with ErrorBoundary("a node's report", uid=uid) as boundary:
            return decide(view)
        return RejectedReport(uid, Orchestr8Error.code, boundary.message)

    return decide_or_reject


def _node_step(existing: Node | None, sent: Node, nat: str, now: dt.datetime, uid: str) -> TransactionStep | None:
    registered = registration.merged_registration(existing, sent, now, uid)
    return _put_node(existing, registration.with_nat(registered, nat))


def _status_step(existing: Node | None, status: NodeStatus, now: dt.datetime) -> TransactionStep | None:
    return _put_node(existing, registration.merged_report(existing, status, now)) if existing is not None else None


def _leaving_step(existing: Node | None, machine_id: str, now: dt.datetime) -> TransactionStep | None:
    if existing is None or existing.status.node_info is None or existing.status.node_info.machine_id != machine_id:
        return None
    outcome = deletion.delete(existing, DeleteOptions(), now)
    if isinstance(outcome, deletion.MarkedForDeletion):  # a finalizer blocks the deletion
        return _put_node(existing, outcome.obj)
    return TransactionStep((unchanged(existing),), (Delete(key_of(existing)),))


def _put_node(existing: Node | None, changed: Node) -> TransactionStep | None:
    if changed == existing:
        return None
    compare = unchanged(existing) if existing is not None else Compare(key_of(changed), ABSENT)
    return TransactionStep((compare,), (put(changed),))


def _decode_status(data: bytes) -> NodeStatus:
    try:
        return msgspec.json.decode(data, type=NodeStatus)
    except (msgspec.MsgspecError, RecursionError, ValueError) as error:
        raise Invalid(f"node_status is not a valid NodeStatus: {error}") from error
