"""Manages the backups of a running master and reports their status.

The manager creates backups on schedule, prunes old ones, copies them to the targets, and verifies one every week.
Capturing the state blocks the event loop only briefly. Encoding, encrypting and writing run in a thread, one backup at
a time. A failure is shown in `orchestr8 status` and retried. Copies run in their own tasks and never delay a local
backup.
"""

from __future__ import annotations

import dataclasses
import datetime as dt
import functools
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec
import trio

from orchestr8.backup import archive, create, schedule
from orchestr8.backup import directory as backup_directory
from orchestr8.backup.archive import Verified
from orchestr8.backup.copies import keep_copies
from orchestr8.backup.create import create_backup
from orchestr8.backup.directory import BackupDirectory, BackupEntry, LastVerified
from orchestr8.backup.key_sync import RecoveryKeySync
from orchestr8.backup.protocols import BackupLocation, BackupStore, CopyStatus
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.backup.schedule import OLD_AFTER
from orchestr8.errors import BadRequest, CorruptState, Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.pki import ca
from orchestr8.pki.trust import Trust
from orchestr8.problems import Problem
from orchestr8.store.snapshot import StateDump
from orchestr8.util.clock import Clock, is_future
from orchestr8.util.names import NameGenerator
from orchestr8.util.trees import remove_tree


class BackupStatus(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The status of a master's backups.

    ``since`` is when this master started to manage backups. ``problem`` is why the last attempt failed, or "".
    """

    master: str
    enabled: bool
    directory: str
    since: dt.datetime
    count: int = 0
    newest: BackupEntry | None = None
    problem: str = ""
    verified: LastVerified | None = None
    copies: tuple[CopyStatus, ...] = ()

    @property
    def newest_at(self) -> dt.datetime | None:
        return self.newest.header.made_at if self.newest is not None and self.newest.header is not None else None

    def age_seconds(self, now: dt.datetime) -> float:
        """Return the age of the newest backup or, if there is none, the time since this master started."""
        return max(0.0, (now - (self.newest_at or self.since)).total_seconds())


def backup_problems(report: BackupStatus, now: dt.datetime) -> list[Problem]:
    """Return the problems with this master's backups. Pure."""
    master = f"master {report.master}"

    def problem(reason: str, cause: str, remedy: str = "orchestr8 backup create") -> Problem:
        since = (report.newest_at or report.since) + OLD_AFTER if reason == "BackupOld" else None
        # Each master has its own backups, and only the kubeconfig on its host is sure to select it.
        return Problem(reason=reason, cause=cause, hurts=master, remedy=remedy, since=since, hosts=(report.master,))

    if not report.enabled:
        return [
            problem(
                "BackupsOff",
                f"backups are disabled on {master}",
                "set backup.enabled = true in its master.toml and restart it",
            )
        ]
    problems = []
    age_seconds = report.age_seconds(now)
    if report.problem:
        problems.append(problem("BackupFails", f"{master} cannot create a backup: {report.problem}"))
    if age_seconds > OLD_AFTER.total_seconds():
        problems.append(problem("BackupOld", f"the newest backup is {age_seconds / 3600:.0f} h old"))
    if report.verified is not None and report.verified.problem:
        remedy = "orchestr8 backup create && orchestr8 backup verify latest"
        problems.append(problem("BackupDamaged", report.verified.problem, remedy))
    remedy = "fix the target (orchestr8 backup target show), or backup.targets in its master.toml"
    failing = (copies.problem for copies in report.copies if copies.problem)
    return problems + [problem("BackupNotCopied", f"copies of backups are missing: {why}", remedy) for why in failing]


def backup_summary(report: BackupStatus, now: dt.datetime) -> dict[str, Any]:
    """Return this master's backups as `orchestr8 status` shows them."""
    newest = report.newest
    return {
        "folder": report.directory,
        "count": report.count,
        "newest": newest.name if newest is not None else "",
        "ageSeconds": round(report.age_seconds(now)),
        "copies": [{"target": each.target, "problem": each.problem} for each in report.copies],
    }


def metrics(report: BackupStatus, now: dt.datetime) -> str:
    """Return the metrics in Prometheus' text format."""
    failing = bool(report.problem) + sum(bool(each.problem) for each in report.copies)
    lines = [
        "# HELP orchestr8_backup_age_seconds Age of this master's newest backup, or its uptime if it has none.",
        "# TYPE orchestr8_backup_age_seconds gauge",
        f"orchestr8_backup_age_seconds {report.age_seconds(now):.0f}",
        "# HELP orchestr8_backup_failing Backup locations (this host and each target) whose last attempt failed.",
        "# TYPE orchestr8_backup_failing gauge",
        f"orchestr8_backup_failing {failing}",
        "# HELP orchestr8_backups Backups on this master.",
        "# TYPE orchestr8_backups gauge",
        f"orchestr8_backups {report.count}",
    ]
    return "\n".join(lines) + "\n"


_CHECK_SECONDS = 300.0
_RETRY_SECONDS = 10.0
_BARRIER_SECONDS = 5.0


class BackupManager:
    """Runs the backups of one master. Create it inside trio."""

    def __init__(
        self,
        store: BackupStore,
        location: BackupLocation,
        trust: Trust,
        me: str,
        *,
        clock: Clock,
        names: NameGenerator,
        rng: random.Random,
    ) -> None:
        self.me = me
        self.store = store
        self.directory = BackupDirectory(location.directory)
        self.key_sync = RecoveryKeySync(store, location.pki, me, clock=clock, names=names, rng=rng)
        self.status = BackupStatus(
            master=me, enabled=location.settings.enabled, directory=str(location.directory), since=clock.now()
        )
        self.keep = location.settings.keep
        self._location = location
        self._target_copies: CopyStatus | None = None
        self._trust = trust
        self._clock = clock
        self._random = rng
        self._one_at_a_time = trio.Lock()
        self._one_temporary = trio.Lock()
        self._updates = trio.Lock()
        self._backup_created = trio.Event()

    @property
    def clusters(self) -> list[str]:
        """Return the fingerprints that identify this cluster in backups: one per CA, oldest first."""
        return [ca.spki_sha256(each) for each in self._trust.authorities.lineage]

    # -- requests -------------------------------------------------------------------------------------

    async def create(self, reason: str, spare: str = "") -> BackupEntry:
        """Back up every write that was acknowledged before this call. The old backup ``spare`` is not pruned.

        Raises Unavailable if there is no quorum or no key, or if the file cannot be written.
        """
        async with self._one_at_a_time:
            await self._catch_up()
            key = await self.key_sync.key()
            try:
                path = await self._write(self._location, key, reason, spare)
            except OSError as error:
                problem = f"{self.directory.path}: {error.strerror or error}"
                self._update_report(problem=problem)
                raise Unavailable(f"the backup could not be written: {problem}") from error
            self._update_report(problem="")
            await self.refresh_status()
            entries = await self.entries()  # under the lock, because the next backup may prune this one
        self._backup_created.set()
        self._backup_created = trio.Event()
        get_logger().info("backup created", name=path.name, reason=reason)
        return next(entry for entry in entries if entry.name == path.name)

    @asynccontextmanager
    async def temporary_backup(self) -> AsyncIterator[Path]:
        """Yield a backup, alone in its directory, that does not count among this master's backups."""
        location = dataclasses.replace(self._location, directory=self._location.directory / ".for-target")
        remove = functools.partial(trio.to_thread.run_sync, lambda: remove_tree(location.directory, ignore_errors=True))
        async with self._one_temporary:
            await remove()  # a crash may have left one
            try:
                async with self._one_at_a_time:
                    await self._catch_up()
                    path = await self._write(location, await self.key_sync.key(), "for the target", "")
                yield path
            finally:
                with trio.CancelScope(shield=True):
                    await remove()

    def report_target(self, copies: CopyStatus | None) -> None:
        """Replace the status of the cluster's backup target. None means that there is no target."""
        others = tuple(each for each in self.status.copies if each is not self._target_copies)
        self._target_copies = copies
        self._update_report(copies=(*others, copies) if copies else others)

    async def before_restore(self, spare: str) -> BackupEntry:
        """Back up the state that a restore is about to replace."""
        return await self.create(backup_directory.BEFORE_RESTORE, spare)

    async def verify(self, name: str) -> Verified:
        """Verify a backup by loading it into a separate state. Raises NotFound, CorruptState or BadRequest."""
        path = await trio.to_thread.run_sync(self.directory.find, name)
        problem = ""
        try:
            return await trio.to_thread.run_sync(archive.verify, path, self.key_sync.keys)
        except (CorruptState, BadRequest, OSError) as error:
            problem = str(error)
            raise
        finally:
            result = LastVerified(name=path.name, at=self._clock.now(), problem=problem)
            await trio.to_thread.run_sync(self.directory.note_verified, result)
            await self.refresh_status()

    async def entries(self) -> list[BackupEntry]:
        """Return the backups, newest first."""
        return await trio.to_thread.run_sync(self.directory.entries)

    def members(self) -> dict[str, str]:
        """Return the name and host:port of every master."""
        return dict(self.store.status().members)

    async def refresh_status(self) -> None:
        """Update ``status`` from the backup directory."""
        async with self._updates:  # otherwise an older listing could overwrite a newer one
            entries, now = await self.entries(), self._clock.now()
            backups = [
                (each, each.header.made_at)
                for each in entries
                if each.header and not backup_directory.is_before_restore(each)
            ]
            # If the last backup is dated in the future, its age is unknown, and a new one is due.
            newest = next((each for each, made_at in backups[:1] if not is_future(made_at, now)), None)
            verified = await trio.to_thread.run_sync(self.directory.last_verified)
            self._update_report(count=len(entries), newest=newest, verified=verified)

    # -- tasks ----------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Run all tasks forever."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.key_sync.run)
            if self._location.settings.enabled:
                nursery.start_soon(self._run_schedule)
                for address in self._location.settings.targets:
                    history = self.store.status().history  # a restored copy has the same CA and names
                    subdirectory = f"{self.clusters[0][:16]}/{self.me}{f'.{history}' if history.epoch else ''}"
                    nursery.start_soon(
                        keep_copies,
                        address,
                        subdirectory,
                        self._location,
                        self._update_copies,
                        lambda: self._backup_created,
                        self._clock,
                    )

    async def _run_schedule(self) -> None:
        while True:
            pause_seconds = _CHECK_SECONDS
            try:
                await self.refresh_status()
                await self._run_due_tasks()
            except (Orchestr8Error, OSError) as error:
                get_logger().warning("backup failed; retrying", reason=str(error))
                pause_seconds = _RETRY_SECONDS
            await self._clock.sleep_unless_stepped(pause_seconds)

    async def _run_due_tasks(self) -> None:
        now, report, settings = self._clock.now(), self.status, self._location.settings
        header = report.newest.header if report.newest is not None else None
        newest = (header.made_at, header.build) if header is not None else None
        build = await trio.to_thread.run_sync(create.program_build)
        reason = schedule.reason(now, newest, settings.hour, self.me, build)
        if not reason and header is not None and header.cluster != self._trust.authorities.server.fingerprint:
            reason = schedule.NEW_CA
        if reason:
            await self.create(reason)
        elif schedule.verify_due(now, report.newest_at, report.verified.at if report.verified is not None else None):
            await self.verify(backup_directory.LATEST)

    # -- internal -------------------------------------------------------------------------------------

    async def _catch_up(self) -> None:
        with trio.move_on_after(_BARRIER_SECONDS) as deadline:
            await self.store.read_barrier()
        if deadline.cancelled_caught:
            raise Unavailable("no leader is responding, so a backup could miss acknowledged writes")

    async def _write(self, location: BackupLocation, key: RecoveryKey, reason: str, spare: str) -> Path:
        dump = self.store.dump()
        create_file = functools.partial(
            create_backup,
            location,
            self._trust.authorities,
            self.me,
            StateDump(dump.revision, self.directory.check_free_space(dump.chunks)),
            members=self.members(),
            epoch=self.store.status().epoch,
            key=key,
            reason=reason,
            now=self._clock.now(),
            rng=self._random,
            spare=spare,
        )
        return await trio.to_thread.run_sync(create_file)

    def _update_report(self, **changes: object) -> None:
        self.status = msgspec.structs.replace(self.status, **changes)

    def _update_copies(self, copies: CopyStatus) -> None:
        others = tuple(each for each in self.status.copies if each.target != copies.target)
        self._update_report(copies=(*others, copies))
