"""Makes a bucket lock every new object, and proves that it does.

restic sends no retention with its uploads, so only the bucket's default retention locks them without a gap. That
setting applies to the whole bucket, and its locks cannot be lifted, so a shared bucket needs the user's consent.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import time

from minio.commonconfig import COMPLIANCE
from minio.objectlockconfig import DAYS, ObjectLockConfig

from orchestr8.backup.protocols import TargetFailed
from orchestr8.backup.restic.address import CLUSTER_REPOSITORY
from orchestr8.backup.s3 import RequestRefused
from orchestr8.backup.versions.bucket import Bucket, BucketRepository, compliance_days
from orchestr8.backup.versions.history import LOCK_TEST
from orchestr8.errors import BadRequest

_TEST_PAUSES_SECONDS = (1.0, 4.0, 10.0)  # a new setting takes some seconds to reach all of a provider's servers
_PERMISSIONS = (
    "The keys need s3:GetBucketObjectLockConfiguration, s3:PutBucketObjectLockConfiguration, s3:GetBucketVersioning, "
    "s3:ListBucketVersions, s3:GetObjectVersion, s3:GetObjectRetention, s3:PutObjectRetention and "
    "s3:DeleteObjectVersion"
)


class CannotLock(BadRequest):
    """The bucket or its keys do not allow a lock. The message says why, and what would."""


def enable_lock(bucket: Bucket, days: int, *, has_consent: bool) -> None:
    """Have new objects locked for at least ``days``. Raises CannotLock or TargetFailed, with the settings unchanged."""
    try:
        before = bucket.default_retention()
        if before is None:
            raise CannotLock(_explain_missing_support(bucket))
        is_too_short = compliance_days(before) < days
        if is_too_short and not has_consent and bucket.is_shared():
            raise CannotLock(
                "the bucket may hold other data, whose new objects would be locked too. Use a bucket of its own, or "
                "choose a period for the lock to accept that"
            )
        if is_too_short:
            set_default_days(bucket, days)
        try:
            _verify(bucket, days)
        except (CannotLock, TargetFailed):
            if is_too_short:
                with contextlib.suppress(TargetFailed):
                    bucket.set_default_retention(before)
            raise
    except RequestRefused as refusal:
        raise CannotLock(f"{refusal.message.rstrip('.')}. {_PERMISSIONS}") from refusal


def shorten_lock(bucket: Bucket, from_days: int, to_days: int) -> bool:
    """Shorten our default retention, or remove it for 0 days, unless others may rely on it. Return whether it is so."""
    present = bucket.default_retention()
    if present is None or compliance_days(present) <= to_days:
        return True
    if compliance_days(present) != from_days or bucket.is_shared():
        return False
    set_default_days(bucket, to_days)
    return True


def set_default_days(bucket: Bucket, days: int) -> None:
    bucket.set_default_retention(
        ObjectLockConfig(COMPLIANCE, days, DAYS) if days else ObjectLockConfig(None, None, None)
    )


def supports_lock(bucket: Bucket) -> bool:
    with contextlib.suppress(TargetFailed):
        return bucket.default_retention() is not None
    return False


def is_weakened(bucket: Bucket, days: int) -> bool:
    present = bucket.default_retention()
    return present is None or compliance_days(present) < days


def _explain_missing_support(bucket: Bucket) -> str:
    fix = "Use a bucket that was created with object lock"
    with contextlib.suppress(RequestRefused):
        if bucket.keeps_versions():
            return f"the bucket keeps old versions, but without object lock its keys can delete those too. {fix}"
    return f"the bucket does not support object lock. {fix}"


def _verify(bucket: Bucket, days: int) -> None:
    """Upload a file as restic would, and try what the leader, a restore and an intruder will do with it."""
    repository = BucketRepository(bucket, CLUSTER_REPOSITORY)
    for pause_seconds in (0.0, *_TEST_PAUSES_SECONDS):
        time.sleep(pause_seconds)
        expected = bucket.now() + dt.timedelta(days=days, minutes=-1)
        test = repository.write(LOCK_TEST, b"This file tested the lock.\n")
        repository.hide(LOCK_TEST)
        if (until := repository.locked_until(test)) and until >= expected:
            break
    else:
        raise CannotLock("the server accepts a default retention, but does not lock new objects. Use another provider")
    repository.lock(test, until.replace(microsecond=0) + dt.timedelta(seconds=1))
    with contextlib.suppress(RequestRefused):
        repository.remove([test])
    kept = [each for history in repository.histories([LOCK_TEST]) for each in history if each.id == test.id]
    if not kept:
        raise CannotLock("the server deleted a locked object when asked to. Use another provider")
    repository.read(kept[0])
