"""Keeps the end of the logs of pods that have left this node, for a day.

Each pod has one file: the length of a header, the header in JSON, and the logs of its containers one after the other,
with the time before each line. Nothing depends on these files. A pod is removed whether or not its log could be kept,
and all of them go before anything else when the disk is short.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncGenerator, Callable, Collection, Iterable, Mapping, Sequence

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.pods.log_lines import default_container
from orchestr8.api.pods.pod import Pod
from orchestr8.clock import Clock
from orchestr8.logs import get_logger
from orchestr8.wakeup import next_tick
from orchestr8.worker.agent.host.folder import Folder
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.runtime.base import (
    ContainerNotFound,
    LogOptions,
    Runtime,
    RuntimeContainer,
    RuntimeFailed,
    RuntimeUnavailable,
)

_LENGTH_BYTES = 4
_PIECE_BYTES = 64 * limits.KIB
_READ_SECONDS = 5.0  # the removal of a pod waits at most so long for its logs
_EXPIRE_SECONDS = 600.0


class KeptLog(msgspec.Struct, frozen=True):
    """Says where the log of one run of a container is, counted from the end of the header."""

    container: str
    previous: bool
    offset: int
    size_bytes: int


class DeletedPod(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the header of a file. ``deleted_at`` is in seconds since the epoch."""

    uid: str
    namespace_uid: str
    name: str
    labels: Mapping[str, str]
    default_container: str
    deleted_at: float
    logs: tuple[KeptLog, ...]
    header_bytes: int = 0  # known only when the header is encoded

    @property
    def size_bytes(self) -> int:
        return self.header_bytes + sum(log.size_bytes for log in self.logs)


def last_lines(logs: Sequence[bytes], total_bytes: int) -> list[bytes]:
    """Cut logs to their ends, of ``total_bytes`` in all. A short one leaves the rest of its share to the others."""
    kept = list(logs)
    for done, index in enumerate(sorted(range(len(logs)), key=lambda index: len(logs[index]))):
        log, share = logs[index], total_bytes // (len(logs) - done)
        if len(log) > share:
            kept[index] = log[log.find(b"\n", len(log) - share - 1, -1) + 1 or len(log) - share :]
        total_bytes -= len(kept[index])
    return kept


def surplus(pods: Collection[DeletedPod], now: float) -> list[DeletedPod]:
    """Return the pods that are too old or too many. The namespace that takes most loses its oldest first, so that
    one of them cannot push the others out."""
    gone = [pod for pod in pods if _has_expired(pod, now)]
    left = sorted((pod for pod in pods if not _has_expired(pod, now)), key=lambda pod: pod.deleted_at)
    while (too_many := len(left) > limits.DELETED_LOGS_PODS) or _bytes(left) > limits.DELETED_LOGS_BYTES:
        shares = Counter[str]()
        for pod in left:
            shares[pod.namespace_uid] += 1 if too_many else pod.size_bytes
        ((largest, _),) = shares.most_common(1)
        gone.append(left.pop(next(index for index, pod in enumerate(left) if pod.namespace_uid == largest)))
    return gone


def _has_expired(pod: DeletedPod, now: float) -> bool:
    return abs(now - pod.deleted_at) > limits.DELETED_LOG_SECONDS  # also after the clock was put far back


def _bytes(pods: Iterable[DeletedPod]) -> int:
    return sum(pod.size_bytes for pod in pods)


class DeletedLogs:
    """Writes, finds and removes the files. Nothing is kept while ``is_disk_short()``."""

    def __init__(self, folder: Folder, runtime: Runtime, clock: Clock, is_disk_short: Callable[[], bool]) -> None:
        self._is_disk_short = is_disk_short
        self._folder = folder
        self._runtime = runtime
        self._clock = clock
        self._pods: dict[str, DeletedPod] = {}
        self._loaded = trio.Event()

    async def run(self) -> None:
        """Find the files that there are, then remove those that expire, for ever."""
        try:
            for uid, size_bytes in (await self._folder.sizes()).items():
                await self._load(uid, size_bytes)
        except VolumeFailed as error:
            get_logger().warning("the logs of deleted pods cannot be read", why=error.message)
        self._loaded.set()
        while True:
            await self._remove(surplus(self._pods.values(), self._clock.now().timestamp()))
            await trio.sleep_until(next_tick(_EXPIRE_SECONDS))

    async def keep(self, pod: Pod, namespace_uid: str, attempts: Mapping[str, Sequence[RuntimeContainer]]) -> None:
        """Keep the logs of a pod whose containers have ended and are about to be removed.

        Without ``namespace_uid``, which older masters do not tell, nobody could say who may read them.
        """
        if self._is_disk_short() or not namespace_uid:
            return
        runs = [(state, state is not states[-1]) for states in attempts.values() for state in states[-2:]]
        texts: list[bytes] = []
        with trio.move_on_after(_READ_SECONDS):
            for state, _ in runs:
                texts.append(await self._end_of(state))
        logs, offset, texts = [], 0, last_lines(texts, limits.DELETED_LOG_BYTES)
        for (state, previous), text in zip(runs, texts, strict=False):
            logs.append(KeptLog(state.name, previous, offset, len(text)))
            offset += len(text)
        if offset:
            header = DeletedPod(
                uid=pod.metadata.uid,
                namespace_uid=namespace_uid,
                name=pod.metadata.name,
                labels=pod.metadata.labels,
                default_container=default_container(pod),
                deleted_at=self._clock.now().timestamp(),
                logs=tuple(logs),
            )
            await self._write(header, b"".join(texts))

    async def of_namespace(self, namespace_uid: str) -> list[DeletedPod]:
        """Return the pods of a namespace, the one that was deleted last first."""
        await self._loaded.wait()
        now = self._clock.now().timestamp()
        own = (pod for pod in self._pods.values() if pod.namespace_uid == namespace_uid and not _has_expired(pod, now))
        return sorted(own, key=lambda pod: -pod.deleted_at)

    async def read(self, pod: DeletedPod, log: KeptLog) -> AsyncGenerator[bytes, None]:
        """Yield a log in pieces. Raises VolumeFailed, as when it has just been removed."""
        start = pod.header_bytes + log.offset
        for done in range(0, log.size_bytes, _PIECE_BYTES):
            yield await self._folder.read(pod.uid, start + done, min(_PIECE_BYTES, log.size_bytes - done))

    async def free(self) -> int:
        """Remove all files, and return how many bytes they took."""
        await self._loaded.wait()
        pods = list(self._pods.values())
        await self._remove(pods)
        return _bytes(pods)

    async def _end_of(self, state: RuntimeContainer) -> bytes:
        options = LogOptions(timestamps=True, tail_bytes=limits.DELETED_LOG_BYTES)
        try:
            async with self._runtime.logs(state.id, options) as pieces:
                return b"".join([piece async for piece in pieces])
        except (ContainerNotFound, RuntimeFailed, RuntimeUnavailable, OSError):
            return b""

    async def _write(self, pod: DeletedPod, body: bytes) -> None:
        await self._loaded.wait()
        encoded = msgspec.json.encode(pod)
        header = len(encoded).to_bytes(_LENGTH_BYTES) + encoded
        try:
            await self._folder.write(pod.uid, header + body)
        except VolumeFailed as error:
            get_logger().warning("the log of a deleted pod cannot be kept", pod=pod.name, why=error.message)
            return
        self._pods[pod.uid] = msgspec.structs.replace(pod, header_bytes=len(header))
        await self._remove(surplus(self._pods.values(), pod.deleted_at))

    async def _load(self, uid: str, size_bytes: int) -> None:
        """Read the header of a file, or remove a file that a power cut has left unfinished."""
        length = min(int.from_bytes(await self._folder.read(uid, 0, _LENGTH_BYTES)), size_bytes)
        try:
            header = msgspec.json.decode(await self._folder.read(uid, _LENGTH_BYTES, length), type=DeletedPod)
        except (msgspec.DecodeError, UnicodeDecodeError):
            header = None
        pod = header and msgspec.structs.replace(header, header_bytes=_LENGTH_BYTES + length)
        if pod is not None and (pod.uid, pod.size_bytes) == (uid, size_bytes):
            self._pods[uid] = pod
        else:
            await self._folder.remove(uid)

    async def _remove(self, pods: Iterable[DeletedPod]) -> None:
        for pod in pods:
            self._pods.pop(pod.uid, None)
            try:
                await self._folder.remove(pod.uid)
            except VolumeFailed as error:
                get_logger().warning("the log of a deleted pod cannot be removed", pod=pod.name, why=error.message)
