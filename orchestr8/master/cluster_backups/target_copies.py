"""Copies the cluster state to the backup target.

A master uploads the state after each of its own backups. The leader also uploads it after a user's change
(state_changes.py), and when the target changes or another volume or image has a backup there, because only a state that
knows it can restore it. It does so after each operation too: an earlier state may have stopped workloads, or a version
that does not suit the archived database. These extra archives are not kept on the master, where they would displace the
daily backups.
"""

from __future__ import annotations

import datetime as dt
import hashlib
import math
from contextlib import suppress

import msgspec
import trio

from orchestr8.api.operation import STORED_KIND
from orchestr8.api.storage.backup_status import read_backup_status
from orchestr8.api.storage.trash_entry import earlier_uids
from orchestr8.api.storage.volume import PersistentVolume, node_of
from orchestr8.backup import cluster_repository
from orchestr8.backup.manager import BackupManager
from orchestr8.backup.ownership import OWNED
from orchestr8.backup.peers import Dial
from orchestr8.backup.protocols import CopyStatus
from orchestr8.backup.restic import output as restic_output
from orchestr8.backup.restic.address import CLUSTER_REPOSITORY
from orchestr8.backup.restic.messages import Retention
from orchestr8.errors import Expired, Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.cluster_backups.state_changes import needs_copy
from orchestr8.master.cluster_backups.target_owner import TargetOwner
from orchestr8.master.volume_rules.backup_target import (
    TARGET_KEY,
    explain_ownership,
    read_lock,
    read_outage,
    read_ownership,
    read_target,
    target_repository,
)
from orchestr8.master.volume_rules.image_backups import read_image_record
from orchestr8.master.volume_rules.volume_backups import claim_of
from orchestr8.rpc.methods import RpcCall
from orchestr8.rpc.service import MASTERS, RpcPeer, RpcService
from orchestr8.store.view import View
from orchestr8.util.clock import Clock, past_time
from orchestr8.util.retries import Backoff
from orchestr8.util.wakeup import Wakeup

_POLL_SECONDS = 2.0
_CHECK_SECONDS = 3_600.0
_COPY_SECONDS = 1_800.0
_BACKOFF = Backoff(10.0, 1_800.0)
_UPLOAD_SECONDS = 30.0  # between the uploads of a busy cluster, which leaves half a minute for the upload itself
_UPLOAD_BURST = 3
_WAIT_SECONDS = 25.0  # for a revocation; many clients give up after 30 s
_ASK_SECONDS = 5.0
_CHANGES_MAX = 5_000  # examined at once; a longer backlog counts as a change
_HOURS_KEPT = 24
_PRUNE_AFTER = 100  # copies beyond the retention; a prune locks the repository and rewrites its index


class CopyRequest(msgspec.Struct, frozen=True):
    """With ``is_urgent``, the leader uploads at once, and responds when it has finished."""

    is_urgent: bool


# The response is why the target lacks a change, or "".
STATE_COPY = RpcCall[CopyRequest, str]("backup.state_copy", MASTERS)


class UploadAllowance:
    """A token bucket that allows ``burst`` uploads at once, and then one every ``_UPLOAD_SECONDS``."""

    def __init__(self, burst: int) -> None:
        self._burst = burst
        self._full_at = -math.inf

    def take(self, now: float) -> bool:
        if self._full_at - now > (self._burst - 1) * _UPLOAD_SECONDS:
            return False
        self._full_at = max(self._full_at, now) + _UPLOAD_SECONDS
        return True


def state_retention(keep: int) -> Retention:
    """Each period keeps its own newest copy, so frequent copies displace only each other."""
    return Retention(last=keep, hourly=_HOURS_KEPT, daily=keep)


def recovery_digest(view: View) -> str:
    """Return a digest of what a restored state needs to find its volumes and images, or "" without a target. Pure."""
    target = read_target(view)
    if target is None:
        return ""
    secret = view.stored("Secret", TARGET_KEY.namespace, target.secret)
    volumes = view.derived(frozenset({"PersistentVolume", "PersistentVolumeClaim"}), _backed_up_volumes)
    images = sorted(digest for digest, state in read_image_record(view).images.items() if state.is_backed_up)
    operation = view.derived(frozenset({STORED_KIND}), _last_operation_revision)
    set_at = (lock := read_lock(view)) and lock.set_at.isoformat()
    facts = (target.address, target.since.isoformat(), set_at, secret and secret.revision, volumes, images, operation)
    return hashlib.sha256(repr(facts).encode()).hexdigest()[:16]


def _last_operation_revision(view: View) -> int:
    """Return the revision at which an operation last finished changing something."""
    ended = (each for each in operations_in(view) if each.is_finished and each.status.committed)
    return max((int(each.obj.metadata.resource_version or 0) for each in ended), default=0)


def _backed_up_volumes(view: View) -> list[tuple[str, str, bool, str]]:
    """Return the volumes that may have backups. A rescued claim changes the result, just as its deletion did."""

    def is_claimed(volume: PersistentVolume) -> bool:
        claim = claim_of(view, volume)
        return claim is not None and claim.metadata.deletion_timestamp is None

    volumes = (each for each in view.list(PersistentVolume) if read_backup_status(each).last or earlier_uids(each))
    return sorted(
        (each.metadata.uid, node_of(each), is_claimed(each), read_backup_status(each).target) for each in volumes
    )


class TargetCopier:
    """Keeps the cluster state in the target up to date. ``dial`` connects to another master."""

    def __init__(self, keeper: BackupManager, owner: TargetOwner, dial: Dial, clock: Clock) -> None:
        self._keeper = keeper
        self._owner = owner
        self._dial = dial
        self._clock = clock
        self._examined_revision = 0
        self._facts: tuple[object, ...] = ()
        # Versions count the changes that the target needs. An upload holds the version at which it began.
        self._version = self._copied_version = self._tried_version = self._urgent_version = 0
        self._problem = ""
        self._pruned_for: dt.datetime | None = None
        self._allowance = UploadAllowance(_UPLOAD_BURST)
        self._wakeup = Wakeup()
        self._tried = trio.Event()

    def service(self) -> RpcService:
        return RpcService(STATE_COPY.handled_by(self._serve))

    async def is_current(self) -> bool:
        """Return whether the target is known to have every change that was acknowledged before this call."""
        has_target = read_target(self._keeper.store.view()) is not None
        return has_target and not await self._ask_leader(CopyRequest(is_urgent=False), _ASK_SECONDS)

    async def copy_now(self) -> str:
        """Wait until the target has every change that was acknowledged before this call. Return why not, or ""."""
        return await self._ask_leader(CopyRequest(is_urgent=True), _WAIT_SECONDS)

    async def run(self) -> None:
        """Upload the state whenever it is due, forever."""
        keeper, store, retry_seconds = self._keeper, self._keeper.store, 0.0

        def triggers() -> tuple[object, ...]:
            view = store.view()
            return read_target(view), store.leads, read_ownership(view), read_outage(view), keeper.status.newest

        while True:
            handled, version, pause_seconds = triggers(), self._examine(), _CHECK_SECONDS
            target, retry_at = read_target(store.view()), -math.inf
            if target is None or read_ownership(store.view()) != OWNED:
                keeper.report_target(None)
            elif problem := await self._try_copying(version):
                get_logger().warning("cannot copy backups", target=target.address, reason=problem)
                keeper.report_target(CopyStatus(target=target.address, problem=f"{target.address}: {problem}"))
                pause_seconds = retry_seconds = _BACKOFF.following(retry_seconds)
                retry_at = trio.current_time() + min(retry_seconds, _UPLOAD_SECONDS)
                self._finish_attempt(version, problem)
            elif problem is None:
                continue
            else:
                retry_seconds = 0.0
            with trio.move_on_after(pause_seconds):
                while True:
                    with trio.move_on_after(_POLL_SECONDS):
                        await self._wakeup.wait()
                    if self._is_upload_due(retry_at) or triggers() != handled:
                        break

    def _is_upload_due(self, retry_at: float) -> bool:
        store, now = self._keeper.store, trio.current_time()
        if self._examine() == self._copied_version or not store.leads:
            return False
        if read_target(store.view()) is None or read_ownership(store.view()) != OWNED:
            return False
        return self._urgent_version > self._tried_version or (now >= retry_at and self._allowance.take(now))

    def _examine(self) -> int:
        """Look at the writes since the last call, and return the current version."""
        store = self._keeper.store
        view, since = store.view(), self._examined_revision
        self._examined_revision = view.revision
        # While this master does not lead or own the target, another one may upload its state.
        facts: tuple[object, ...] = ()
        if store.leads and read_ownership(view) == OWNED and (digest := recovery_digest(view)):
            facts = (digest, self._keeper.members())
        if facts != self._facts or (facts and _has_changed(view, since)):
            self._version += 1
        self._facts = facts
        return self._version

    def _finish_attempt(self, version: int, problem: str) -> None:
        self._tried_version, self._problem = version, problem
        if not problem:
            self._copied_version = version
        self._tried.set()
        self._tried = trio.Event()

    async def _ask_leader(self, request: CopyRequest, seconds: float) -> str:
        store, problem = self._keeper.store, f"the copy did not finish within {seconds:.0f} s"
        with trio.move_on_after(seconds):
            try:
                await store.read_barrier()
                if store.leads:
                    return await self._answer(request)
                status = store.status()
                if (address := status.members.get(status.leader or "")) is None:
                    return "the cluster has no leader"
                async with self._dial(address) as connection:
                    return await STATE_COPY.call(connection, request)
            except Orchestr8Error as error:
                return error.message
        return problem

    async def _serve(self, _peer: RpcPeer, request: CopyRequest) -> str:
        if not self._keeper.store.leads:
            raise Unavailable("the leader has just changed")
        return await self._ask_leader(request, _WAIT_SECONDS)

    async def _answer(self, request: CopyRequest) -> str:
        view, version = self._keeper.store.view(), self._examine()
        if (target := read_target(view)) is None or read_ownership(view) != OWNED:
            return explain_ownership(target, read_ownership(view))[0]
        if version == self._copied_version:
            return ""
        if outage := read_outage(view):
            return f"the backup target is unreachable ({outage.error})"
        if not request.is_urgent:
            return "a recent change has not been copied yet"
        self._urgent_version = version
        self._wakeup.set()
        while self._tried_version < version:
            await self._tried.wait()
        return "" if self._copied_version >= version else self._problem

    async def _try_copying(self, version: int) -> str | None:
        """Return why the copy failed, or "". Return None if it was abandoned because the target has changed."""
        store = self._keeper.store
        target, outage = read_target(store.view()), read_outage(store.view())
        problem: str | None = f"the copy did not finish within {_COPY_SECONDS / 60:.0f} minutes"

        async def copy() -> None:
            nonlocal problem
            try:
                await self._copy(version)
                problem = ""
            except (Orchestr8Error, OSError) as error:
                problem = str(error)
            scope.cancel()

        with trio.move_on_after(_COPY_SECONDS) as scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(copy)
                # Only one upload runs at a time, so one to a target that is gone would keep the next from being set.
                # After an outage, restic may still be waiting on a dead connection.
                while True:
                    await trio.sleep(_POLL_SECONDS)
                    self._examine()
                    was_down, outage = outage is not None, read_outage(store.view())
                    if read_target(store.view()) != target or (was_down and outage is None):
                        problem = None
                        scope.cancel()
        return problem

    async def _copy(self, version: int) -> None:
        keeper, leads = self._keeper, self._keeper.store.leads
        repository = target_repository(keeper.store.view(), CLUSTER_REPOSITORY)
        async with (
            cluster_repository.open_own_repository(keeper, repository) as (restic, backups),
            self._owner.writing(repository.address),
        ):
            local_at, now = keeper.status.newest_at, self._clock.now()
            is_outdated = not backups or (leads and version != self._copied_version)
            if uploads := is_outdated or bool(local_at and past_time(backups[-1].at, now) <= local_at):
                await cluster_repository.upload_state(keeper, restic)
            keeper.report_target(CopyStatus(target=repository.address, at=self._clock.now()))
            if leads:
                self._finish_attempt(version, "")
            keep = state_retention(keeper.keep)
            is_daily = local_at != self._pruned_for and len(backups) >= keep.last
            if leads and uploads and (is_daily or len(backups) >= sum(msgspec.structs.astuple(keep)) + _PRUNE_AFTER):
                with suppress(restic_output.RepositoryLocked):  # another master is uploading; the next upload prunes
                    await restic.prune(keeper.clusters[0], keep)
                    self._pruned_for = local_at


def _has_changed(view: View, since_revision: int) -> bool:
    try:
        changes = view.changes_since(since_revision, _CHANGES_MAX)
    except Expired:
        return True
    return len(changes) == _CHANGES_MAX or any(map(needs_copy, changes))
