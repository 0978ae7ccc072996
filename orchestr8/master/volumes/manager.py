"""Back up, restore and move the data of claims.

This module does the I/O, and listing.py makes the decisions. A restore or move locks the volume: pods that use it are
not scheduled, and a pod that is bound anyway waits on its node. If the master stops renewing the lock, it expires and
nothing has changed. A node replaces its directory only after all data has arrived, and a single transaction then
assigns the volume to its new node.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any, TypeVar

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.errors import AlreadyExists, Conflict, NotFound, Orchestr8Error, OutcomeUnknown, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.deps import ApiStore, Sessions, WorkerStream
from orchestr8.master.state.batches import TransactionStep, transaction
from orchestr8.master.volumes import listing
from orchestr8.master.volumes.listing import BoundClaim
from orchestr8.store.view import View
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator

T = TypeVar("T")
ReadChunk = Callable[[], Awaitable[bytes | None]]
ReportProgress = Callable[[int], Awaitable[None]]

_USAGE_SECONDS = 10.0
_RENEW_SECONDS = listing.HOLD_SECONDS / 3
_CLEANUP_SECONDS = 10.0
_ATTEMPTS = 10
_END = {"end": True}


class VolumeDataManager:
    """Operations on the data of claims, over streams to their nodes."""

    def __init__(self, store: ApiStore, sessions: Sessions, clock: Clock, names: NameGenerator) -> None:
        self._store = store
        self._sessions = sessions
        self._clock = clock
        self._names = names

    async def list_volumes(self) -> dict[str, Any]:
        """Return ``{volumes, nodes}``. A node that does not respond in time is listed with an error."""
        used: dict[str, Mapping[str, int] | str] = {}

        async def fetch_usage(node: str) -> None:
            used[node] = f"no response within {_USAGE_SECONDS:.0f} s"
            with trio.move_on_after(_USAGE_SECONDS):
                try:
                    async with self._sessions.open_stream(node, "volume.usage", {}) as stream:
                        used[node] = await stream.receive()
                except Orchestr8Error as error:
                    used[node] = error.message
                except trio.EndOfChannel:
                    used[node] = "the node closed the stream without a response"

        async with trio.open_nursery() as nursery:
            for node in self._store.view().list(Node):
                nursery.start_soon(fetch_usage, node.metadata.name)
        view = self._store.view()
        return {"volumes": listing.volume_rows(view, used), "nodes": listing.node_disk_rows(view, used)}

    def find(self, namespace: str, claim: str) -> BoundClaim:
        return listing.find(self._store.view(), namespace, claim)

    @asynccontextmanager
    async def read(self, bound: BoundClaim) -> AsyncIterator[ReadChunk]:
        """Stream a claim's current data as an archive, even while pods use it."""
        async with self._sessions.open_stream(*_stream_arguments(bound.node, "volume.read", bound)) as stream:

            async def read_chunk() -> bytes | None:
                try:
                    return bytes(await stream.receive())
                except trio.EndOfChannel:
                    return None

            yield read_chunk

    async def restore(self, bound: BoundClaim, read_chunk: ReadChunk) -> int:
        """Replace the data with the archive, and return its size. Raises Conflict if the claim is in use."""
        return await self._with_lock(
            bound, "restore", lambda _mark: self._write(bound, bound.node, read_chunk, _ignore_progress)
        )

    async def move(self, bound: BoundClaim, node_name: str, report_progress: ReportProgress) -> int:
        """Move the data to that node, or change nothing. ``report_progress`` is called with the bytes sent so far."""
        to = listing.check_target(self._store.view(), bound, node_name)

        async def work(mark: str) -> int:
            try:
                async with self.read(bound) as read_chunk:
                    length_bytes = await self._write(bound, to, read_chunk, report_progress)
                await self._commit_move(bound, to, mark)
            except BaseException:
                await self._delete_partial_copy(bound, to)
                raise
            return length_bytes

        return await self._with_lock(bound, f"move-to-{node_name}", work)

    # -- Helpers --

    async def _write(
        self, bound: BoundClaim, node: Node, read_chunk: ReadChunk, report_progress: ReportProgress
    ) -> int:
        async with self._sessions.open_stream(*_stream_arguments(node, "volume.write", bound)) as stream:
            sent = 0
            try:
                while (data := await read_chunk()) is not None:
                    await stream.send(data)
                    sent += len(data)
                    await report_progress(sent)
                await stream.send(_END)
            except trio.BrokenResourceError:
                pass  # the node's response contains the error
            response = await _receive_response(stream, node)
            return int(response["bytes"])

    async def _commit_move(self, bound: BoundClaim, to: Node, mark: str) -> None:
        """Record the volume's new node in one transaction. If the outcome is unknown, read the state to find out."""

        def step(view: View) -> TransactionStep:
            return listing.move_step(view, bound.volume, bound.claim, mark, bound.node, to)

        try:
            await self._propose(step)
        except (OutcomeUnknown, Unavailable):
            await self._store.read_barrier()
            if not listing.is_on(self._store.view(), bound.volume, to):
                raise

    async def _delete_partial_copy(self, bound: BoundClaim, to: Node) -> None:
        """Delete a failed move's copy on the target. An unreachable node keeps it until the next move."""
        if listing.is_on(self._store.view(), bound.volume, to):
            return
        with trio.move_on_after(_CLEANUP_SECONDS, shield=True):
            try:
                async with self._sessions.open_stream(*_stream_arguments(to, "volume.remove", bound)) as stream:
                    await _receive_response(stream, to)
            except Orchestr8Error as error:
                get_logger().warning(
                    "cannot delete the copy from a failed move", volume=bound.volume.metadata.name, why=error.message
                )

    async def _with_lock(self, bound: BoundClaim, operation: str, work: Callable[[str], Awaitable[T]]) -> T:
        mark = f"{operation}-{self._names.suffix()}"
        listing.check_unused(self._store.view(), bound)
        await self._propose(lambda view: listing.hold_step(view, bound.volume, mark, self._clock.now()))
        results: list[T] = []
        failures: list[Orchestr8Error] = []
        try:
            listing.check_unused(self._store.view(), bound)  # a pod may have been scheduled before the lock was written
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._renew, bound, mark)
                try:
                    results.append(await work(mark))
                except Orchestr8Error as error:
                    failures.append(error)
                nursery.cancel_scope.cancel()
        finally:
            with trio.move_on_after(_CLEANUP_SECONDS, shield=True):
                await self._release(bound, mark)
        if failures:
            raise failures[0]
        return results[0]

    async def _renew(self, bound: BoundClaim, mark: str) -> None:
        while True:
            await trio.sleep(_RENEW_SECONDS)
            try:
                await self._propose(lambda view: listing.hold_step(view, bound.volume, mark, self._clock.now()))
            except Orchestr8Error as error:
                get_logger().warning("cannot renew a volume lock", why=error.message)

    async def _release(self, bound: BoundClaim, mark: str) -> None:
        try:
            await self._propose(lambda view: listing.release_step(view, bound.volume, mark))
        except Orchestr8Error as error:  # the lock expires anyway
            get_logger().warning("cannot release a volume lock", why=error.message)

    async def _propose(self, step: Callable[[View], TransactionStep | None]) -> None:
        """Propose a step, recomputing it after each conflict. Raises Conflict if every attempt fails."""
        for attempt in range(_ATTEMPTS):
            decided = step(self._store.view())
            if decided is None:
                return
            try:
                await self._store.propose(transaction(self._names.uid(), [decided]))
                return
            except (Conflict, NotFound, AlreadyExists):
                if attempt == _ATTEMPTS - 1:
                    raise


def _stream_arguments(node: Node, method: str, bound: BoundClaim) -> tuple[str, str, dict[str, Any]]:
    return node.metadata.name, method, {"name": bound.volume.metadata.name}


async def _receive_response(stream: WorkerStream, node: Node) -> Mapping[str, Any]:
    try:
        response: Mapping[str, Any] = await stream.receive()
    except trio.EndOfChannel as error:
        raise Unavailable(
            f"node {node.metadata.name} closed the stream without a response; nothing was changed"
        ) from error
    return response


async def _ignore_progress(sent_bytes: int) -> None:
    await trio.lowlevel.checkpoint()
