"""Restores a backup into a running cluster, by replicating its state through the log.

The checks that cannot affect the cluster come first: the whole file is verified, it must belong to this cluster, and
every master must support the log entries of a restore. The chunks are then staged one by one. User writes are paused
while the current state is backed up, and a single entry swaps in the staged state at the same index on every master.
Every acknowledged write is therefore either in that backup or in the state after the swap. Nothing changes until the
swap is committed, so an earlier interruption, such as a new leader or a lost client, has no effect.
"""

from __future__ import annotations

import functools
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from pathlib import Path

import msgspec
import trio

from orchestr8.backup import archive
from orchestr8.backup.directory import BackupEntry
from orchestr8.backup.protocols import BackupStore
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.errors import Conflict, Orchestr8Error, OutcomeUnknown, Unavailable
from orchestr8.logs import get_logger
from orchestr8.raft.write_admission import PAUSING
from orchestr8.store.command import StageChunk, SwapState
from orchestr8.util.names import NameGenerator

_STEP_SECONDS = 30.0
_ATTEMPTS = 3
SWAPPING = "swapping"


class RestoreResult(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """A finished restore. ``revision`` is the new revision, and ``before`` is the backup of the replaced state."""

    backup: str
    made_at: str
    objects: int
    revision: int
    before: str


class RestoreStep(msgspec.Struct, frozen=True, kw_only=True):
    """A progress report for the user who is waiting for the restore."""

    doing: str
    done: int = 0
    of: int = 0


ReportStep = Callable[[RestoreStep], Awaitable[None]]


async def restore(
    store: BackupStore,
    path: Path,
    keys: Sequence[RecoveryKey],
    *,
    clusters: Sequence[str],
    before: Callable[[], Awaitable[BackupEntry]],
    names: NameGenerator,
    report: ReportStep,
) -> RestoreResult:
    """Restore the backup in ``path``. ``clusters`` are the fingerprints of all CAs that this cluster has had.

    Nothing was changed if this raises CorruptState, BadRequest (wrong key), Conflict (another cluster's backup, or
    an interruption), Unavailable or LimitExceeded. OutcomeUnknown means that the swap was sent but not confirmed.
    """
    await report(RestoreStep(doing="verifying the backup"))
    verified = await trio.to_thread.run_sync(archive.verify, path, keys)
    if verified.header.cluster not in clusters:
        raise Conflict(
            f"this backup belongs to another cluster ({verified.header.cluster[:16]}; this cluster is "
            f"{clusters[-1][:16]}): to restore that cluster, use `orchestr8 master init --restore FILE`"
        )
    dump = VerifiedDump(verified.chunks, verified.digest, functools.partial(_read, path, keys))
    revision, previous = await put_in_place(store, dump, before, names, report)
    get_logger().warning("restored", backup=path.name, revision=revision, saved=previous.name)
    return RestoreResult(
        backup=path.name,
        made_at=verified.header.made_at.isoformat(),
        objects=verified.objects,
        revision=revision,
        before=previous.name,
    )


@dataclass(frozen=True, slots=True)
class VerifiedDump:
    """A verified dump with ``chunks`` chunks, of the state with ``digest``.

    Each call of ``read()`` starts at the first chunk.
    """

    chunks: int
    digest: str
    read: Callable[[], AsyncGenerator[bytes, None]]


async def put_in_place(
    store: BackupStore,
    dump: VerifiedDump,
    before: Callable[[], Awaitable[BackupEntry]],
    names: NameGenerator,
    report: ReportStep,
) -> tuple[int, BackupEntry]:
    """Stage and swap in the dump. Return the revision after the swap, and the backup of the previous state.

    A change of leader discards the staged chunks, so the whole procedure is retried a few times. Raises Conflict or
    Unavailable if nothing was changed, and OutcomeUnknown otherwise.
    """
    for _ in range(_ATTEMPTS - 1):
        try:
            return await _attempt(store, dump, before, PAUSING + names.uid(), report)
        except Conflict as error:
            get_logger().warning("the restore was interrupted; retrying", reason=error.message)
    return await _attempt(store, dump, before, PAUSING + names.uid(), report)


async def _attempt(
    store: BackupStore,
    dump: VerifiedDump,
    before: Callable[[], Awaitable[BackupEntry]],
    restore_id: str,
    report: ReportStep,
) -> tuple[int, BackupEntry]:
    number = 0
    async with aclosing(dump.read()) as chunks:
        async for chunk in chunks:
            await report(RestoreStep(doing="staging", done=number, of=dump.chunks))
            await _stage(store, StageChunk(f"{restore_id}/{number}", restore_id, number, chunk))
            number += 1
    await report(RestoreStep(doing="backing up the current state"))
    try:
        await _pause(store, restore_id)
        saved = await before()
        await report(RestoreStep(doing=SWAPPING))
        return await _swap(store, dump, restore_id), saved
    finally:
        # If this fails, the pause expires automatically.
        with trio.move_on_after(_STEP_SECONDS, shield=True), suppress(Orchestr8Error):
            await store.write_pauses.end(restore_id)


async def _pause(store: BackupStore, restore_id: str) -> None:
    with trio.move_on_after(_STEP_SECONDS):
        try:
            await store.write_pauses.begin(restore_id)
        except OutcomeUnknown as error:
            raise Conflict(error.message) from error
        return
    raise Unavailable("no leader paused writes for the restore; nothing was changed")


async def _swap(store: BackupStore, dump: VerifiedDump, restore_id: str) -> int:
    swap = SwapState(f"{restore_id}/swap", restore_id, dump.chunks, dump.digest)
    # shielded, or a cancellation would hide whether the swap was sent
    with trio.move_on_after(_STEP_SECONDS, shield=True):
        return (await store.propose(swap)).revision
    raise OutcomeUnknown(
        "the swap was not confirmed: check `orchestr8 status` and the cluster's objects before you retry"
    )


async def _stage(store: BackupStore, stage: StageChunk) -> None:
    """Stage one chunk. Staged chunks have no effect until the swap, so an unknown outcome is harmless here."""
    with trio.move_on_after(_STEP_SECONDS):
        try:
            await store.propose(stage)
        except OutcomeUnknown as error:
            raise Unavailable(f"{error.message}; nothing was changed") from error
        return
    raise Unavailable("no leader accepted the backup's chunks in time; nothing was changed")


async def _read(path: Path, keys: Sequence[RecoveryKey]) -> AsyncGenerator[bytes, None]:
    chunks = archive.chunks(path, keys)
    while (chunk := await trio.to_thread.run_sync(next, chunks, b"")) != b"":
        yield chunk
