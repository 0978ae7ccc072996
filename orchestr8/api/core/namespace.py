"""The Namespace kind. Source: the Kubernetes API reference."""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.fields import ApiStruct, Time, about, always, change, empty, fill
from orchestr8.api.machinery.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.machinery.kind import STATUS, Kind, Subresource
from orchestr8.api.meta import Object, ObjectMeta, with_metadata
from orchestr8.api.pods import pod_security
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors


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


def check_namespace(errors: FieldErrors, namespace: Namespace) -> None:
    for index, finalizer in enumerate(namespace.spec.finalizers):
        if problem := syntax.qualified_name(finalizer):
            errors.invalid(f"spec.finalizers[{index}]", finalizer, problem)
    for mode in pod_security.MODES:
        name = f"{pod_security.PREFIX}{mode}"
        errors.one_of(f"metadata.labels[{name}]", namespace.metadata.labels.get(name), pod_security.LEVELS)


def _namespace_row(namespace: Namespace, now: dt.datetime) -> list[Cell]:
    return [namespace.metadata.name, namespace.status.phase or "", age(namespace.metadata.creation_timestamp, now)]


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
)
