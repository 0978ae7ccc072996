"""Recognize what operations create for themselves, although they write in their requester's name. Pure."""

from __future__ import annotations

import re

from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import Object
from orchestr8.api.operation import CLAIM, GROUP
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.well_known import BUNDLE_PART, INSPECT_IMAGES

_REHEARSAL_NAMESPACE = re.compile(r"-rehearsal-[a-z0-9]{5}\Z")


def is_scratch(obj: Object) -> bool:
    """Return whether the object only serves a release, an upload, a backup or a database's maintenance."""
    owners = {(each.api_version.rpartition("/")[0], each.kind) for each in obj.metadata.owner_references}
    return (
        (GROUP, "Operation") in owners
        or (isinstance(obj, Pod | PersistentVolumeClaim) and ("", CLAIM) in owners)
        or (isinstance(obj, Pod) and INSPECT_IMAGES in obj.metadata.annotations)
        or (isinstance(obj, Secret) and obj.type == BUNDLE_PART)
    )


def is_rehearsal(namespace: str) -> bool:
    """A user could choose such a name too, so the namespace's history is kept, and shown on request."""
    return _REHEARSAL_NAMESPACE.search(namespace) is not None
