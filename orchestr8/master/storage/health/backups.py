"""Describe the backups of claims, and report those that are missing, old or failed. Pure.

A cluster without a backup target is reported as a fact and not as a problem, because its volumes may be backed up by
another tool, and `orchestr8 status --check` must keep succeeding there.
"""

from __future__ import annotations

import datetime as dt
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from shlex import quote
from typing import Any

import msgspec

from orchestr8.api.machinery.columns import age, duration
from orchestr8.api.storage.backup_policy import COMMAND
from orchestr8.api.storage.backup_status import PERIOD_SECONDS, UPLOAD_SECONDS, Attempt, CompletedBackup, awaits_trial
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import BTRFS, layout_of, supports_backups
from orchestr8.api.storage.unprotected_data import EXCLUDED, TEMPORARY
from orchestr8.api.storage.volume import PersistentVolume, is_locally_provisioned
from orchestr8.backup.restic.messages import BackupRecord
from orchestr8.master.storage.health import velero
from orchestr8.master.storage.health.archives import DELAYED, archive_problems, describe_archive, describe_gap
from orchestr8.master.volume_rules import volume_backups as states
from orchestr8.master.volume_rules.backup_target import read_outage, read_target
from orchestr8.master.volume_rules.unprotected import all_unprotected
from orchestr8.master.volume_rules.volume_backups import BackupHealth, backup_health
from orchestr8.problems import CLUSTER, Problem, affected_object
from orchestr8.store.view import View

_LISTED_SEPARATELY = 3  # more claims with the same problem usually share a cause, such as an unreachable target
_NOTABLY_LATER = dt.timedelta(minutes=5)
# state -> (reason, what is wrong with one claim, what is wrong with many)
_PROBLEMS = {
    states.FAILED: ("VolumeBackupFailed", "its backup failed", "failed to back up"),
    states.MISSING: ("VolumeBackupMissing", "its first backup is overdue", "have no backup"),
    states.OLD: ("VolumeBackupOld", "its backup is overdue", "have an overdue backup"),
    states.UNVERIFIED: ("VolumeVerificationFailed", "its backup may be unusable", "failed their trial restore"),
    states.CHANGED: ("VolumeBackupInconsistent", "its backup may be inconsistent", "changed during their backup"),
}
REASONS = frozenset({DELAYED, *(reason for reason, _, _ in _PROBLEMS.values())})
_WITHOUT_BACKUP = {
    states.NO_TARGET: "no backup, because the cluster has no backup target",
    states.OPTED_OUT: "no backup, because the claim opts out",
    states.PENDING: "no backup yet",
}


class ClaimedVolume(msgspec.Struct, frozen=True):
    """A claim and its volume, which orchestr8 can back up."""

    namespace: str
    claim: str
    volume: PersistentVolume
    has_backup_command: bool = False

    @property
    def subject(self) -> str:
        return affected_object("PersistentVolumeClaim", self.namespace, self.claim)

    @property
    def arguments(self) -> str:
        return f"{quote(self.claim)} -n {self.namespace}"


def claimed_volumes(view: View) -> Mapping[tuple[str, str], ClaimedVolume]:
    """Return the bound claims whose volumes orchestr8 can back up, by namespace and name."""
    return view.derived(frozenset({"PersistentVolume", "PersistentVolumeClaim"}), _index_claims)


def _index_claims(view: View) -> Mapping[tuple[str, str], ClaimedVolume]:
    found = {}
    for claim in view.list(PersistentVolumeClaim):
        volume = view.get(PersistentVolume, "", claim.spec.volume_name or "")
        if volume is not None and claim.status.phase == "Bound" and supports_backups(volume):
            key = claim.metadata.namespace, claim.metadata.name
            found[key] = ClaimedVolume(*key, volume, COMMAND in claim.metadata.annotations)
    return found


def describe_backup(health: BackupHealth, now: dt.datetime) -> str:
    """Return a phrase that follows "has", such as ``a backup that is 3h old (live copy, no trial restore yet)``."""
    if health.last is None:
        return _WITHOUT_BACKUP.get(health.state, "no backup")
    trial = _describe_trial(health.last, health.verified, now)
    source = "live copy" if health.last.is_live_copy else "snapshot"
    source += " that may be inconsistent" if health.last.may_be_inconsistent else ""
    where = ", but the backup target cannot be reached" if health.state == states.UNREACHABLE else ""
    if health.interval_seconds and health.saved_until and health.saved_until - health.last.at > _NOTABLY_LATER:
        where = f", with every change until {age(health.saved_until, now)} ago{where}"
    return f"a backup that is {age(health.last.at, now)} old ({source}, {trial}){where}"


def describe_restorable(view: View, volume: PersistentVolume, now: dt.datetime) -> str:
    """Like ``describe_backup``, for data that is lost. A database's archive has more than its last backup."""
    health, target = backup_health(view, volume, now), read_target(view)
    archive = describe_archive(states.status_in(target, volume)) if target and health.state != states.OPTED_OUT else ""
    return f"{archive}, and {describe_backup(health, now)}" if archive else describe_backup(health, now)


def _describe_trial(last: CompletedBackup, trial: Attempt | None, now: dt.datetime) -> str:
    if trial is None or (awaits_trial(last, trial) and not trial.error):
        return "no trial restore yet"
    when = f"{age(trial.at, now)} ago"
    subject = "trial restore" if trial.last_backup in ("", last.id) else "trial restore of an earlier backup"
    if trial.error:
        return f"{subject} failed {when}"
    if trial.corrupt:
        return f"{subject} {when} found {trial.corrupt.describe(1)} corrupt, so use the backup command's copy"
    unchecked = f", but could not check {trial.unchecked.describe(1)}" if trial.unchecked else ""
    return f"{subject} passed {when}{unchecked}"


def backup_remedy(backup: BackupRecord, claim: PersistentVolumeClaim | None, volume: PersistentVolume | None) -> str:
    """Return the command that keeps files from changing during later backups, or "" if none is needed."""
    if not backup.changed or claim is None or volume is None or COMMAND in claim.metadata.annotations:
        return ""
    claimed = ClaimedVolume(claim.metadata.namespace, claim.metadata.name, volume)
    return _consistency_remedy(claimed, has_database=backup.has_changed_database)


def _consistency_remedy(claimed: ClaimedVolume, *, has_database: bool, had_command: bool = False) -> str:
    """Return the command after which the backups of a volume whose files change are consistent."""
    fs_type = layout_of(claimed.volume).fs_type
    if fs_type == BTRFS or (claimed.has_backup_command and not had_command):  # fixed since the last backup
        return f"orchestr8 volume backup {claimed.arguments}"
    if is_locally_provisioned(claimed.volume) and not fs_type:
        return f"orchestr8 volume move {claimed.arguments} --class disk --stop-pods  # its backups use snapshots"
    example = 'sqlite3 FILE ".backup FILE.bak"' if has_database else "COMMAND"
    return (
        f"orchestr8 annotate pvc {claimed.arguments} --overwrite {COMMAND}={quote(example)}"
        "  # a command that writes a consistent copy to the volume"
    )


def backup_problem(claimed: ClaimedVolume, health: BackupHealth, now: dt.datetime) -> Problem | None:
    if health.state not in _PROBLEMS:
        return None
    reason, fault, _ = _PROBLEMS[health.state]
    error = f": {health.error.rstrip('.')}" if health.error else ""
    remedy = f"orchestr8 volume backup {claimed.arguments}"
    last = health.last
    if health.state in (states.CHANGED, states.UNVERIFIED) and last is not None and last.changed:
        error += f"{'; ' if error else ': '}{last.changed.describe()} changed during the live copy"
        if health.state == states.CHANGED or last.has_changed_database:
            remedy = _consistency_remedy(claimed, has_database=last.has_changed_database, had_command=last.had_command)
    return Problem(
        reason=reason,
        cause=f"{fault}{error}; it has {describe_backup(health, now)}",
        hurts=claimed.subject,
        remedy=remedy,
    )


def backup_problems(view: View, now: dt.datetime) -> Iterator[Problem]:
    """Yield a problem for each affected claim, or a single problem if many claims are in the same state."""
    yield from velero.incomplete_backups(view)
    if (outage := read_outage(view)) is not None:
        yield Problem(
            reason="BackupTargetUnreachable",
            cause=f"the backup target cannot be reached, so nothing can be backed up or restored: {outage.error}",
            hurts=CLUSTER,
            remedy="orchestr8 backup target show  # then repair the target, or set another",
            since=outage.since,
        )
    by_state: dict[str, list[Problem]] = defaultdict(list)
    for claimed in claimed_volumes(view).values():
        health = backup_health(view, claimed.volume, now)
        if (problem := backup_problem(claimed, health, now)) is not None:
            by_state[health.state].append(problem)
        if (target := read_target(view)) and health.state != states.OPTED_OUT:
            yield from archive_problems(
                claimed.subject, claimed.arguments, states.status_in(target, claimed.volume), now
            )
    for state, problems in by_state.items():
        if len(problems) <= _LISTED_SEPARATELY:
            yield from problems
        else:
            reason, _, fault = _PROBLEMS[state]
            cause = f"{len(problems)} volumes {fault}. For example, {problems[0].hurts}: {problems[0].cause}"
            remedy = problems[0].remedy if state == states.CHANGED else "orchestr8 volume list"
            yield Problem(reason=reason, cause=cause, hurts=CLUSTER, remedy=remedy)


def backup_coverage(view: View, now: dt.datetime) -> dict[str, Any] | None:
    """Summarise the backups of all data in JSON-compatible form. Return None if there is no data."""
    by_claim = {"/".join(key): backup_health(view, each.volume, now) for key, each in claimed_volumes(view).items()}
    healths = by_claim.values()
    unprotected = all_unprotected(view)
    if not healths and not unprotected:
        return None
    counts = Counter(each.state for each in healths)
    counts.update(
        states.OPTED_OUT if each.reason in (EXCLUDED, TEMPORARY) else states.UNMANAGED
        for each in unprotected
        if (each.namespace, each.claim) not in claimed_volumes(view)
    )
    expected = counts.total() - counts[states.OPTED_OUT]
    if counts[states.NO_TARGET]:
        noun = "volume is" if expected == 1 else "volumes are"
        line = f"{expected} {noun} NOT backed up: set a target with `orchestr8 backup target set URL`"
    else:
        current = [each for each in healths if each.state == states.OK]
        parts = [f"{counts[states.OK]} of {expected} up to date"] if expected else []
        if until := min((each.saved_until for each in current if each.saved_until), default=None):
            live = sum(each.last.is_live_copy for each in current if each.last)
            parts[0] += f" (at most {age(until, now)} of writes at risk, {live} as a live copy)"
        others = {
            states.CHANGED: "changed during a live copy",
            states.UNREACHABLE: "in a target that cannot be reached",
            states.PENDING: "waiting for the first backup",
            states.UNMANAGED: "cannot be backed up",
            states.OPTED_OUT: "opted out",
        }
        line = ", ".join([*parts, *(f"{counts[state]} {words}" for state, words in others.items() if counts[state])])
    if target := read_target(view):
        claims = claimed_volumes(view).items()
        gaps = (describe_gap("/".join(key), states.status_in(target, each.volume)) for key, each in claims)
        line = "; ".join([line, *_describe_intervals(by_claim), *list(filter(None, gaps))[:_LISTED_SEPARATELY]])
    return {"states": dict(sorted(counts.items())), "line": line, "unprotected": msgspec.to_builtins(unprotected)}


def _describe_intervals(healths: Mapping[str, BackupHealth]) -> list[str]:
    """Name the claims whose continuous backups cost too much for the usual interval, the slowest first."""
    slow = sorted(
        (-each.interval_seconds, name)
        for name, each in healths.items()
        if each.interval_seconds and each.interval_seconds > PERIOD_SECONDS + UPLOAD_SECONDS
    )
    named = [f"{name} within {duration(-minus)}" for minus, name in slow[:_LISTED_SEPARATELY]]
    others = f" and {len(slow) - len(named)} more" if slow[len(named) :] else ""
    return [f"too costly to back up within 5m of a change: {', '.join(named)}{others}"] if slow else []
