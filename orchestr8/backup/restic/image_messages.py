"""The streams with which the leader has a node back up and restore loaded images.

All images share one repository, so that restic stores a common layer once. A backup holds the blobs of one image, and
has the digest of its manifest in place of a volume's UID. Closing a stream stops the work.
"""

from __future__ import annotations

import datetime as dt

from orchestr8.api.images.loaded_image import ImageBlob
from orchestr8.backup.restic.messages import ListRequest
from orchestr8.rpc.methods import Empty, RpcStream
from orchestr8.rpc.service import MASTERS

IMAGE_REPOSITORY = "images"


class ImageBackupRequest(ListRequest, frozen=True, kw_only=True):
    blobs: tuple[ImageBlob, ...]  # the manifest comes first


class ImagePruneRequest(ListRequest, frozen=True, kw_only=True):
    """Keeps the newest backup of each manifest digest in ``keep``, and every backup made after ``cutoff``."""

    keep: tuple[str, ...]
    cutoff: dt.datetime


IMAGE_BACKUP_CREATE = RpcStream[ImageBackupRequest, None, Empty]("image.backup.create", MASTERS)
IMAGE_BACKUP_RESTORE = RpcStream[ImageBackupRequest, None, Empty]("image.backup.restore", MASTERS)
# responds with the manifest digests that still have a backup
IMAGE_BACKUP_PRUNE = RpcStream[ImagePruneRequest, None, list[str]]("image.backup.prune", MASTERS)
