"""Sends upgrade requests to masters and workers, over the cluster's existing connections."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from functools import partial

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.upgrade_gate import node_versions
from orchestr8.api.storage.redundancy import replicated_volumes
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.errors import Orchestr8Error, Unavailable
from orchestr8.master.nodes.sessions import WorkerSessions
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.upgrade.decide import Copy, HostState, Observation
from orchestr8.master.upgrade.record import Target
from orchestr8.raft.store import ReplicatedStore
from orchestr8.rpc.methods import expect
from orchestr8.upgrade.inbox import UPGRADE_HOST, UpgradeHost
from orchestr8.upgrade.messages import MASTER, WORKER, HostReport, Question, ReadPiece, ReportRequest, WritePiece

_RESPONSE_TIMEOUT_SECONDS = 60.0
_REPORT_SECONDS = 5.0
_LAG_ENTRIES = 100  # a master that is further behind is still catching up


class ClusterHosts:
    """Client for all hosts of the cluster. ``own`` is this master's own host."""

    def __init__(self, store: ReplicatedStore, sessions: WorkerSessions, own: UpgradeHost) -> None:
        self.own = own
        self._store = store
        self._sessions = sessions

    async def ask(self, target: Target, question: Question) -> HostReport | bytes | None:
        """Return the host's response. Raise the host's error, or Unavailable."""
        if target == (MASTER, self._store.node_id):
            return await self.own.answer(question)
        open_stream = self._sessions.open_master_stream if target.role == MASTER else self._sessions.open_stream
        with trio.move_on_after(_RESPONSE_TIMEOUT_SECONDS), contextlib.suppress(trio.EndOfChannel):
            async with UPGRADE_HOST.open(partial(open_stream, target.name), question) as stream:
                return await stream.receive()
        raise Unavailable(f"{target} is not responding")

    async def copy(self, target: Target, copy: Copy) -> None:
        """Copy a release file chunk by chunk. Raise the target's errors, or Unavailable if the source fails."""
        offset = 0
        while True:
            try:
                data = expect(await self.ask(copy.source, ReadPiece(copy.version, offset)), bytes)
            except Orchestr8Error as error:
                raise Unavailable(f"cannot read the file from {copy.source}: {error}") from error
            await self.ask(target, WritePiece(copy.version, offset, data))
            if not data:
                return
            offset += len(data)

    async def observe(self, is_asked: Callable[[Target], bool] = lambda target: True) -> Observation:
        """Return the current observation of the cluster, without durations. Raises Unavailable without a leader."""
        reports: dict[Target, HostReport] = {}

        async def ask(target: Target) -> None:
            with trio.move_on_after(_REPORT_SECONDS), contextlib.suppress(Orchestr8Error):
                reports[target] = expect(await self.ask(target, ReportRequest()), HostReport)

        async with trio.open_nursery() as nursery:
            masters = [Target(MASTER, name) for name in self._store.members().members]
            workers = [Target(WORKER, node.metadata.name) for node in self._store.view().list(Node)]
            for target in filter(is_asked, (*masters, *workers)):
                nursery.start_soon(ask, target)
        progress = await self._store.admin.progress()
        members, view = self._store.members(), self._store.view()
        hosts = {}
        for name in members.members:
            follows = name in progress and progress[name].connected and progress[name].lag_entries <= _LAG_ENTRIES
            hosts[Target(MASTER, name)] = HostState(healthy=follows, report=reports.get(Target(MASTER, name)))
        for node in view.list(Node):
            target = Target(WORKER, node.metadata.name)
            hosts[target] = HostState(healthy=_is_ready(node, reports.get(target)), report=reports.get(target))
        return Observation(
            leader=self._store.status().leader or "",
            leader_version=self.own.version,
            voters=tuple(members.voters),
            level=view.level,
            hosts=hosts,
            volumes=replicated_volumes(view.list(PersistentVolume)),
            announcer=cluster_settings(view).status.api.node,
        )


def _is_ready(node: Node, report: HostReport | None) -> bool:
    """Return whether the running version has reported the node as Ready.

    The version matters because a node stays Ready while its worker restarts.
    """
    return node.is_ready and (report is None or node_versions([node]).get(node.metadata.name) == report.version)
