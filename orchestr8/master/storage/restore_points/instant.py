"""Takes the snapshots of a restore point at one instant, by leading their nodes through the same steps.

Each node pauses the volumes' writers, takes its snapshots, and resumes only when every node has taken its own. At that
moment all writers are paused, and no volume has changed since its snapshot.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from typing import NamedTuple

import trio

from orchestr8.api.cluster.upgrade_gate import Feature, node_versions, require_upgraded
from orchestr8.errors import Orchestr8Error
from orchestr8.limits import RESTORE_POINT_PAUSE_SECONDS
from orchestr8.master.storage.access.streams import receive_response
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.rpc.methods import Empty, StreamOpener, TypedStream
from orchestr8.rpc.methods.volumes import SNAPSHOT_CREATE_TOGETHER, GroupProgress, SnapshotGroup, SnapshotRequest


class GroupOutcome(NamedTuple):
    """``problem`` says why the snapshots are missing, or are not of one instant."""

    volumes: Sequence[str] = ()
    problem: str = ""


async def snapshot_at_one_instant(
    sessions: StreamOpener, claims: Sequence[BoundClaim], request: Callable[[str], SnapshotRequest], seconds: float
) -> GroupOutcome:
    """Return the volumes that certainly have the snapshot ``request(volume name)``."""
    by_node: dict[str, list[SnapshotRequest]] = defaultdict(list)
    for each in claims:
        by_node[each.node.metadata.name].append(request(each.volume.metadata.name))
    with trio.move_on_after(seconds):
        try:
            require_upgraded(Feature.SNAPSHOTS_TOGETHER, node_versions(each.node for each in claims))
            return await _lead(sessions, by_node)
        except Orchestr8Error as error:
            return GroupOutcome(problem=error.message)
    return GroupOutcome(problem=f"the nodes were not ready within {seconds:.0f} s")


async def _lead(sessions: StreamOpener, by_node: Mapping[str, list[SnapshotRequest]]) -> GroupOutcome:
    streams: dict[str, TypedStream[Empty, GroupProgress]] = {}

    async def run_step() -> list[GroupProgress]:
        for stream in streams.values():
            await stream.send(None)
        return [await receive_response(stream, node) for node, stream in streams.items()]

    async with AsyncExitStack() as stack:
        for node in sorted(by_node):  # the nodes lock in turn, so two points with common volumes cannot deadlock
            opened = SNAPSHOT_CREATE_TOGETHER.open_on(sessions, node, SnapshotGroup(by_node[node]))
            streams[node] = await stack.enter_async_context(opened)
            await receive_response(streams[node], node)
        await run_step()  # sync
        deadline = trio.current_time() + RESTORE_POINT_PAUSE_SECONDS  # no node's own deadline can be earlier
        await run_step()  # pause, and take the snapshots
        is_late = trio.current_time() >= deadline
        volumes = [volume for each in await run_step() for volume in each.taken]  # resume
    return GroupOutcome(volumes, f"they took longer than a pause of {RESTORE_POINT_PAUSE_SECONDS} s" if is_late else "")
