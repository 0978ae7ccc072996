"""Turn an earlier version of an object into the body of the request that restores it. Pure."""

from __future__ import annotations

from itertools import product

from orchestr8.api.apply.last_applied import LAST_APPLIED
from orchestr8.api.operation import CLAIM
from orchestr8.api.storage.trash_messages import UNDELETE, UNDELETE_APPROVAL
from orchestr8.api.storage.volume import AWAITS_RESTORE
from orchestr8.api.well_known import HOST_APPROVALS
from orchestr8.manifests import export
from orchestr8.manifests.user_fields import Document, with_server_part
from orchestr8.store.view import View


def update_body(earlier: Document, live: Document) -> Document:
    body = _with_records(with_server_part(export.with_assigned(export.as_manifest(earlier), live), live), earlier)
    if export.built_in_kind(live) != CLAIM:
        return body
    is_same = earlier["metadata"].get("uid") == live["metadata"].get("uid")
    return _with_own_undelete_marks(_with_live_volume(body, live, is_same=is_same), live)


def creation_body(earlier: Document, view: View) -> Document:
    manifest = _with_records(export.as_manifest(earlier), earlier)
    if owners := existing_owners(earlier, view):
        manifest["metadata"]["ownerReferences"] = owners
    return manifest


def existing_owners(document: Document, view: View) -> list[Document]:
    """Return the references to owners that still exist. Any other would trigger garbage collection again."""

    def exists(owner: Document) -> bool:
        group, namespace = owner["apiVersion"].rpartition("/")[0], document["metadata"].get("namespace", "")
        keys = product((owner["kind"], f"{owner['kind']}.{group}"), (namespace, ""), (owner["name"],))
        return any((found := view.stored(*key)) is not None and found.obj.metadata.uid == owner["uid"] for key in keys)

    return [owner for owner in document["metadata"].get("ownerReferences") or () if exists(owner)]


def _with_own_undelete_marks(claim: Document, live: Document) -> Document:
    """Keep the live claim's marks, because a change to them would look like a revert of its data."""
    marks, metadata = (UNDELETE, UNDELETE_APPROVAL, AWAITS_RESTORE), dict(claim["metadata"])
    annotations = {key: value for key, value in metadata.pop("annotations", {}).items() if key not in marks}
    annotations |= {key: value for key, value in live["metadata"].get("annotations", {}).items() if key in marks}
    return {**claim, "metadata": metadata | ({"annotations": annotations} if annotations else {})}


def _with_live_volume(claim: Document, live: Document, *, is_same: bool) -> Document:
    """A claim's spec is immutable, apart from two fields. Those of a deleted claim do not apply to its successor."""
    mutable = ("resources", "volumeAttributesClassName") if is_same else ()
    spec = {name: each for name, each in live["spec"].items() if name not in mutable}
    return claim | {"spec": spec | {name: each for name, each in claim["spec"].items() if name in mutable}}


def _with_records(document: Document, earlier: Document) -> Document:
    """Copy two annotations of the earlier version that are not part of a manifest.

    The next `apply` needs the last applied version in order to remove fields, and admission restores only the approvals
    of host names that the request has.
    """
    metadata, before = document["metadata"], earlier["metadata"].get("annotations") or {}
    annotations = {key: text for key, text in metadata.pop("annotations", {}).items() if key != HOST_APPROVALS}
    annotations |= {key: before[key] for key in (LAST_APPLIED, HOST_APPROVALS) if key in before}
    return document | {"metadata": metadata | ({"annotations": annotations} if annotations else {})}
