"""Does to a test's own MinIO what an intruder with the backup target's keys would do."""

from __future__ import annotations

import datetime as dt
import io
import secrets
import time
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from minio import Minio
from minio.deleteobjects import DeleteObject
from minio.error import S3Error

from tests.support.backup.minio_server import LOCKED, MinioServer


class Intrusion(NamedTuple):
    """``before`` is a whole second after every earlier write and before the first damage, as --at needs it."""

    before: dt.datetime
    refused_deletions: int


def next_second() -> dt.datetime:
    """Return a whole second that separates earlier writes from later ones, also for a server that rounds times."""
    second = dt.datetime.now(dt.UTC).replace(microsecond=0) + dt.timedelta(seconds=1)
    time.sleep(second.timestamp() + 1 - time.time())
    return second


def wreck_bucket(server: MinioServer, bucket: str = LOCKED, *, deletes_versions: bool = True) -> Intrusion:
    """Overwrite and delete every object, and plant a snapshot and an index in every repository.

    With ``deletes_versions``, also remove the default retention, and every version and delete marker that MinIO lets
    go. That leaves nothing in a bucket without object lock.
    """
    before, refused = next_second(), 0
    with server.client() as client:
        versions = server.versions(bucket)
        keys = {key for key, _ in versions}
        if deletes_versions:
            if _has_object_lock(client, bucket):
                client.delete_object_lock_config(bucket)
            refused = _delete(client, bucket, [DeleteObject(*each) for each in versions])
        repositories = [key.removesuffix("config") for key in keys if key.endswith("/config")]
        planted = [f"{each}{kind}/{secrets.token_hex(32)}" for each in repositories for kind in ("snapshots", "index")]
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda key: client.put_object(bucket, key, io.BytesIO(b"pay us"), 6), [*keys, *planted]))
        assert not _delete(client, bucket, [DeleteObject(key) for key in keys])
    return Intrusion(before, refused)


def _has_object_lock(client: Minio, bucket: str) -> bool:
    try:
        client.get_object_lock_config(bucket)
    except S3Error as error:
        assert error.code == "ObjectLockConfigurationNotFoundError", error
        return False
    return True


def _delete(client: Minio, bucket: str, objects: list[DeleteObject]) -> int:
    """Return the number of refusals."""
    return len(list(client.remove_objects(bucket, objects, bypass_governance_mode=True)))
