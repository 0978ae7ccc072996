"""ReplicationController and PodTemplate, from the core group. Source: the Kubernetes API reference."""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.fields import ApiStruct, Int32, Int64, about, always, change, empty, fill
from orchestr8.api.machinery.columns import AGE, NAME, TEMPLATE, Cell, Column, age, labels_text, template_cells
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.meta import LabelSelector, Object, ObjectMeta, with_metadata
from orchestr8.api.pods.defaults import default_template
from orchestr8.api.pods.pod import PodTemplateSpec
from orchestr8.api.pods.pod_validation import check_template
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.workloads.replicas import SCALE, WorkloadCondition
from orchestr8.api.workloads.template_validation import check_selected_template


class ReplicationControllerCondition(WorkloadCondition, frozen=True, kw_only=True):
    """ReplicationControllerCondition describes one aspect of the state of a ReplicationController."""


class ReplicationControllerSpec(ApiStruct, frozen=True, kw_only=True):
    """ReplicationControllerSpec describes the desired state of a ReplicationController."""

    min_ready_seconds: Annotated[Int32 | None, about("Seconds that a pod must be ready to count as available.")] = None
    replicas: Annotated[Int32 | None, about("Desired number of pods.", zero_matters=True)] = None
    selector: Annotated[
        dict[str, str], about("Labels of the pods that it manages. Defaults to the template's labels.", atomic=True)
    ] = {}
    template: Annotated[PodTemplateSpec, about("Template of the pods to create.")] = empty(PodTemplateSpec)


class ReplicationControllerStatus(ApiStruct, frozen=True, kw_only=True):
    """ReplicationControllerStatus describes the observed state of a ReplicationController."""

    available_replicas: Annotated[Int32 | None, about("Number of pods that have been ready for minReadySeconds.")] = (
        None
    )
    conditions: Annotated[
        tuple[ReplicationControllerCondition, ...], about("Current conditions, one per type.", merge_key="type")
    ] = ()
    fully_labeled_replicas: Annotated[Int32 | None, about("Number of pods that have all the template's labels.")] = None
    observed_generation: Annotated[Int64 | None, about("Generation of the spec that this status is based on.")] = None
    ready_replicas: Annotated[Int32 | None, about("Number of ready pods.")] = None
    replicas: Annotated[Int32, about("Current number of pods.")] = always(0)


class ReplicationController(Object, frozen=True, kw_only=True):
    """A ReplicationController keeps a number of identical pods running. It is the predecessor of ReplicaSet."""

    api_version: str = always("v1")
    kind: str = always("ReplicationController")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[ReplicationControllerSpec, about("Desired state.")] = empty(ReplicationControllerSpec)
    status: Annotated[ReplicationControllerStatus, about("Observed state. Set by the system, not by users.")] = empty(
        ReplicationControllerStatus
    )


class PodTemplate(Object, frozen=True, kw_only=True):
    """A PodTemplate is a stored pod template from which other programs create pods."""

    api_version: str = always("v1")
    kind: str = always("PodTemplate")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    template: Annotated[PodTemplateSpec, about("Template of the pods to create.")] = empty(PodTemplateSpec)


def default_replication_controller(controller: ReplicationController) -> ReplicationController:
    spec = fill(controller.spec, replicas=1)
    labels = spec.template.metadata.labels
    if labels and not spec.selector:
        spec = change(spec, selector=labels)
    if labels and not controller.metadata.labels:
        controller = with_metadata(controller, labels=labels)
    return change(controller, spec=change(spec, template=default_template(spec.template)))


def default_pod_template(pod_template: PodTemplate) -> PodTemplate:
    return change(pod_template, template=default_template(pod_template.template))


def check_replication_controller(errors: FieldErrors, controller: ReplicationController) -> None:
    spec = controller.spec
    errors.at_least("spec.replicas", spec.replicas, 0)
    errors.at_least("spec.minReadySeconds", spec.min_ready_seconds, 0)
    selector = LabelSelector(match_labels=spec.selector) if spec.selector else None
    check_selected_template(errors, selector, spec.template)


def check_pod_template(errors: FieldErrors, pod_template: PodTemplate) -> None:
    check_template(errors, pod_template.template, "template")


def _replication_controller_row(controller: ReplicationController, now: dt.datetime) -> list[Cell]:
    return [
        controller.metadata.name,
        controller.spec.replicas or 0,
        controller.status.replicas,
        controller.status.ready_replicas or 0,
        age(controller.metadata.creation_timestamp, now),
        *template_cells(controller.spec.template),
        labels_text(controller.spec.selector),
    ]


def _pod_template_row(pod_template: PodTemplate, now: dt.datetime) -> list[Cell]:
    template = pod_template.template
    return [pod_template.metadata.name, *template_cells(template), labels_text(template.metadata.labels)]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=ReplicationController,
        short_names=("rc",),
        categories=("all",),
        subresources=(STATUS, SCALE),
        generation=True,
        selectable_fields={"status.replicas": lambda obj: str(obj.status.replicas)},
        defaults=default_replication_controller,
        validate=check_replication_controller,
        columns=(
            NAME,
            Column("Desired", "Desired number of pods.", type="integer"),
            Column("Current", "Current number of pods.", type="integer"),
            Column("Ready", "Number of ready pods.", type="integer"),
            AGE,
            *TEMPLATE,
        ),
        row=_replication_controller_row,
    ),
    Kind(
        cls=PodTemplate,
        generation=True,
        defaults=default_pod_template,
        validate=check_pod_template,
        columns=(
            NAME,
            Column("Containers", "Names of the containers in the template."),
            Column("Images", "Images of the containers in the template."),
            Column("Pod Labels", "Labels of the pods in the template."),
        ),
        row=_pod_template_row,
    ),
)
