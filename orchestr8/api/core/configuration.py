"""Namespace, ConfigMap, Secret and ServiceAccount. Source: the Kubernetes API reference."""

from __future__ import annotations

import datetime as dt
import json
from collections.abc import Mapping
from typing import Annotated

from orchestr8.api.access.reviews import TokenRequest
from orchestr8.api.fields import ApiStruct, Time, about, always, change, empty, fill
from orchestr8.api.machinery.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.machinery.kind import STATUS, Kind, Subresource
from orchestr8.api.meta import LocalObjectReference, Object, ObjectMeta, ObjectReference, with_metadata
from orchestr8.api.pods import pod_security
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.well_known import (
    BASIC_AUTH_SECRET,
    DOCKER_CFG_SECRET,
    DOCKER_CONFIG_JSON_SECRET,
    SERVICE_ACCOUNT_TOKEN_SECRET,
    TLS_SECRET,
)


class NamespaceSpec(ApiStruct, frozen=True, kw_only=True):
    """NamespaceSpec lists the finalizers that must complete before a namespace is removed."""

    finalizers: Annotated[
        tuple[str, ...],
        about("Finalizers that must complete before the object is removed; until then it is marked for deletion."),
    ] = ()


class NamespaceCondition(ApiStruct, frozen=True, kw_only=True):
    """NamespaceCondition describes one aspect of the state of a namespace."""

    type: Annotated[str, about("Type of the condition.")] = always("")
    status: Annotated[str, about("True, False or Unknown.")] = always("")
    last_transition_time: Annotated[Time | None, about("Time of the last status change.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None


class NamespaceStatus(ApiStruct, frozen=True, kw_only=True):
    """NamespaceStatus reports whether a namespace is active or being deleted."""

    conditions: Annotated[
        tuple[NamespaceCondition, ...], about("Current conditions, one per type.", merge_key="type")
    ] = ()
    phase: Annotated[str | None, about("Active or Terminating.")] = None


class Namespace(Object, frozen=True, kw_only=True):
    """A Namespace is a scope for names. Deleting it deletes everything in it."""

    api_version: str = always("v1")
    kind: str = always("Namespace")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[NamespaceSpec, about("Desired state.")] = empty(NamespaceSpec)
    status: Annotated[NamespaceStatus, about("Observed state. Set by the system, not by users.")] = empty(
        NamespaceStatus
    )


class ConfigMap(Object, frozen=True, kw_only=True):
    """A ConfigMap holds configuration for pods as key-value pairs of text or binary data."""

    api_version: str = always("v1")
    kind: str = always("ConfigMap")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    binary_data: Annotated[dict[str, bytes], about("Binary values by key, base64-encoded.")] = {}
    data: Annotated[dict[str, str], about("Text values by key.")] = {}
    immutable: Annotated[bool | None, about("If true, the data can no longer be changed.", zero_matters=True)] = None


class Secret(Object, frozen=True, kw_only=True):
    """A Secret holds confidential data for pods, by key."""

    api_version: str = always("v1")
    kind: str = always("Secret")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    data: Annotated[dict[str, bytes], about("Values by key, base64-encoded.")] = {}
    immutable: Annotated[bool | None, about("If true, the data can no longer be changed.", zero_matters=True)] = None
    string_data: Annotated[dict[str, str], about("Plain-text values by key. Write-only: merged into data.")] = {}
    type: Annotated[str | None, about("Type of the secret data. Defaults to Opaque.")] = None


class ServiceAccount(Object, frozen=True, kw_only=True):
    """A ServiceAccount is an identity for the processes in pods."""

    api_version: str = always("v1")
    kind: str = always("ServiceAccount")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    automount_service_account_token: Annotated[
        bool | None, about("Whether an API token is mounted into pods automatically.", zero_matters=True)
    ] = None
    image_pull_secrets: Annotated[
        tuple[LocalObjectReference, ...], about("Secrets with registry credentials for pulling images.")
    ] = ()
    secrets: Annotated[
        tuple[ObjectReference, ...], about("Secrets that pods of this account may use.", merge_key="name")
    ] = ()


NAMESPACE_FINALIZER = "kubernetes"
NAMESPACE_NAME_LABEL = "kubernetes.io/metadata.name"


def default_namespace(namespace: Namespace) -> Namespace:
    meta = namespace.metadata
    if meta.name and meta.labels.get(NAMESPACE_NAME_LABEL) != meta.name:
        namespace = with_metadata(namespace, labels={**meta.labels, NAMESPACE_NAME_LABEL: meta.name})
    if NAMESPACE_FINALIZER not in namespace.spec.finalizers and meta.deletion_timestamp is None:
        finalizers = (*namespace.spec.finalizers, NAMESPACE_FINALIZER)
        namespace = change(namespace, spec=change(namespace.spec, finalizers=finalizers))
    return change(namespace, status=fill(namespace.status, phase="Active"))


def default_secret(secret: Secret) -> Secret:
    """Apply a Secret's defaults. ``stringData`` is write-only: its entries overwrite those of ``data``."""
    secret = fill(secret, type="Opaque")
    if not secret.string_data:
        return secret
    encoded = {key: text.encode() for key, text in secret.string_data.items()}
    return change(secret, data={**secret.data, **encoded}, string_data={})


DATA_BYTES = 1024 * 1024
# Required keys for each built-in Secret type.
_SECRET_KEYS: dict[str, tuple[str, ...]] = {
    DOCKER_CFG_SECRET: (".dockercfg",),
    DOCKER_CONFIG_JSON_SECRET: (".dockerconfigjson",),
    "kubernetes.io/ssh-auth": ("ssh-privatekey",),
    TLS_SECRET: ("tls.crt", "tls.key"),
}
_SERVICE_ACCOUNT_NAME = "kubernetes.io/service-account.name"


def check_config_map(errors: FieldErrors, config_map: ConfigMap) -> None:
    _check_keys(errors, config_map.data, "data")
    _check_keys(errors, config_map.binary_data, "binaryData")
    for key in sorted(config_map.data.keys() & config_map.binary_data.keys()):
        errors.invalid(f"binaryData.{key}", key, "duplicate of key present in data")
    size = sum(len(text.encode()) for text in config_map.data.values())
    if size + sum(map(len, config_map.binary_data.values())) > DATA_BYTES:
        errors.too_long("[]", DATA_BYTES)  # Kubernetes' path for the whole object


def check_config_map_update(errors: FieldErrors, old: ConfigMap, new: ConfigMap) -> None:
    if not old.immutable:
        return
    _check_still_immutable(errors, new.immutable)
    if old.data != new.data:
        errors.forbidden("data", "field is immutable when `immutable` is set")
    if old.binary_data != new.binary_data:
        errors.forbidden("binaryData", "field is immutable when `immutable` is set")


def check_secret(errors: FieldErrors, secret: Secret) -> None:
    _check_keys(errors, secret.data, "data")
    if sum(map(len, secret.data.values())) > DATA_BYTES:
        errors.too_long("data", DATA_BYTES)
    for key in _SECRET_KEYS.get(secret.type or "", ()):
        if key not in secret.data:
            errors.required(f"data[{key}]")
        elif key.startswith(".docker") and not _is_json(secret.data[key]):
            errors.invalid(f"data[{key}]", "<secret contents redacted>", "must be valid JSON")
    if secret.type == BASIC_AUTH_SECRET and not {"username", "password"} & secret.data.keys():
        errors.required("data[username]")
        errors.required("data[password]")
    if secret.type == SERVICE_ACCOUNT_TOKEN_SECRET and not secret.metadata.annotations.get(_SERVICE_ACCOUNT_NAME):
        errors.required(f"metadata.annotations[{_SERVICE_ACCOUNT_NAME}]")


def check_secret_update(errors: FieldErrors, old: Secret, new: Secret) -> None:
    if old.type != new.type:
        errors.invalid("type", new.type, "field is immutable")
    if not old.immutable:
        return
    _check_still_immutable(errors, new.immutable)
    if old.data != new.data:
        errors.forbidden("data", "field is immutable when `immutable` is set")


def _check_still_immutable(errors: FieldErrors, immutable: bool | None) -> None:
    if not immutable:
        errors.forbidden("immutable", "field is immutable when `immutable` is set")


def _check_keys(errors: FieldErrors, data: Mapping[str, object], path: str) -> None:
    for key in data:
        if problem := syntax.data_key(key):
            errors.invalid(f"{path}.{key}", key, problem)


def _is_json(data: bytes) -> bool:
    try:
        json.loads(data)
    except (ValueError, RecursionError):
        return False
    return True


def check_namespace(errors: FieldErrors, namespace: Namespace) -> None:
    for index, finalizer in enumerate(namespace.spec.finalizers):
        if problem := syntax.qualified_name(finalizer):
            errors.invalid(f"spec.finalizers[{index}]", finalizer, problem)
    for mode in pod_security.MODES:
        name = f"{pod_security.PREFIX}{mode}"
        errors.one_of(f"metadata.labels[{name}]", namespace.metadata.labels.get(name), pod_security.LEVELS)


def _namespace_row(namespace: Namespace, now: dt.datetime) -> list[Cell]:
    return [namespace.metadata.name, namespace.status.phase or "", age(namespace.metadata.creation_timestamp, now)]


def _config_map_row(config_map: ConfigMap, now: dt.datetime) -> list[Cell]:
    count = len(config_map.data) + len(config_map.binary_data)
    return [config_map.metadata.name, count, age(config_map.metadata.creation_timestamp, now)]


def _secret_row(secret: Secret, now: dt.datetime) -> list[Cell]:
    return [secret.metadata.name, secret.type or "", len(secret.data), age(secret.metadata.creation_timestamp, now)]


def _service_account_row(account: ServiceAccount, now: dt.datetime) -> list[Cell]:
    return [account.metadata.name, len(account.secrets), age(account.metadata.creation_timestamp, now)]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=Namespace,
        short_names=("ns",),
        namespaced=False,
        verbs=("create", "delete", "get", "list", "patch", "update", "watch"),
        subresources=(
            STATUS,
            Subresource(name="finalize", verbs=("update",)),
        ),
        level=0,
        selectable_fields={"status.phase": lambda obj: obj.status.phase},
        defaults=default_namespace,
        name_syntax=syntax.label,
        validate=check_namespace,
        columns=(NAME, Column("Status", "Active, or Terminating while its contents are being deleted."), AGE),
        row=_namespace_row,
    ),
    Kind(
        cls=ConfigMap,
        short_names=("cm",),
        level=0,
        validate=check_config_map,
        validate_update=check_config_map_update,
        columns=(NAME, Column("Data", "Number of entries.", type="string"), AGE),
        row=_config_map_row,
    ),
    Kind(
        cls=Secret,
        level=0,
        selectable_fields={"type": lambda obj: obj.type},
        defaults=default_secret,
        validate=check_secret,
        validate_update=check_secret_update,
        columns=(NAME, Column("Type", "Type of the secret data."), Column("Data", "Number of entries."), AGE),
        row=_secret_row,
    ),
    Kind(
        cls=ServiceAccount,
        short_names=("sa",),
        subresources=(
            Subresource(
                name="token",
                kind="TokenRequest",
                group="authentication.k8s.io",
                cls=TokenRequest,
                verbs=("create",),
            ),
        ),
        level=0,
        columns=(NAME, Column("Secrets", "Number of secrets."), AGE),
        row=_service_account_row,
    ),
)
