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


def enable_lock(bucket: Bucket, days: int, *, is_requested: bool, has_consent: bool) -> None:
    """Have new objects locked for ``days``. Raises CannotLock or TargetFailed, with the bucket's settings unchanged.

    A longer default retention is shortened only if this period ``is_requested``, and never in a shared bucket.
    """
    try:
        before = bucket.default_retention()
        if before is None:
            raise CannotLock(_explain_missing_support(bucket))
        present_days = compliance_days(before)
        is_too_short = present_days < days
        if is_too_short and not has_consent and bucket.is_shared():
            raise CannotLock(
                "the bucket may hold other data, whose new objects would be locked too. Use a bucket of its own, or "
                "pass --lock to accept that"
            )
        changes = is_too_short or (present_days > days and is_requested and not bucket.is_shared())
        if changes:
            set_default_days(bucket, days)
        try:
            _verify(bucket, days)
        except (CannotLock, TargetFailed):
            if changes:
                with contextlib.suppress(TargetFailed):
                    bucket.set_default_retention(before)
            raise
    except RequestRefused as refusal:
        raise CannotLock(f"{refusal.message.rstrip('.')}. {_PERMISSIONS}") from refusal


def disable_lock(bucket: Bucket, days: int) -> bool:
    """Remove the default retention of ``days``, unless others may rely on it. Return whether the bucket has none."""
    present = bucket.default_retention()
    if present is None or present.mode is None:
        return True
    if compliance_days(present) != days or bucket.is_shared():
        return False
    bucket.set_default_retention(ObjectLockConfig(None, None, None))
    return True


def set_default_days(bucket: Bucket, days: int) -> None:
    bucket.set_default_retention(ObjectLockConfig(COMPLIANCE, days, DAYS))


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
