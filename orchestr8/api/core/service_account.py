"""The ServiceAccount kind. Source: the Kubernetes API reference."""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.access.reviews import TokenRequest
from orchestr8.api.fields import about, always, empty
from orchestr8.api.machinery.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.machinery.kind import Kind, Subresource
from orchestr8.api.meta import LocalObjectReference, Object, ObjectMeta, ObjectReference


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


def _service_account_row(account: ServiceAccount, now: dt.datetime) -> list[Cell]:
    return [account.metadata.name, len(account.secrets), age(account.metadata.creation_timestamp, now)]


KINDS: tuple[Kind, ...] = (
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
