"""RuntimeClass: a named container runtime. Source: the Kubernetes API reference, node.k8s.io/v1.

Nodes run every container with the host's OCI runtime. A class with any other handler is accepted, but its pods never
start.
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.fields import ApiStruct, Quantity, about, always, empty
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.pods.placement import Toleration
from orchestr8.api.pods.placement_validation import check_toleration
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_labels

GROUP = "node.k8s.io"
HANDLERS = ("crun", "runc")  # names of Podman's default runtimes


class Overhead(ApiStruct, frozen=True, kw_only=True):
    """Overhead lists the resources that a pod uses in addition to its containers."""

    pod_fixed: Annotated[dict[str, Quantity], about("Resources that each pod uses in addition to its containers.")] = {}


class Scheduling(ApiStruct, frozen=True, kw_only=True):
    """Scheduling selects the nodes that have the runtime."""

    node_selector: Annotated[dict[str, str], about("Labels that the node must have.", atomic=True)] = {}
    tolerations: Annotated[tuple[Toleration, ...], about("Taints that the pods tolerate.")] = ()


class RuntimeClass(Object, frozen=True, kw_only=True):
    """A RuntimeClass names a container runtime that pods can request."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("RuntimeClass")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    handler: Annotated[str, about("Name of the runtime on the nodes.")] = always("")
    overhead: Annotated[Overhead | None, about("Resources that a pod uses in addition to its containers.")] = None
    scheduling: Annotated[
        Scheduling | None, about("Selects the nodes that have the runtime. Defaults to all nodes.")
    ] = None


def check_runtime_class(errors: FieldErrors, runtime_class: RuntimeClass) -> None:
    if not runtime_class.handler:
        errors.required("handler")
    elif problem := syntax.label(runtime_class.handler):
        errors.invalid("handler", runtime_class.handler, problem)
    for name, amount in (runtime_class.overhead.pod_fixed if runtime_class.overhead is not None else {}).items():
        if not quantity.is_valid(amount) or quantity.parse(amount) < 0:
            errors.invalid(f"overhead.podFixed[{name}]", amount, "must be a quantity of 0 or more, such as 64Mi")
    if runtime_class.scheduling is not None:
        check_labels(errors, runtime_class.scheduling.node_selector, "scheduling.nodeSelector")
        for index, toleration in enumerate(runtime_class.scheduling.tolerations):
            check_toleration(errors, toleration, f"scheduling.tolerations[{index}]")


def check_runtime_class_update(errors: FieldErrors, old: RuntimeClass, new: RuntimeClass) -> None:
    if old.handler != new.handler:
        errors.invalid("handler", new.handler, "field is immutable")


def _runtime_class_row(runtime_class: RuntimeClass, now: dt.datetime) -> list[Cell]:
    return [runtime_class.metadata.name, runtime_class.handler, age(runtime_class.metadata.creation_timestamp, now)]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=RuntimeClass,
        namespaced=False,
        validate=check_runtime_class,
        validate_update=check_runtime_class_update,
        columns=(NAME, Column("Handler", "Name of the runtime on the nodes."), AGE),
        row=_runtime_class_row,
    ),
)
