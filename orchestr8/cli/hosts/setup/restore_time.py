"""`--restore URL --at TIME`, which returns an S3 target to an earlier time, and the advice to use it."""

from __future__ import annotations

import contextlib
import datetime as dt
import shlex
from pathlib import Path

import msgspec

from orchestr8.backup.protocols import TargetFailed
from orchestr8.backup.restic.address import CLUSTER_REPOSITORY
from orchestr8.backup.restic.messages import Repository
from orchestr8.backup.versions import revert
from orchestr8.backup.versions.bucket import Bucket, BucketRepository
from orchestr8.cli.options.times import format_time
from orchestr8.cli.output import printing
from orchestr8.cli.output.wrapping import echo
from orchestr8.errors import BadRequest, NotFound
from orchestr8.master.volume_rules.backup_lock import BackupLock

_NAMED_MAX = 5


def copy_of_past(repository: Repository, at: dt.datetime, directory: Path) -> Repository:
    """Download the cluster's repository as it was, so that a wrong time or key is found before anything is written."""
    bucket = Bucket(repository.address, repository.credentials)
    if not bucket.keeps_versions():
        raise BadRequest(
            "--at needs a bucket that keeps old versions, and this one does not. If its versioning was suspended, "
            "enable it again. Otherwise omit --at"
        )
    if not revert.download(BucketRepository(bucket, CLUSTER_REPOSITORY), at, directory / CLUSTER_REPOSITORY):
        raise NotFound(f"the target has no files from before {format_time(at)}: check its address and --at")
    return msgspec.structs.replace(repository, address=directory.as_uri(), credentials={})


def revert_target(address: str, credentials: dict[str, str], at: dt.datetime, lock: BackupLock | None) -> None:
    echo(f"returning the target to {format_time(at)}; its later versions are kept")
    period = dt.timedelta(days=lock.kept_days) if lock and lock.days else None
    try:
        done = revert.revert(Bucket(address, credentials), at, period)
    except TargetFailed as error:
        raise TargetFailed(
            f"cannot return the target to that time: {error.message.rstrip('.')}. --at needs keys that may write. No "
            "version was deleted, so you can repeat the command"
        ) from error
    echo(f"{sum(each.copied for each in done)} files brought back, {sum(each.hidden for each in done)} hidden")
    if damaged_at := min((each.damaged_at for each in done if each.damaged_at), default=None):
        printing.print_warnings([f"the target was already damaged at that time. {_advice(damaged_at)}"])
    if incomplete := [each.path for each in done if each.missing]:
        others = f" and {len(incomplete) - _NAMED_MAX} more" if len(incomplete) > _NAMED_MAX else ""
        names = ", ".join(incomplete[:_NAMED_MAX]) + others
        printing.print_warnings([f"some files of that time no longer exist in {names}. A later time may be complete"])


def describe_damage(address: str, credentials: dict[str, str], *, is_thorough: bool) -> str:
    """Return advice if backups were overwritten or deleted but their versions remain, and otherwise ""."""
    with contextlib.suppress(TargetFailed):  # the keys may not be allowed to list versions
        bucket = Bucket(address, credentials)
        if bucket.keeps_versions() and (damaged_at := revert.find_damage(bucket, is_thorough=is_thorough)):
            return _advice(damaged_at)
    return ""


def _advice(damaged_at: dt.datetime) -> str:
    time = format_time(damaged_at)
    return (
        f"Backups in the bucket were overwritten or deleted at {time}. To restore from its old versions, pass "
        f"--at {shlex.quote(time)}, or an earlier time if an intruder was there before"
    )
