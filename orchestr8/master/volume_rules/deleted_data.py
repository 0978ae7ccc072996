"""Decide whether a claim may have the data of a deleted volume. Pure.

The data belongs to the namespace whose UID its trash entry records. A claim in any other namespace of that name needs
an approval, and so does a claim for an entry without a UID. Only `revert` issues approvals. An approval is a MAC,
because users write a claim's annotations, also through templates and through masters of earlier releases.
"""

from __future__ import annotations

import hmac

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.trash_entry import TrashOrigin
from orchestr8.api.storage.trash_messages import UNDELETE_APPROVAL
from orchestr8.backup.key_sync import shared_key
from orchestr8.store.view import View


def is_in_owning_namespace(view: View, origin: TrashOrigin) -> bool:
    """Return whether the namespace that the data was deleted from still exists."""
    namespace = view.get(Namespace, "", origin.namespace)
    return namespace is not None and bool(origin.namespace_uid) and namespace.metadata.uid == origin.namespace_uid


def approval(view: View, namespace_name: str, deleted_claim_uid: str) -> str:
    """Return the value that gives the present namespace a deleted claim's data, or "" if it cannot be computed yet."""
    namespace, key = view.get(Namespace, "", namespace_name), shared_key(view)
    if namespace is None or key is None or not deleted_claim_uid:
        return ""
    message = f"orchestr8 undelete {namespace.metadata.uid} {deleted_claim_uid}"
    return hmac.new(key.secret, message.encode(), "sha256").hexdigest()


def may_undelete(view: View, claim: PersistentVolumeClaim, origin: TrashOrigin) -> bool:
    """Return whether the claim may have the data of a deleted claim with the same namespace and name."""
    expected = approval(view, claim.metadata.namespace, origin.claim_uid)
    given = claim.metadata.annotations.get(UNDELETE_APPROVAL, "")
    is_approved = bool(expected) and hmac.compare_digest(given.encode(), expected.encode())
    return is_approved or is_in_owning_namespace(view, origin)
