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
from typing import TypeVar

import msgspec
import trio

from orchestr8.api.cluster.node import Node, NodeStatus
from orchestr8.api.cluster.upgrade_gate import node_versions
from orchestr8.api.core.events import EventReport, PurgedData
from orchestr8.api.encoding import codec
from orchestr8.api.machinery import deletion
from orchestr8.api.meta import DeleteOptions
from orchestr8.api.storage import growth, replication
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.errors import Forbidden, Invalid, NotFound, Orchestr8Error, Superseded, Unavailable
from orchestr8.master.nodes import csi_grants, csi_reports, registration, reports, request_holds
from orchestr8.master.nodes.feed import Feeds
from orchestr8.master.nodes.heartbeats import Heartbeats
from orchestr8.master.nodes.loaded_images import LoadedImageService
from orchestr8.master.nodes.service_rules import RuleConfirmations
from orchestr8.master.nodes.sessions import Dial, WorkerSessions, node_name
from orchestr8.master.nodes.usage import UsageCache, newest_usage
from orchestr8.master.state.batches import TransactionStep, key_of, put, step_batches, transaction, unchanged
from orchestr8.master.state.events import event_write
from orchestr8.master.state.protocols import AdmitWrites, NodeStore, admit_all
from orchestr8.release.manifest import check_supported
from orchestr8.rpc.methods import ReplyStream, RpcCall
from orchestr8.rpc.methods import csi as csi_rpc
from orchestr8.rpc.methods import nodes as node_rpc
from orchestr8.rpc.service import MASTERS, RpcPeer, RpcService
from orchestr8.store.command import ABSENT, Compare, Delete
from orchestr8.store.view import View
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from orchestr8.util.retries import OUTDATED_VIEW, Attempts

T = TypeVar("T")

MASTER_USAGE = RpcCall[None, dict[str, node_rpc.NodeUsage]]("master.usage", MASTERS)
_ATTEMPTS = 5
_BATCH_ATTEMPTS = 2
_NO_MAJORITY = "this master cannot reach a majority of masters: connect to another one"

_Decision = TransactionStep | node_rpc.RejectedReport | None
StepDecider = Callable[[View], _Decision]


class NodeService:
    """The worker-facing service of one master. Must be created inside trio.

    Pass ``service`` and ``on_connection`` to ``rpc.server.serve``. node_lifecycle reads ``heartbeats``, and ``workers``
    opens streams to workers for logs and exec. ``dial(address)`` connects to another master. ``members`` maps the name
    of every master, including ``me``, to its address. ``service_cidr`` is sent to the workers. Set ``admit`` to show
    new Nodes to webhooks and policies; it needs ``workers``, so it cannot be an argument. Neither can
    ``audit_purge``, which takes the data that a node has deleted and the node's user.
    """

    def __init__(
        self,
        store: NodeStore,
        *,
        me: str,
        members: Mapping[str, str],
        history: Callable[[], node_rpc.RaftHistory],
        dial: Dial,
        clock: Clock,
        names: NameGenerator,
        rng: random.Random,
        service_cidr: str,
        outlasted_epoch: Callable[[], int] = lambda: 0,
    ) -> None:
        self._store = store
        self._service_cidr = service_cidr
        self._members = dict(members)
        self._history = history
        self._outlasted_epoch = outlasted_epoch
        self._clock = clock
        self._names = names
        self.admit: AdmitWrites = admit_all
        self.audit_purge: Callable[[PurgedData, str], None] = lambda data, user: None
        self._feeds = Feeds(store)
        self.heartbeats = Heartbeats(me, members, trio.current_time(), lambda: store.view().count("Node"))
        self._usages = UsageCache()
        self.workers = WorkerSessions(me, self._members, history, dial, self.heartbeats, rng)
        self.rules = RuleConfirmations(store, self.workers, self._feeds.sent_revision)
        self.on_connection = self.workers.on_connection
        self.service = RpcService(
            node_rpc.NODE_REGISTER.handled_by(self._register),
            node_rpc.NODE_HISTORY.handled_by(self._confirm_history),
            node_rpc.NODE_LEAVE.handled_by(self._leave),
            node_rpc.NODE_HEARTBEAT.handled_by(self._heartbeat),
            node_rpc.NODE_STATUS.handled_by(self._status),
            node_rpc.NODE_USAGE.handled_by(self._record_usage),
            node_rpc.NODE_EVENTS.handled_by(self._events),
            node_rpc.NODE_VOLUMES.handled_by(self._volumes),
            node_rpc.NODE_SPACE.handled_by(self._record_space),
            node_rpc.NODE_VOLUME_COPY.handled_by(self._record_copy_report),
            node_rpc.NODE_ASSIGNMENTS.handled_by(self._assignments),
            node_rpc.NODE_AWAIT_HOLD.handled_by(self._await_hold),
            node_rpc.NODE_AWAIT_RULES.handled_by(self._await_rules),
            csi_rpc.CSI_ACQUIRE.handled_by(self._acquire_csi_volume),
            csi_rpc.CSI_EXPANDED.handled_by(self._record_csi_expansion),
            csi_rpc.CSI_REPORT.handled_by(self._record_csi_report),
            MASTER_USAGE.handled_by(self._report_usage),
        )
        self.service.include(self.workers.service())
        self.service.include(self.rules.service)
        self.service.include(LoadedImageService(store, self.workers, names, rng, clock).service())

    def set_members(self, members: Mapping[str, str], voters: Iterable[str]) -> None:
        """Update the masters after a membership change. Workers receive the new list with their next heartbeat."""
        self._members = dict(members)
        self.heartbeats.set_members(members, voters)
        self.workers.set_members(self._members)

    async def usage(self) -> dict[str, node_rpc.NodeUsage]:
        """Return the usage of every node, collected from all masters that respond."""
        reported = await self.workers.ask_masters(MASTER_USAGE, None)
        return newest_usage([self._usages.current(trio.current_time()), *reported])

    async def run(self) -> None:
        """Watch the store and maintain the connections to the other masters. Never returns."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._feeds.run)
            nursery.start_soon(self.workers.run)
            nursery.start_soon(self.rules.run)

    # -- worker requests ------------------------------------------------------------------------------

    async def _register(self, peer: RpcPeer, request: node_rpc.RegisterParams) -> node_rpc.NodeRegistration:
        name = node_name(peer)
        sent: Node = codec.decode("Node", request.node)
        if sent.metadata.name != name:
            raise Forbidden(f"the certificate belongs to node {name} and cannot register node {sent.metadata.name}")
        check_supported(name, node_versions([sent]).get(name, ""))
        if request.history not in (None, history := self._history()):
            raise Superseded(f"node {name} follows the masters of epoch {request.history}, but this one has {history}")
        now, uid = self._clock.now(), self._names.uid()
        nat = registration.detect_nat(sent, request.local_ip, peer.address.rpartition(":")[0].strip("[]"))

        def step(view: View) -> TransactionStep | None:
            return _node_step(view.get(Node, "", name), sent, nat, now, uid)

        if step(self._store.view()) is not None and not self.heartbeats.reaches_majority(trio.current_time()):
            # Otherwise the worker would wait here for a leader until its lease expired, although another master could
            # serve it.
            raise Unavailable(_NO_MAJORITY)
        await self._write(step, creator=peer.name)
        self.workers.use_registered(name, peer)
        interval = self.heartbeats.interval_seconds
        self.heartbeats.record_heartbeat(name, trio.current_time(), interval)
        node = self._store.view().get(Node, "", name)
        pod_cidr = (node.spec.pod_cidr or "") if node is not None else ""
        masters = list(self._members.values())
        return node_rpc.NodeRegistration(pod_cidr, self._service_cidr, interval, masters, history=history)

    async def _confirm_history(self, peer: RpcPeer, params: None) -> node_rpc.RaftHistory:
        await self._store.read_barrier()
        return self._history()

    async def _leave(self, peer: RpcPeer, params: node_rpc.LeaveParams) -> None:
        """Remove the node of an uninstalled worker, unless another machine has since taken its name."""
        name, now = node_name(peer), self._clock.now()
        await self._write(lambda view: _leaving_step(view.get(Node, "", name), params.machine_id, now))

    async def _heartbeat(self, peer: RpcPeer, heartbeat: node_rpc.HeartbeatParams) -> node_rpc.HeartbeatResult:
        name = node_name(peer)
        self._check_registered(name)
        now = trio.current_time()
        if not self.heartbeats.may_reach_majority(now):
            raise Unavailable(_NO_MAJORITY)
        self.heartbeats.record_heartbeat(name, now, heartbeat.next_seconds)
        if heartbeat.leaving:
            self.heartbeats.expect_restart(name, now)
        return node_rpc.HeartbeatResult(
            list(self._members.values()),
            interval_seconds=self.heartbeats.interval_seconds,
            outlasted_epoch=self._outlasted_epoch(),
        )

    async def _record_usage(self, peer: RpcPeer, params: node_rpc.NodeUsage) -> None:
        self._usages.add(node_name(peer), params, trio.current_time())

    async def _report_usage(self, peer: RpcPeer, params: None) -> dict[str, node_rpc.NodeUsage]:
        self.workers.check_master(peer)
        return self._usages.current(trio.current_time())

    async def _status(self, peer: RpcPeer, report: node_rpc.StatusParams) -> node_rpc.StatusResult:
        name = node_name(peer)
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
        return node_rpc.StatusResult(rejected)

    async def _events(self, peer: RpcPeer, request: node_rpc.EventsParams) -> None:
        name = node_name(peer)
        self._check_registered(name)
        view, now = self._store.view(), self._clock.now()
        existing = [event for event in request.events if reports.check_event_subject(view, name, event.regarding)]
        await self._write_all(
            [("", functools.partial(self._event_step, event=event, node=name, now=now)) for event in existing]
        )
        for event in request.events:  # only now, because the node repeats a request that fails
            if event.purged is not None:
                self.audit_purge(event.purged, peer.name)

    async def _volumes(self, peer: RpcPeer, request: node_rpc.VolumeDirectoryReportsParams) -> None:
        name = node_name(peer)
        self._check_registered(name)
        await self._write_all(
            [("", functools.partial(reports.volume_report_step, node=name, report=each)) for each in request.words]
        )

    async def _record_space(self, peer: RpcPeer, request: growth.SpaceReportParams) -> None:
        name = node_name(peer)
        self._check_registered(name)
        await self._write(lambda view: reports.spare_disk_step(view, name, request.spare_bytes))
        await self._write_all(
            [("", functools.partial(reports.space_request_step, node=name, report=each)) for each in request.volumes]
        )

    async def _record_copy_report(self, peer: RpcPeer, request: replication.CopyReportParams) -> None:
        await self._write(lambda view: reports.copy_report_step(view, node_name(peer), request))

    async def _await_hold(self, peer: RpcPeer, request: node_rpc.AwaitHoldParams) -> None:
        self._check_registered(node_name(peer))
        await request_holds.wait_for_marked(self.workers, self._store.view(), request.namespace, request.services)

    async def _await_rules(self, peer: RpcPeer, request: node_rpc.AwaitRulesParams) -> None:
        self._check_registered(node_name(peer))
        await self.rules.wait_for_slices(request.namespace)

    async def _acquire_csi_volume(self, peer: RpcPeer, request: csi_rpc.VolumeRequest) -> csi_rpc.VolumeGrant:
        name = node_name(peer)
        return await self._write_and_respond(lambda view: csi_grants.decide_grant(view, name, request))

    async def _record_csi_report(self, peer: RpcPeer, report: csi_rpc.CsiReport) -> csi_rpc.CsiReportResult:
        name = node_name(peer)
        return await self._write_and_respond(lambda view: csi_reports.decide_report(view, name, report))

    async def _record_csi_expansion(self, peer: RpcPeer, request: csi_rpc.VolumeRequest) -> None:
        name = node_name(peer)
        await self._write_and_respond(lambda view: (None, csi_grants.expansion_step(view, name, request)))

    async def _assignments(
        self, peer: RpcPeer, params: node_rpc.AssignmentsParams, stream: ReplyStream[node_rpc.AssignmentsMessage]
    ) -> None:
        # A partitioned master would send stale state, which could make the worker stop pods.
        await self._store.read_barrier()
        await self._feeds.serve(node_name(peer), stream)

    # -- writing --------------------------------------------------------------------------------------

    async def _write_all(self, deciders: Sequence[tuple[str, StepDecider]]) -> list[node_rpc.RejectedReport]:
        """Write the step for each uid, in batches if possible and one at a time after conflicts."""
        rejected: list[node_rpc.RejectedReport] = []
        remaining = [(uid, _rejecting_on_error(uid, decide)) for uid, decide in deciders]
        for _ in range(_BATCH_ATTEMPTS):
            view = self._store.view()
            steps: list[tuple[tuple[str, StepDecider], TransactionStep]] = []
            for each in remaining:
                decided = each[1](view)
                if isinstance(decided, node_rpc.RejectedReport):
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
                rejection = node_rpc.RejectedReport(uid, error.code, error.message)
            if rejection is not None:
                rejected.append(rejection)
        return rejected

    async def _write(self, decide: StepDecider, creator: str = "") -> node_rpc.RejectedReport | None:
        """Compute a step from the current view and write it, retrying on conflicts. Raises Conflict if all fail.

        With a ``creator``, a step that creates an object is admitted as that user's request, and may raise Forbidden.
        """
        attempts = Attempts(_ATTEMPTS, OUTDATED_VIEW)
        while True:
            with attempts:
                if not isinstance(decided := decide(self._store.view()), TransactionStep):
                    return decided
                txn = transaction(self._names.uid(), [decided])
                if creator and any(each.revision == ABSENT for each in txn.compares):
                    txn = await self.admit(creator, txn)
                await self._store.propose(txn)
                return None

    async def _write_and_respond(self, decide: Callable[[View], tuple[T, TransactionStep | None]]) -> T:
        """Write a step, and return the response that is decided on the state after it.

        Deciding again also notices objects that were created concurrently, which no precondition can cover.
        """
        await self._store.read_barrier()
        await self._write(lambda view: decide(view)[1])
        response, unwritten = decide(self._store.view())
        if unwritten is not None:
            raise Unavailable("the state changed during the request")
        return response

    def _pod_step(self, view: View, node: str, report: node_rpc.PodReport) -> _Decision:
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

    def decide_or_reject(view: View) -> _Decision:
        with ErrorBoundary("a node's report", uid=uid) as boundary:
            return decide(view)
        return node_rpc.RejectedReport(uid, Orchestr8Error.code, boundary.message)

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
