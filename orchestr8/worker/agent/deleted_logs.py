"""Keeps the logs of removed containers, compressed, within the time and the disk budget of the node settings.

A container's log is stored in parts, so that a full budget drops its oldest lines first. Each part is a file: the
header length, a JSON header, then the compressed, timestamped lines. A removal waits only until the end of a log is
saved. The whole log is then copied in the background, through descriptors that outlive the container's files.

Retention is best effort. A pod is removed even if its logs cannot be saved, and disk pressure deletes them.
"""

from __future__ import annotations

import zlib
from collections import Counter, defaultdict, deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass

import msgspec
import trio
from msgspec.structs import replace

from orchestr8 import limits
from orchestr8.api.cluster.node_settings import DEFAULT_DELETED_LOG_BUDGET, DEFAULT_DELETED_LOG_RETENTION, NodeSettings
from orchestr8.api.machinery import durations, quantity
from orchestr8.api.pods.log_lines import default_container
from orchestr8.api.pods.pod import Pod
from orchestr8.error_boundary import ErrorBoundary, raising
from orchestr8.logs import get_logger
from orchestr8.util.clock import Clock
from orchestr8.util.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.host.file_store import FileStore
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.runtime.base import (
    ContainerNotFound,
    LogOptions,
    Runtime,
    RuntimeContainer,
    RuntimeFailed,
    RuntimeUnavailable,
)

_DISK_PERCENT = 2
_LENGTH_BYTES = 4
_CHUNK_BYTES = 64 * limits.KIB
_BLOCK_BYTES = 4 * limits.KIB  # the least that a file takes on disk
_COMPRESSION_LEVEL = 3  # a chunk is compressed in the event loop
_TAIL_INDEX = 1_000_000_000  # the end of a log that is not copied yet; it sorts last, so it is dropped last
_READ_SECONDS = 5.0  # the longest that saving logs may delay a removal
_COPY_WAIT_SECONDS = 20.0  # the longest that a search waits for logs that are being copied
_EXPIRE_SECONDS = 600.0


class KeptPod(msgspec.Struct, frozen=True, kw_only=True):
    """What a search needs to know about a pod. ``deleted_at`` is when the log was saved, in seconds since the epoch."""

    uid: str
    namespace_uid: str
    name: str
    labels: Mapping[str, str]
    default_container: str
    deleted_at: float


class KeptPart(KeptPod, frozen=True, kw_only=True):
    """The header of a file. ``run`` is the container's ID, and ``previous`` means that it was restarted."""

    container: str
    run: str
    attempt: int
    previous: bool
    index: int = 0
    is_last: bool = True
    body_bytes: int = 0
    header_bytes: int = 0  # known only after the header is encoded

    @property
    def file(self) -> str:
        return f"{self.uid}.{self.run}.{self.index}"

    @property
    def disk_bytes(self) -> int:
        return -(-(self.header_bytes + self.body_bytes) // _BLOCK_BYTES) * _BLOCK_BYTES


class _UncompressedLog(msgspec.Struct, frozen=True):
    container: str
    previous: bool
    offset: int
    size_bytes: int


class _UncompressedPod(KeptPod, frozen=True, kw_only=True):
    """The header that earlier releases wrote, in one file per pod."""

    logs: tuple[_UncompressedLog, ...]


@dataclass(frozen=True, slots=True)
class LogRetention:
    seconds: float
    budget_bytes: int

    @classmethod
    def of(cls, nodes: NodeSettings, disk_bytes: int) -> LogRetention:
        default_bytes = min(quantity.memory_bytes(DEFAULT_DELETED_LOG_BUDGET), disk_bytes * _DISK_PERCENT // 100)
        return cls(
            durations.parse_seconds(nodes.deleted_pod_log_retention or DEFAULT_DELETED_LOG_RETENTION),
            quantity.memory_bytes(nodes.deleted_pod_log_budget or str(default_bytes)),
        )

    def has_expired(self, part: KeptPart, now: float) -> bool:
        return max(0.0, now - part.deleted_at) >= self.seconds


def excess_parts(parts: Collection[KeptPart], retention: LogRetention, now: float) -> list[KeptPart]:
    """Return the parts that have expired or exceed the limits.

    The namespace with the highest usage loses its oldest parts first, so that one namespace cannot displace the others.
    """
    excess: list[KeptPart] = []
    queues, sizes = defaultdict[str, deque[KeptPart]](deque), Counter[str]()
    for part in sorted(parts, key=lambda part: (part.deleted_at, part.index)):
        if retention.has_expired(part, now):
            excess.append(part)
        else:
            queues[part.namespace_uid].append(part)
            sizes[part.namespace_uid] += part.disk_bytes
    while (too_many := len(parts) - len(excess) > limits.DELETED_LOGS_FILES) or sizes.total() > retention.budget_bytes:
        largest = max(queues, key=lambda uid: len(queues[uid]) if too_many else sizes[uid])
        excess.append(queues[largest].popleft())
        sizes[largest] -= excess[-1].disk_bytes
    return excess


def readable_parts(parts: Iterable[KeptPart]) -> list[KeptPart]:
    """Return the consecutive parts that end one run's log. They are the whole log if the first has the index 0."""
    chain: list[KeptPart] = []
    for part in sorted(parts, key=lambda part: part.index):
        if chain and part.index != chain[-1].index + 1:
            chain = []
        chain.append(part)
        if part.is_last:
            return chain
    return []


async def _compress(chunks: AsyncIterator[bytes]) -> AsyncGenerator[tuple[bytes, bool], None]:
    """Yield the body of each part, and whether it is the last. An empty log has no parts."""
    compressor, body, taken_bytes = zlib.compressobj(_COMPRESSION_LEVEL), bytearray(), 0
    async for chunk in chunks:
        if taken_bytes >= limits.DELETED_LOG_PART_BYTES:
            yield bytes(body + compressor.flush()), False
            compressor, body, taken_bytes = zlib.compressobj(_COMPRESSION_LEVEL), bytearray(), 0
        body += compressor.compress(chunk)
        taken_bytes += len(chunk)
    if taken_bytes:
        yield bytes(body + compressor.flush()), True


class DeletedLogs:
    """Store for the logs of deleted pods. Nothing is saved while ``is_disk_short()`` is true."""

    _nursery: trio.Nursery  # available once ``_listed`` is set

    def __init__(
        self,
        directory: FileStore,
        runtime: Runtime,
        clock: Clock,
        settings: Callable[[], NodeSettings],
        is_disk_short: Callable[[], bool],
        disk_bytes: int,
    ) -> None:
        self._directory = directory
        self._runtime = runtime
        self._clock = clock
        self._retention: Callable[[], LogRetention] = lambda: LogRetention.of(settings(), disk_bytes)
        self._is_disk_short = is_disk_short
        self._parts: dict[str, KeptPart] = {}  # by file name
        self._copies: dict[trio.Event, str] = {}  # the namespace of each background copy, by the event of its end
        self._copying = trio.Lock()
        self._listed, self._loaded, self._grown = trio.Event(), trio.Event(), Wakeup()

    async def run(self) -> None:
        """Index the existing files, then run the background copies and remove what exceeds the limits."""
        async with trio.open_nursery() as self._nursery:
            try:
                with raising(VolumeFailed, "loading the logs of deleted pods", VolumeFailed):
                    sizes = await self._directory.sizes()
                    self._listed.set()
                    for file, size_bytes in sizes.items():
                        await self._load(file, size_bytes)
            except VolumeFailed as error:
                get_logger().warning("failed to read the logs of deleted pods", why=error.message)
            self._listed.set()
            self._loaded.set()
            while True:
                now = self._clock.settled_now().timestamp()
                await self._remove(excess_parts(self._parts.values(), self._retention(), now))
                with trio.move_on_at(next_tick(_EXPIRE_SECONDS)):
                    await self._grown.wait()

    async def keep(self, pod: Pod, namespace_uid: str, runs: Sequence[tuple[RuntimeContainer, bool]]) -> None:
        """Save the logs of containers that are about to be removed. Each comes with whether a later run followed it.

        Without ``namespace_uid``, reads could not be authorized, so nothing is saved.
        """
        if self._is_disk_short() or not (namespace_uid and self._retention().seconds):
            return
        with trio.move_on_after(_READ_SECONDS):
            await self._listed.wait()
            for state, previous in runs:
                header = KeptPart(
                    uid=pod.metadata.uid,
                    namespace_uid=namespace_uid,
                    name=pod.metadata.name,
                    labels=pod.metadata.labels,
                    default_container=default_container(pod),
                    deleted_at=self._clock.now().timestamp(),
                    container=state.name,
                    run=state.id,
                    attempt=state.attempt,
                    previous=previous,
                )
                # A failed removal is repeated, so the run may already be saved.
                if not any(replace(header, index=index).file in self._parts for index in (0, _TAIL_INDEX)):
                    await self._nursery.start(self._save, header)

    async def in_namespace(self, namespace_uid: str) -> list[list[KeptPart]]:
        """Return the readable parts of each run in a namespace, oldest run first."""
        await self._loaded.wait()
        with trio.move_on_after(_COPY_WAIT_SECONDS):
            for copied in [event for event, uid in self._copies.items() if uid == namespace_uid]:
                await copied.wait()
        retention = self._retention()
        now = self._clock.settled_now().timestamp()
        runs = defaultdict[tuple[str, str], list[KeptPart]](list)
        for part in self._parts.values():
            if part.namespace_uid == namespace_uid and not retention.has_expired(part, now):
                runs[part.uid, part.run].append(part)
        readable = (parts for run in runs.values() if (parts := readable_parts(run)))
        return sorted(readable, key=lambda parts: (parts[0].deleted_at, parts[0].attempt))

    async def read(self, parts: Sequence[KeptPart]) -> AsyncGenerator[bytes, None]:
        """Yield the lines of the parts in chunks. Raises VolumeFailed, for example if a file has just been removed."""
        for part in parts:
            decompressor, last = zlib.decompressobj(), b""
            for done in range(0, part.body_bytes, _CHUNK_BYTES):
                data = await self._directory.read(part.file, part.header_bytes + done, _CHUNK_BYTES)
                with suppress(zlib.error):  # reported below
                    while chunk := decompressor.decompress(data, _CHUNK_BYTES):
                        data, last = decompressor.unconsumed_tail, chunk
                        yield chunk
                        await trio.lowlevel.checkpoint()
            if not decompressor.eof:
                raise VolumeFailed("the saved log is damaged")
            if part.is_last and part is not parts[-1] and not last.endswith(b"\n"):
                yield b"\n"  # the next run starts on a line of its own

    async def free(self) -> int:
        """Remove all files and return the number of bytes freed."""
        await self._loaded.wait()
        parts = list(self._parts.values())
        await self._remove(parts)
        return sum(part.disk_bytes for part in parts)

    async def _save(self, header: KeptPart, task_status: trio.TaskStatus[None]) -> None:
        """Save one run. The task counts as started once the container may be removed."""
        released = trio.Event()

        def release() -> None:
            if not released.is_set():
                released.set()
                task_status.started()

        with ErrorBoundary("copying a deleted pod's log", uid=header.uid):
            try:
                async with (
                    self._runtime.logs(header.run, LogOptions(timestamps=True)) as chunks,
                    aclosing(_compress(chunks)) as bodies,
                ):
                    await self._save_bodies(header, bodies, release)
            except (ContainerNotFound, RuntimeFailed, RuntimeUnavailable, VolumeFailed, OSError) as error:
                get_logger().warning("failed to save the log of a deleted pod", pod=header.name, why=str(error))
        release()

    async def _save_bodies(
        self, header: KeptPart, bodies: AsyncIterator[tuple[bytes, bool]], release: Callable[[], None]
    ) -> None:
        try:  # with a tuple as its default, Python 3.11's anext raises SystemError
            body, is_last = await anext(bodies)  # the first read opens all rotated files
        except StopAsyncIteration:
            return
        if is_last:
            await self._write(header, body)
            return
        tail = replace(header, index=_TAIL_INDEX)
        options = LogOptions(timestamps=True, tail_bytes=limits.DELETED_LOG_PART_BYTES)
        async with self._runtime.logs(header.run, options) as chunks:
            await self._write(tail, zlib.compress(b"".join([chunk async for chunk in chunks]), _COMPRESSION_LEVEL))
        # A namespace's own copies count twice, so it can take only half of the places.
        if len(self._copies) + list(self._copies.values()).count(header.namespace_uid) >= limits.DELETED_LOG_COPIES:
            return
        copied, index = trio.Event(), 0
        self._copies[copied] = header.namespace_uid
        try:
            release()
            async with self._copying:
                while not self._is_disk_short() and tail.file in self._parts:
                    await self._write(replace(header, index=index, is_last=is_last), body)
                    if is_last:
                        await self._remove([tail])
                        return
                    (body, is_last), index = await anext(bodies), index + 1
        finally:
            del self._copies[copied]
            copied.set()

    async def _write(self, part: KeptPart, body: bytes) -> None:
        part = replace(part, body_bytes=len(body))
        encoded = msgspec.json.encode(part)
        header = len(encoded).to_bytes(_LENGTH_BYTES) + encoded
        await self._directory.write(part.file, header + body)
        self._parts[part.file] = replace(part, header_bytes=len(header))
        self._grown.set()

    async def _load(self, file: str, size_bytes: int) -> None:
        """Read a file's header, or remove the file if a power failure truncated it."""
        length = min(int.from_bytes(await self._directory.read(file, 0, _LENGTH_BYTES)), size_bytes)
        encoded, start = await self._directory.read(file, _LENGTH_BYTES, length), _LENGTH_BYTES + length
        with suppress(msgspec.DecodeError, UnicodeDecodeError):
            part = msgspec.json.decode(encoded, type=KeptPart)
            if (part.file, start + part.body_bytes) == (file, size_bytes):
                self._parts[file] = replace(part, header_bytes=start)
                return
        with suppress(msgspec.DecodeError, UnicodeDecodeError, VolumeFailed):
            pod = msgspec.json.decode(encoded, type=_UncompressedPod)
            if (pod.uid, start + sum(log.size_bytes for log in pod.logs)) == (file, size_bytes):
                await self._convert(pod, start)
        await self._directory.remove(file)

    async def _convert(self, pod: _UncompressedPod, start: int) -> None:
        shared = {name: getattr(pod, name) for name in KeptPod.__struct_fields__}
        for number, log in enumerate(pod.logs):
            if text := await self._directory.read(pod.uid, start + log.offset, log.size_bytes):
                part = KeptPart(**shared, container=log.container, run=str(number), attempt=0, previous=log.previous)
                await self._write(part, zlib.compress(text, _COMPRESSION_LEVEL))

    async def _remove(self, parts: Iterable[KeptPart]) -> None:
        for part in parts:
            self._parts.pop(part.file, None)
            try:
                await self._directory.remove(part.file)
            except VolumeFailed as error:
                get_logger().warning("failed to remove the log of a deleted pod", pod=part.name, why=error.message)
