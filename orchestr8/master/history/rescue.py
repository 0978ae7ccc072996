"""Cancel the deletion of a claim that pods still use. Pure.

The Kubernetes API cannot do that, because a deletion timestamp is immutable. Creating the claim again would have to
stop its pods first. Until its protection finalizer is removed, though, nothing has happened to the claim's volume, so
`revert` writes the claim to the store without the timestamp.
"""

from __future__ import annotations

from itertools import product

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.machinery.deletion import FOREGROUND_FINALIZER, ORPHAN_FINALIZER
from orchestr8.api.meta import OwnerReference, with_metadata
from orchestr8.api.storage.claim import PROTECTION, PersistentVolumeClaim
from orchestr8.store.command import Key
from orchestr8.store.view import View


def rescuable_claim(view: View, key: Key) -> PersistentVolumeClaim | None:
    """Return the object if it is a claim whose deletion can still be cancelled."""
    claim = view.get(PersistentVolumeClaim, key.namespace, key.name) if key.kind == "PersistentVolumeClaim" else None
    if claim is None or claim.metadata.deletion_timestamp is None or PROTECTION not in claim.metadata.finalizers:
        return None
    namespace = view.get(Namespace, "", key.namespace)
    return claim if namespace is not None and namespace.metadata.deletion_timestamp is None else None


def without_deletion(view: View, claim: PersistentVolumeClaim) -> PersistentVolumeClaim:
    """Return the claim as it was. It loses the owners that are going away, or it would be collected again."""
    meta = claim.metadata

    def stays(owner: OwnerReference) -> bool:
        kinds = (owner.kind, f"{owner.kind}.{owner.api_version.rpartition('/')[0]}")
        found = (view.stored(kind, namespace, owner.name) for kind, namespace in product(kinds, (meta.namespace, "")))
        owners = (each.obj.metadata for each in found if each is not None)
        return any(each.uid == owner.uid and each.deletion_timestamp is None for each in owners)

    return with_metadata(
        claim,
        deletion_timestamp=None,
        deletion_grace_period_seconds=None,
        finalizers=tuple(each for each in meta.finalizers if each not in (FOREGROUND_FINALIZER, ORPHAN_FINALIZER)),
        owner_references=tuple(filter(stays, meta.owner_references)),
    )
