"""Restore a backup while the cluster runs: its state goes through the log and replaces the present one.

First comes everything that can fail without touching the cluster: the file is read to its end, it must belong to this
cluster, and every master must know the log entries that follow. Then the chunks are staged one by one. Users' writes
wait while the present state is backed up, and one entry swaps in what was staged, at the same index on every master. So
everything that was acknowledged is in that backup or in the state afterwards. Until that entry is committed nothing has
changed; an interruption before it (a new leader, a lost client) leaves everything as it was.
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
from orchestr8.backup.folder import BackupEntry
from orchestr8.backup.protocols import BackupStore
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.errors import Conflict, Orchestr8Error, OutcomeUnknown, Unavailable
from orchestr8.logs import get_logger
from orchestr8.names import NameGenerator
from orchestr8.raft.write_refusals import PAUSING
from orchestr8.store.command import StageChunk, SwapState

_STEP_SECONDS = 30.0
_TRIES = 3
SWAPPING = "swapping"


class RestoreResult(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """Report a finished restore: the present ``revision``, and the backup of the replaced state (``before``)."""

    backup: str
    made_at: str
    objects: int
    revision: int
    before: str


class RestoreStep(msgspec.Struct, frozen=True, kw_only=True):
    """Tell the waiting user how far the restore is."""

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
    check_masters: Callable[[], Awaitable[None]],
    before: Callable[[], Awaitable[BackupEntry]],
    names: NameGenerator,
    tell: ReportStep,
) -> RestoreResult:
    """Restore the backup in ``path``. ``clusters`` are the fingerprints of all CAs that this cluster has had.

    Raise CorruptState, BadRequest (the key), Conflict (another cluster's backup; a master that is too old; an
    interruption), Unavailable or LimitExceeded: then nothing was changed. OutcomeUnknown means that the swap was sent
    and not answered.
    """
    await tell(RestoreStep(doing="reading the backup to its end"))
    verified = await trio.to_thread.run_sync(archive.verify, path, keys)
    if verified.header.cluster not in clusters:
        raise Conflict(
            f"this backup is of another cluster ({verified.header.cluster[:16]}, this one is {clusters[-1][:16]}):"
            " restore that one with `orchestr8 master init --restore FILE`"
        )
    await check_masters()
    dump = VerifiedDump(verified.chunks, verified.digest, functools.partial(_read, path, keys))
    revision, previous = await put_in_place(store, dump, before, names, tell)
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
    """Describe a verified dump: ``chunks`` of them, of the state with ``digest``.

    ``read()`` starts at the first each time.
    """

    chunks: int
    digest: str
    read: Callable[[], AsyncGenerator[bytes, None]]


async def put_in_place(
    store: BackupStore,
    dump: VerifiedDump,
    before: Callable[[], Awaitable[BackupEntry]],
    names: NameGenerator,
    tell: ReportStep,
) -> tuple[int, BackupEntry]:
    """Return the revision after the swap, and the backup of the state until then.

    A new leader ends what was staged; then everything is repeated, a few times. Raise Conflict and Unavailable (nothing
    was changed), OutcomeUnknown.
    """
    for _ in range(_TRIES - 1):
        try:
            return await _attempt(store, dump, before, PAUSING + names.uid(), tell)
        except Conflict as error:
            get_logger().warning("the restore was interrupted and begins again", reason=error.message)
    return await _attempt(store, dump, before, PAUSING + names.uid(), tell)


async def _attempt(
    store: BackupStore,
    dump: VerifiedDump,
    before: Callable[[], Awaitable[BackupEntry]],
    restore_id: str,
    tell: ReportStep,
) -> tuple[int, BackupEntry]:
    number = 0
    async with aclosing(dump.read()) as chunks:
        async for chunk in chunks:
            await tell(RestoreStep(doing="staging", done=number, of=dump.chunks))
            await _stage(store, StageChunk(f"{restore_id}/{number}", restore_id, number, chunk))
            number += 1
    await tell(RestoreStep(doing="making a backup of the present state"))
    try:
        await _pause(store, restore_id)
        saved = await before()
        await tell(RestoreStep(doing=SWAPPING))
        return await _swap(store, dump, restore_id), saved
    finally:
        with (
            trio.move_on_after(_STEP_SECONDS, shield=True),
            suppress(Orchestr8Error),
        ):  # otherwise the pause ends by itself
            await store.write_pauses.end(restore_id)


async def _pause(store: BackupStore, restore_id: str) -> None:
    with trio.move_on_after(_STEP_SECONDS):
        try:
            await store.write_pauses.begin(restore_id)
        except OutcomeUnknown as error:
            raise Conflict(error.message) from error
        return
    raise Unavailable("no leader let writes wait for the restore; nothing was changed")


async def _swap(store: BackupStore, dump: VerifiedDump, restore_id: str) -> int:
    swap = SwapState(f"{restore_id}/swap", restore_id, dump.chunks, dump.digest)
    with trio.move_on_after(_STEP_SECONDS, shield=True):  # a cancel must not leave it open whether the swap was sent
        return (await store.propose(swap)).revision
    raise OutcomeUnknown("the swap got no answer: see `orchestr8 status`, and what is there, before you repeat it")


async def _stage(store: BackupStore, stage: StageChunk) -> None:
    """Stage one chunk. Chunks that stay in the staging area change nothing, so an unknown outcome is no danger here."""
    with trio.move_on_after(_STEP_SECONDS):
        try:
            await store.propose(stage)
        except OutcomeUnknown as error:
            raise Unavailable(f"{error.message}; nothing was changed") from error
        return
    raise Unavailable("no leader took the backup's chunks in time; nothing was changed")


async def _read(path: Path, keys: Sequence[RecoveryKey]) -> AsyncGenerator[bytes, None]:
    chunks = archive.chunks(path, keys)
    while (chunk := await trio.to_thread.run_sync(next, chunks, b"")) != b"":
        yield chunk
