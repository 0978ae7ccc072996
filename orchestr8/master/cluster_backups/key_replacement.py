"""Removes from a restored state every credential that an intruder with root knew and that the cluster can create again.

The CA is not part of the state. The restore gives the cluster a new one that is unrelated to the old, which ends every
certificate, token and dashboard session. This module handles the rest, and lists what only the owner can change.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

import msgspec

from orchestr8.api.application import STORED_KIND as APPLICATION_KIND
from orchestr8.api.application import Application
from orchestr8.api.cluster.node import Node
from orchestr8.api.core.configuration import Secret
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.fields import change
from orchestr8.api.meta import with_metadata
from orchestr8.api.operation import STORED_KIND as OPERATION_KIND
from orchestr8.api.storage import replication
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import BOOTSTRAP_TOKEN_SECRET, SERVICE_ACCOUNT_TOKEN_SECRET, TLS_SECRET
from orchestr8.applications.databases.objects import ENGINE_LABEL
from orchestr8.applications.public_host import PUBLIC_NAME, TOKEN_KEY
from orchestr8.backup import key_sync
from orchestr8.backup.ownership import OWNED
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.errors import from_code
from orchestr8.master.access import application_writers, trust_record
from orchestr8.master.access.operation_requests import is_sealed, operations_in, sealed
from orchestr8.master.ingress import classic as ingress
from orchestr8.master.ingress.acme.certificate_orders import HOSTS_ANNOTATION, issuer_of
from orchestr8.master.ingress.acme.dns01.state import STATE_SECRET
from orchestr8.master.notifications.channels import SECRET_TYPE as CHANNEL_SECRET
from orchestr8.master.sources import record as sources
from orchestr8.master.state.batches import key_of, put
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.state.concealment import reconcealed
from orchestr8.master.volume_rules.backup_target import TARGET_KEY, read_target, target_writes
from orchestr8.master.volume_rules.former_targets import (
    FORMER_FIELD,
    FORMER_MAX,
    FormerTarget,
    address_for_key,
    former_targets,
)
from orchestr8.store.command import Delete, Put, Txn, encode_batch
from orchestr8.store.state import State
from orchestr8.store.view import View
from orchestr8.util.names import NameGenerator

_SYSTEM = TARGET_KEY.namespace
# The new CA would sign a request that an intruder has approved.
_REQUEST_KINDS = ("CertificateSigningRequest", "PodCertificateRequest")
_CONCEALING_KINDS = (APPLICATION_KIND, OPERATION_KIND, "ConfigMap")
_HELM_RELEASE = "helm.sh/release.v1"
_ADVICE_BY_TYPE = {
    TLS_SECRET: "TLS key; get a new certificate, and revoke this one",
    CHANNEL_SECRET: "alert channel; replace its URL or password",
    "kubernetes.io/dockerconfigjson": "registry login",
    "kubernetes.io/dockercfg": "registry login",
    "kubernetes.io/basic-auth": "login",
    "kubernetes.io/ssh-auth": "SSH key",
}


class OwnerTasks(msgspec.Struct, frozen=True, kw_only=True):
    """What is left to the owner. ``secrets`` says what each NAMESPACE/NAME holds, and ``webhooks`` has commands."""

    secrets: dict[str, str]
    users: list[str]
    webhooks: list[str]
    has_own_ingress_ca: bool


def list_owner_tasks(view: View) -> OwnerTasks:
    """Call this before ``replace_keys``."""
    target, logins = read_target(view), set()
    for source in sources.all_sources(view):
        if name := source.spec.secret:
            logins |= {(source.namespace, name), (_SYSTEM, f"git.{source.namespace}.{name}")}

    def describe(secret: Secret) -> str:
        key = secret.metadata.namespace, secret.metadata.name
        if target is not None and key == (_SYSTEM, target.secret):
            return "the backup target's keys; revoke the old ones first, because they can delete backups"
        if ENGINE_LABEL in secret.metadata.labels:
            return "database password; edit both keys, and restart the database and its clients"
        return "git login" if key in logins else _ADVICE_BY_TYPE.get(secret.type or "", "")

    kept = (each for each in view.list(Secret) if each.data and each.type != _HELM_RELEASE)
    own = _generated_names(view)
    return OwnerTasks(
        secrets={
            f"{each.metadata.namespace}/{each.metadata.name}": describe(each)
            for each in kept
            if not _is_generated(each, own)
        },
        users=sorted({each.common_name for each in trust_record.read(view).issued}),
        webhooks=[
            f"{each.full_name}: repeat its `deploy` command"
            if each.application
            else f"{each.full_name}: repeat its `source add` command with --replace"
            for each in sources.all_sources(view)
        ],
        has_own_ingress_ca=any(_is_signed_by_cluster(each) for each in view.list(Secret)),
    )


def replace_keys(state: State, key: RecoveryKey, names: NameGenerator, now: dt.datetime) -> None:
    """Make ``key`` the recovery key, move the backups to its directory, and remove the other credentials."""
    _replace_recovery_key(state, key, names, now)
    for write in list(_credential_writes(state.view(), names)):
        _apply(state, write)
    for source in sources.all_sources(state.view()):
        _apply(state, *sources.write(state.view(), msgspec.structs.replace(source, webhook_digest=""), "").writes)


def _replace_recovery_key(state: State, key: RecoveryKey, names: NameGenerator, now: dt.datetime) -> None:
    view = state.view()
    old, target, former = key_sync.shared_key(view), read_target(view), former_targets(view)
    sealed_operations = {each.obj.metadata.uid for each in operations_in(view) if is_sealed(view, each)}
    sealed_applications = {
        each.obj.metadata.uid for each in _applications(view) if application_writers.sealed_writer(view, each)
    }
    _apply(state, *key_sync.publish_key(view, key, names.uid(), now).writes)
    if target is not None:
        _apply(state, *target_writes(view, address_for_key(target.address, key), target.secret, names, now, OWNED))
    if old is None:
        return
    if target is not None and (secret := view.get(Secret, _SYSTEM, key_sync.KEY_NAME)):
        former = [FormerTarget(target.address, old.text(), now), *former][:FORMER_MAX]
        _apply(state, put(change(secret, data={**secret.data, FORMER_FIELD: msgspec.json.encode(former)})))
    for stored in [each for kind in _CONCEALING_KINDS for each in view.stored_list(kind)]:
        if (encoded := reconcealed(stored.json, old, key)) != stored.json:
            _apply(state, Put(stored.key, encoded))
    for operation in list(operations_in(view)):
        if operation.obj.metadata.uid in sealed_operations:
            _apply(state, put(sealed(view, operation).obj))
    for application in _applications(view):
        if application.obj.metadata.uid in sealed_applications:
            _apply(state, put(application_writers.resealed(view, application).obj))


def _applications(view: View) -> list[Application]:
    objects = (each.obj for each in view.stored_list(APPLICATION_KIND))
    return [Application.of(each) for each in objects if isinstance(each, CustomObject)]


def _credential_writes(view: View, names: NameGenerator) -> Iterator[Put | Delete]:
    """Yield the changes. The leader fills in or creates again what they remove."""
    yield from (Delete(each.key) for kind in _REQUEST_KINDS for each in view.stored_list(kind))
    for node in view.list(Node):  # the nodes would accept a lost host's WireGuard key until it has rejoined
        if (overlay := node.status.overlay) is not None and overlay.keys:
            yield put(change(node, status=change(node.status, overlay=change(overlay, keys=()))))
    deleted = _deleted_names(view)
    for secret in view.list(Secret):
        meta = secret.metadata
        name = meta.name if meta.namespace == _SYSTEM else ""
        if secret.type == BOOTSTRAP_TOKEN_SECRET or name in deleted or _is_signed_by_cluster(secret):
            yield Delete(key_of(secret))
        elif secret.type == SERVICE_ACCOUNT_TOKEN_SECRET:
            yield put(change(secret, data={field: value for field, value in secret.data.items() if field != "token"}))
        elif issuer_of(secret) == "acme":  # it keeps serving until the new order, which may have to wait for DNS
            yield put(with_metadata(secret, annotations={**meta.annotations, HOSTS_ANNOTATION: ""}))
        elif name == PUBLIC_NAME:
            yield put(change(secret, data={**secret.data, TOKEN_KEY: names.random_bytes(32).hex().encode()}))
        elif name == trust_record.KEY.name:
            yield put(trust_record.with_record(secret, trust_record.Record(revoked=trust_record.read(view).revoked)))


def _deleted_names(view: View) -> set[str]:
    """Return the Secrets in kube-system that the leader creates again with new contents."""
    names = {ingress.CA_SEED, *(replication.secret_name(each.metadata.name) for each in view.list(PersistentVolume))}
    acme = cluster_settings(view).spec.ingress.acme
    # An external binding may be valid for only one account.
    return names if acme is not None and acme.external_account_binding else names | {ingress.ACCOUNT}


def _generated_names(view: View) -> set[str]:
    return _deleted_names(view) | {key_sync.KEY_NAME, trust_record.KEY.name, PUBLIC_NAME, STATE_SECRET}


def _is_generated(secret: Secret, own_names: set[str]) -> bool:
    meta = secret.metadata
    if meta.namespace == _SYSTEM and (meta.name in own_names or ingress.POD_LABEL in meta.labels):
        return True
    return secret.type in (BOOTSTRAP_TOKEN_SECRET, SERVICE_ACCOUNT_TOKEN_SECRET) or issuer_of(secret) != "user"


def _is_signed_by_cluster(secret: Secret) -> bool:
    return issuer_of(secret) == "cluster"


def _apply(state: State, *writes: Put | Delete) -> None:
    (result,) = state.apply(encode_batch([Txn("", (), writes)]))
    if result.error:
        raise from_code(result.error, result.message)
