"""Decides which writes the backup target needs, and which of them revoke someone's access. Pure.

The target needs the changes of users. It does not need what a restored cluster works out again by itself, such as
statuses, events, leases and the pods of controllers, so a cluster that nobody changes uploads nothing.
"""

from __future__ import annotations

from typing import Any

import msgspec

from orchestr8.api.access.rbac import ClusterRole, ClusterRoleBinding, Role, RoleBinding
from orchestr8.api.cluster.settings import ClusterSettings
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.meta import Object
from orchestr8.api.well_known import BOOTSTRAP_TOKEN_SECRET, SERVICE_ACCOUNT_TOKEN_SECRET
from orchestr8.master.access import trust_record
from orchestr8.master.sources.record import is_record, source_in
from orchestr8.master.state.record_keys import LOGOUTS, NOTIFIED_PREFIX
from orchestr8.master.volume_rules.backup_target import TARGET_KEY
from orchestr8.master.volume_rules.image_backups import RECORD_KEY as IMAGES_KEY
from orchestr8.store.command import Key
from orchestr8.store.view import Change

SERVICE_ACCOUNT_PREFIX = "system:serviceaccount:"
_AUTOSCALER = f"{SERVICE_ACCOUNT_PREFIX}kube-system:horizontal-pod-autoscaler"
_TRANSIENT_KINDS = frozenset({"Event", "Lease", "Endpoints", "EndpointSlice"})
_LEADER_ANNOTATION = "control-plane.alpha.kubernetes.io/leader"  # older controllers use it as their lease
_REVOKED_BY_DELETION = frozenset(
    {"Namespace", "Node", "ServiceAccount", "Role", "ClusterRole", "RoleBinding", "ClusterRoleBinding"}
)
ACCESS_KINDS = _REVOKED_BY_DELETION | {"Secret", "ConfigMap", "ClusterSettings"}


def needs_copy(change: Change) -> bool:
    """Return whether a restore from an earlier state would lose a user's change, a credential or a host."""
    key, before, after = change.key, change.before, change.after
    if key.kind in _TRANSIENT_KINDS:
        return False
    if not _is_user(change.author) and not _is_record(key):
        return key.kind == "Node" and (before is None or after is None)
    return before is None or after is None or _content(key, before.obj) != _content(key, after.obj)


def is_revocation(change: Change) -> bool:
    """Return whether a restore from an earlier state would give someone access again."""
    key = change.key
    if key.kind not in ACCESS_KINDS:
        return False
    before, after = (each.obj if each is not None else None for each in (change.before, change.after))
    if key == trust_record.KEY:
        old, new = (trust_record.record_in(each if isinstance(each, Secret) else None) for each in (before, after))
        return old.revoked != new.revoked
    if key == LOGOUTS:
        return True
    if before is None or before.metadata.deletion_timestamp is not None:
        return False
    if after is None or after.metadata.deletion_timestamp is not None:
        return key.kind in _REVOKED_BY_DELETION or bool(_grants(key, before))
    remaining = _grants(key, after)
    return any(each not in remaining for each in _grants(key, before))


def _is_user(author: str) -> bool:
    if author.startswith(SERVICE_ACCOUNT_PREFIX):
        return author != _AUTOSCALER
    return bool(author) and not author.startswith("system:")


def _is_record(key: Key) -> bool:
    """The masters store credentials and many of their users' settings without naming an author."""
    if key.kind == "ConfigMap" and key.namespace == TARGET_KEY.namespace:
        return key not in (TARGET_KEY, IMAGES_KEY) and not key.name.startswith(NOTIFIED_PREFIX)
    return key.kind == "Secret"


def _content(key: Key, obj: Object) -> tuple[Any, ...]:
    meta = obj.metadata
    annotations = {name: text for name, text in meta.annotations.items() if name != _LEADER_ANNOTATION}
    if isinstance(obj, ConfigMap) and is_record(key) and (source := source_in(obj)) is not None:
        fields = msgspec.structs.asdict(source) | {"requested": None}
    else:
        fields = dict(obj.content) if isinstance(obj, CustomObject) else msgspec.structs.asdict(obj)
    fields |= {"metadata": None, "status": None}
    return meta.labels, annotations, meta.finalizers, meta.owner_references, meta.deletion_timestamp, fields


def _grants(key: Key, obj: Object) -> tuple[object, ...]:
    """Return the parts of an object that give access."""
    match obj:
        case Role() | ClusterRole():
            return obj.rules
        case RoleBinding() | ClusterRoleBinding():
            return obj.subjects
        case ClusterSettings():
            return obj.spec.authentication.jwt
        case Secret() if obj.type in (BOOTSTRAP_TOKEN_SECRET, SERVICE_ACCOUNT_TOKEN_SECRET):
            return (obj.type,)
        case ConfigMap() if is_record(key) and (source := source_in(obj)) is not None:
            return (source.webhook_digest,)
    return ()
