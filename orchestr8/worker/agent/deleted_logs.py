"""Retains the log tails of deleted pods for a day.

Each pod has one file: the header length, a JSON header, then the timestamped logs of its containers in sequence.
Retention is best effort. A pod is removed even if its logs cannot be saved, and these files are the first to be deleted
under disk pressure.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncGenerator, Callable, Collection, Iterable, Mapping, Sequence

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.pods.log_lines import default_container
from orchestr8.api.pods.pod import Pod
from orchestr8.error_boundary import raising
from orchestr8.logs import get_logger
from orchestr8.util.clock import Clock
from orchestr8.util.wakeup import next_tick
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

_LENGTH_BYTES = 4
_CHUNK_BYTES = 64 * limits.KIB
_READ_SECONDS = 5.0  # the longest that reading logs may delay a pod's removal
_EXPIRE_SECONDS = 600.0


class KeptLog(msgspec.Struct, frozen=True):
    """The location of one container run's log, relative to the end of the header."""

    container: str
    previous: bool
    offset: int
    size_bytes: int


class DeletedPod(msgspec.Struct, frozen=True, kw_only=True):
    """The header of a log file. ``deleted_at`` is in seconds since the epoch."""

    uid: str
    namespace_uid: str
    name: str
    labels: Mapping[str, str]
    default_container: str
    deleted_at: float
    logs: tuple[KeptLog, ...]
    header_bytes: int = 0  # known only after the header is encoded

    @property
    def size_bytes(self) -> int:
        return self.header_bytes + sum(log.size_bytes for log in self.logs)


def last_lines(logs: Sequence[bytes], total_bytes: int) -> list[bytes]:
    """Truncate the logs to tails that total ``total_bytes``. A short log's unused share goes to the others."""
    kept = list(logs)
    for done, index in enumerate(sorted(range(len(logs)), key=lambda index: len(logs[index]))):
        log, share = logs[index], total_bytes // (len(logs) - done)
        if len(log) > share:
            kept[index] = log[log.find(b"\n", len(log) - share - 1, -1) + 1 or len(log) - share :]
        total_bytes -= len(kept[index])
    return kept


def excess_logs(pods: Collection[DeletedPod], now: float) -> list[DeletedPod]:
    """Return the pods whose logs have expired or exceed the limits.

    The namespace with the highest usage loses its oldest logs first, so that one namespace cannot displace the others.
    """
    excess = [pod for pod in pods if _has_expired(pod, now)]
    left = sorted((pod for pod in pods if not _has_expired(pod, now)), key=lambda pod: pod.deleted_at)
    while (too_many := len(left) > limits.DELETED_LOGS_PODS) or _total_bytes(left) > limits.DELETED_LOGS_BYTES:
        shares = Counter[str]()
        for pod in left:
            shares[pod.namespace_uid] += 1 if too_many else pod.size_bytes
        ((largest, _),) = shares.most_common(1)
        excess.append(left.pop(next(index for index, pod in enumerate(left) if pod.namespace_uid == largest)))
    return excess


def _has_expired(pod: DeletedPod, now: float) -> bool:
    return abs(now - pod.deleted_at) > limits.DELETED_LOG_SECONDS  # abs() handles a large backward clock step


def _total_bytes(pods: Iterable[DeletedPod]) -> int:
    return sum(pod.size_bytes for pod in pods)


class DeletedLogs:
    """Store for the logs of deleted pods. Nothing is saved while ``is_disk_short()`` is true."""

    def __init__(self, directory: FileStore, runtime: Runtime, clock: Clock, is_disk_short: Callable[[], bool]) -> None:
        self._is_disk_short = is_disk_short
        self._directory = directory
        self._runtime = runtime
        self._clock = clock
        self._pods: dict[str, DeletedPod] = {}
        self._loaded = trio.Event()

    async def run(self) -> None:
        """Index the existing files, then periodically remove the expired ones."""
        try:
            with raising(VolumeFailed, "loading the logs of deleted pods", VolumeFailed):
                for uid, size_bytes in (await self._directory.sizes()).items():
                    await self._load(uid, size_bytes)
        except VolumeFailed as error:
            get_logger().warning("failed to read the logs of deleted pods", why=error.message)
        self._loaded.set()
        while True:
            await self._remove(excess_logs(self._pods.values(), self._clock.now().timestamp()))
            await trio.sleep_until(next_tick(_EXPIRE_SECONDS))

    async def keep(self, pod: Pod, namespace_uid: str, attempts: Mapping[str, Sequence[RuntimeContainer]]) -> None:
        """Save the logs of a pod whose containers have exited and are about to be removed.

        Older masters do not send ``namespace_uid``. Without it reads could not be authorized, so nothing is saved.
        """
        if self._is_disk_short() or not namespace_uid:
            return
        runs = [(state, state is not states[-1]) for states in attempts.values() for state in states[-2:]]
        texts: list[bytes] = []
        with trio.move_on_after(_READ_SECONDS):
            for state, _ in runs:
                texts.append(await self._read_tail(state))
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

    async def in_namespace(self, namespace_uid: str) -> list[DeletedPod]:
        """Return the deleted pods of a namespace, most recently deleted first."""
        await self._loaded.wait()
        now = self._clock.now().timestamp()
        own = (pod for pod in self._pods.values() if pod.namespace_uid == namespace_uid and not _has_expired(pod, now))
        return sorted(own, key=lambda pod: -pod.deleted_at)

    async def read(self, pod: DeletedPod, log: KeptLog) -> AsyncGenerator[bytes, None]:
        """Yield a log in chunks. Raises VolumeFailed, for example if the file has just been removed."""
        start = pod.header_bytes + log.offset
        for done in range(0, log.size_bytes, _CHUNK_BYTES):
            yield await self._directory.read(pod.uid, start + done, min(_CHUNK_BYTES, log.size_bytes - done))

    async def free(self) -> int:
        """Remove all files and return the number of bytes freed."""
        await self._loaded.wait()
        pods = list(self._pods.values())
        await self._remove(pods)
        return _total_bytes(pods)

    async def _read_tail(self, state: RuntimeContainer) -> bytes:
        options = LogOptions(timestamps=True, tail_bytes=limits.DELETED_LOG_BYTES)
        try:
            async with self._runtime.logs(state.id, options) as chunks:
                return b"".join([chunk async for chunk in chunks])
        except (ContainerNotFound, RuntimeFailed, RuntimeUnavailable, OSError):
            return b""

    async def _write(self, pod: DeletedPod, body: bytes) -> None:
        await self._loaded.wait()
        encoded = msgspec.json.encode(pod)
        header = len(encoded).to_bytes(_LENGTH_BYTES) + encoded
        try:
            await self._directory.write(pod.uid, header + body)
        except VolumeFailed as error:
            get_logger().warning("failed to save the log of a deleted pod", pod=pod.name, why=error.message)
            return
        self._pods[pod.uid] = msgspec.structs.replace(pod, header_bytes=len(header))
        await self._remove(excess_logs(self._pods.values(), pod.deleted_at))

    async def _load(self, uid: str, size_bytes: int) -> None:
        """Read a file's header, or remove the file if a power failure truncated it."""
        length = min(int.from_bytes(await self._directory.read(uid, 0, _LENGTH_BYTES)), size_bytes)
        try:
            header = msgspec.json.decode(await self._directory.read(uid, _LENGTH_BYTES, length), type=DeletedPod)
        except (msgspec.DecodeError, UnicodeDecodeError):
            header = None
        pod = header and msgspec.structs.replace(header, header_bytes=_LENGTH_BYTES + length)
        if pod is not None and (pod.uid, pod.size_bytes) == (uid, size_bytes):
            self._pods[uid] = pod
        else:
            await self._directory.remove(uid)

    async def _remove(self, pods: Iterable[DeletedPod]) -> None:
        for pod in pods:
            self._pods.pop(pod.uid, None)
            try:
                await self._directory.remove(pod.uid)
            except VolumeFailed as error:
                get_logger().warning("failed to remove the log of a deleted pod", pod=pod.name, why=error.message)
