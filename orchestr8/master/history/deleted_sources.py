"""Decide whether the revert of a namespace may bring back a git source that was deleted with it. Pure.

A source keeps its owner. If it passed to the user who reverts, anyone who can push to the repository would gain that
user's permissions. That user also controls the new namespace and its Secrets, so only the owner or an administrator may
start the source again.
"""

from __future__ import annotations

import datetime as dt
from typing import NamedTuple

import msgspec

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.encoding import codec
from orchestr8.manifests.user_fields import Document
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.owners import new_owner
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.history.entry import HistoryEntry
from orchestr8.master.sources import record
from orchestr8.master.sources.record import Source
from orchestr8.pki.revocations import Revocations
from orchestr8.store.view import View

SOURCE = "Source"  # the kind that a revert shows


class Reverter(NamedTuple):
    """The user who reverts, the revocations in force, and the time."""

    identity: Identity
    revoked: Revocations
    now: dt.datetime


def deleted_source(entry: HistoryEntry, namespace_uid: str) -> Source | None:
    """Return the source in a deleted record, if it belonged to this very namespace."""
    config_map = codec.decode(entry.key.kind, entry.before)
    assert isinstance(config_map, ConfigMap)
    is_owned = any(each.uid == namespace_uid for each in config_map.metadata.owner_references)
    return record.source_in(config_map) if is_owned else None


def source_refusal(source: Source, user: Reverter, view: View) -> str:
    """Return why the user cannot bring the source back, or ""."""
    owner = source.owner
    if source.status.stopped or owner.has_lost_access(view, user.revoked) or owner.removed_provider(view):
        return f"its owner {owner.user} has lost access to the cluster"
    if user.identity.user == owner.user:
        return ""
    if owner.login is not None:  # the masters have not followed the owner's groups since the deletion
        return f"only its owner {owner.user}, who uses single sign-on, can revert it"
    return "" if is_admin(user.identity, view) else f"only its owner {owner.user} or an administrator can revert it"


def restored_source(source: Source, user: Reverter, view: View, new_id: str) -> Source:
    """Return the source to store. Its webhook stays valid, and it does not repeat a release or a Job."""
    is_owner = user.identity.user == source.owner.user
    owner = new_owner(user.identity, view, user.now) if is_owner else source.owner
    return msgspec.structs.replace(source, id=new_id, owner=owner, requested=source.status.answered + 1)


def source_document(source: Source) -> Document:
    """Return the source as the diff shows it."""
    metadata = {"name": source.name, "namespace": source.namespace}
    spec = {**msgspec.to_builtins(source.spec), "owner": source.owner.user}
    return {"apiVersion": "orchestr8.io/v1", "kind": SOURCE, "metadata": metadata, "spec": spec}
