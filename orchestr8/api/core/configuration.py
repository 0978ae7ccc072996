"""The ConfigMap and Secret kinds, which share their rules. Source: the Kubernetes API reference."""

from __future__ import annotations

import datetime as dt
import json
from collections.abc import Mapping
from typing import Annotated

from orchestr8.api.fields import about, always, change, empty, fill
from orchestr8.api.machinery.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.well_known import (
    BASIC_AUTH_SECRET,
    DOCKER_CFG_SECRET,
    DOCKER_CONFIG_JSON_SECRET,
    SERVICE_ACCOUNT_TOKEN_SECRET,
    TLS_SECRET,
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


def _config_map_row(config_map: ConfigMap, now: dt.datetime) -> list[Cell]:
    count = len(config_map.data) + len(config_map.binary_data)
    return [config_map.metadata.name, count, age(config_map.metadata.creation_timestamp, now)]


def _secret_row(secret: Secret, now: dt.datetime) -> list[Cell]:
    return [secret.metadata.name, secret.type or "", len(secret.data), age(secret.metadata.creation_timestamp, now)]


KINDS: tuple[Kind, ...] = (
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
)
