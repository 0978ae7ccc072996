"""Validation and table columns for pods and pod templates. Most fields of an existing pod are immutable."""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.devices.pod_claim_validation import check_resource_claims
from orchestr8.api.machinery.columns import AGE, NAME, NONE, Cell, Column, age
from orchestr8.api.machinery.content_cache import cached_by_content
from orchestr8.api.machinery.kind import STATUS, Kind, Subresource, proxy
from orchestr8.api.pods.confinement import check_confinement
from orchestr8.api.pods.container_validation import check_container, check_ids
from orchestr8.api.pods.defaults import carry_over_pod, default_pod
from orchestr8.api.pods.gated_pods import check_narrowed_nodes, with_nodes_of
from orchestr8.api.pods.placement_validation import check_placement
from orchestr8.api.pods.pod import Binding, Container, Eviction, Pod, PodSpec, PodTemplateSpec
from orchestr8.api.pods.resize import check_pod_resources, check_resize_policies
from orchestr8.api.pods.summary import pod_restarts, pod_summary
from orchestr8.api.pods.volume_validation import check_volumes
from orchestr8.api.storage.volume_validation import check_claim_spec
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_annotations, check_labels
from orchestr8.errors import Cause
from orchestr8.limits import SECONDS_MAX

_MUTABLE = (
    "`spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,"
    "`spec.tolerations` (only additions to existing tolerations),"
    "`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)"
)


def check_pod(errors: FieldErrors, pod: Pod) -> None:
    check_pod_spec(errors, pod.spec, "spec")


def check_new_pod(errors: FieldErrors, pod: Pod) -> None:
    if pod.spec.ephemeral_containers:
        errors.forbidden("spec.ephemeralContainers", "cannot be set on create")


def check_template(errors: FieldErrors, template: PodTemplateSpec, path: str) -> None:
    check_labels(errors, template.metadata.labels, f"{path}.metadata.labels")
    check_annotations(errors, template.metadata.annotations, f"{path}.metadata.annotations")
    check_pod_spec(errors, template.spec, f"{path}.spec")
    if template.spec.ephemeral_containers:
        errors.forbidden(f"{path}.spec.ephemeralContainers", "ephemeral containers not allowed in pod template")


def check_pod_spec(errors: FieldErrors, spec: PodSpec, path: str) -> None:
    if path == "spec":
        errors.include(_spec_causes(spec))
    else:
        _check_spec(errors, spec, path)


@cached_by_content
def _spec_causes(spec: PodSpec) -> tuple[Cause, ...]:
    errors = FieldErrors()
    _check_spec(errors, spec, "spec")
    return errors.causes


def _check_spec(errors: FieldErrors, spec: PodSpec, path: str) -> None:
    check_volumes(errors, spec.volumes, f"{path}.volumes")
    for index, volume in enumerate(spec.volumes):
        template = volume.ephemeral.volume_claim_template if volume.ephemeral is not None else None
        if template is not None:
            check_claim_spec(errors, template.spec, f"{path}.volumes[{index}].ephemeral.volumeClaimTemplate.spec")
    _check_containers(errors, spec, path)
    errors.one_of(f"{path}.restartPolicy", spec.restart_policy, ("Always", "OnFailure", "Never"), optional=False)
    if (deadline := spec.active_deadline_seconds) is not None and not 1 <= deadline <= SECONDS_MAX:
        errors.invalid(f"{path}.activeDeadlineSeconds", deadline, f"must be between 1 and {SECONDS_MAX}, inclusive")
    _check_names(errors, spec, path)
    _check_dns(errors, spec, path)
    check_placement(errors, spec, path)
    check_resource_claims(errors, spec, path)
    check_confinement(errors, spec, path)
    check_resize_policies(errors, spec, path)
    if spec.resources is not None:
        check_pod_resources(errors, spec, f"{path}.resources")
    context = spec.security_context
    if context is not None:
        field_path = f"{path}.securityContext"
        check_ids(
            errors,
            field_path,
            runAsUser=context.run_as_user,
            runAsGroup=context.run_as_group,
            fsGroup=context.fs_group,
        )
        for index, group in enumerate(context.supplemental_groups):
            check_ids(errors, field_path, **{f"supplementalGroups[{index}]": group})
    for index, gate in enumerate(spec.scheduling_gates):
        if problem := syntax.qualified_name(gate.name):
            errors.invalid(f"{path}.schedulingGates[{index}].name", gate.name, problem)
    for index, readiness in enumerate(spec.readiness_gates):
        if problem := syntax.qualified_name(readiness.condition_type):
            errors.invalid(f"{path}.readinessGates[{index}].conditionType", readiness.condition_type, problem)


def _check_containers(errors: FieldErrors, spec: PodSpec, path: str) -> None:
    if not spec.containers:
        errors.required(f"{path}.containers")
    volumes = {volume.name for volume in spec.volumes}
    names: set[str] = set()
    host_ports: set[tuple[str, str, int]] = set()
    for field, containers in (("initContainers", spec.init_containers), ("containers", spec.containers)):
        for index, container in enumerate(containers):
            item_path = f"{path}.{field}[{index}]"
            check_container(errors, container, item_path, volumes)
            if container.name and container.name in names:
                errors.duplicate(f"{item_path}.name", container.name)
            names.add(container.name)
            used_ports = host_ports if field == "containers" else set()  # init containers run sequentially
            _check_host_ports(errors, container, item_path, bool(spec.host_network), used_ports)
            if field == "initContainers":
                _check_init(errors, container, item_path)


def _check_host_ports(
    errors: FieldErrors, container: Container, path: str, host_network: bool, used_ports: set[tuple[str, str, int]]
) -> None:
    for index, port in enumerate(container.ports):
        if not port.host_port:
            continue
        item_path = f"{path}.ports[{index}].hostPort"
        if host_network and port.host_port != port.container_port:
            errors.invalid(item_path, port.host_port, "must match `containerPort` when `hostNetwork` is true")
        claim = (port.protocol or "TCP", port.host_ip or "", port.host_port)
        if claim in used_ports:
            errors.duplicate(item_path, port.host_port)
        used_ports.add(claim)


def _check_init(errors: FieldErrors, container: Container, path: str) -> None:
    errors.one_of(f"{path}.restartPolicy", container.restart_policy, ("Always", "OnFailure", "Never"))
    if container.is_sidecar:  # sidecars may have all of these
        return
    for name, value in (
        ("lifecycle", container.lifecycle),
        ("livenessProbe", container.liveness_probe),
        ("readinessProbe", container.readiness_probe),
        ("startupProbe", container.startup_probe),
    ):
        if value is not None:
            errors.forbidden(f"{path}.{name}", "may not be set for init containers without restartPolicy=Always")


def _check_names(errors: FieldErrors, spec: PodSpec, path: str) -> None:
    for field, name, check in (
        ("nodeName", spec.node_name, syntax.subdomain),
        ("serviceAccountName", spec.service_account_name, syntax.subdomain),
        ("priorityClassName", spec.priority_class_name, syntax.subdomain),
        ("runtimeClassName", spec.runtime_class_name, syntax.subdomain),
        ("hostname", spec.hostname, syntax.label),
        ("subdomain", spec.subdomain, syntax.label),
    ):
        if name and (problem := check(name)):
            errors.invalid(f"{path}.{field}", name, problem)
    for index, alias in enumerate(spec.host_aliases):
        item_path = f"{path}.hostAliases[{index}]"
        if problem := syntax.address(alias.ip):
            errors.invalid(f"{item_path}.ip", alias.ip, problem)
        for position, hostname in enumerate(alias.hostnames):
            if problem := syntax.subdomain(hostname):
                errors.invalid(f"{item_path}.hostnames[{position}]", hostname, problem)


def _check_dns(errors: FieldErrors, spec: PodSpec, path: str) -> None:
    policies = ("ClusterFirst", "ClusterFirstWithHostNet", "Default", "None")
    errors.one_of(f"{path}.dnsPolicy", spec.dns_policy, policies)
    config = spec.dns_config
    if spec.dns_policy == "None" and (config is None or not config.nameservers):
        errors.required(f"{path}.dnsConfig.nameservers", "must provide at least one nameserver when dnsPolicy is None")
    if config is None:
        return
    if len(config.nameservers) > 3:
        errors.invalid(
            f"{path}.dnsConfig.nameservers", list(config.nameservers), "must not have more than 3 nameservers"
        )
    for index, server in enumerate(config.nameservers):
        if problem := syntax.address(server):
            errors.invalid(f"{path}.dnsConfig.nameservers[{index}]", server, problem)
    for index, domain in enumerate(config.searches):
        if problem := syntax.search_domain(domain):
            errors.invalid(f"{path}.dnsConfig.searches[{index}]", domain, problem)
    for index, option in enumerate(config.options):
        if not option.name:
            errors.required(f"{path}.dnsConfig.options[{index}].name")


def check_pod_update(errors: FieldErrors, old: Pod, new: Pod) -> None:
    _check_deadline_update(errors, old.spec.active_deadline_seconds, new.spec.active_deadline_seconds)
    before, after = (
        {msgspec.structs.replace(each, toleration_seconds=None) for each in pod.spec.tolerations} for pod in (old, new)
    )
    if not before <= after:
        errors.forbidden("spec.tolerations", "existing toleration can not be modified except its tolerationSeconds")
    if not set(new.spec.scheduling_gates) <= set(old.spec.scheduling_gates):
        errors.forbidden("spec.schedulingGates", "only deletion is allowed")
    fixed = _with_mutable_parts_of(old.spec, new.spec)
    if old.spec.scheduling_gates:
        check_narrowed_nodes(errors, old.spec, new.spec)
        fixed = with_nodes_of(old.spec, fixed)
    if fixed != old.spec:
        errors.forbidden("spec", f"pod updates may not change fields other than {_MUTABLE}")


def _check_deadline_update(errors: FieldErrors, old: int | None, new: int | None) -> None:
    path = "spec.activeDeadlineSeconds"
    if new is None and old is not None:
        errors.invalid(path, new, "must not update from a positive integer to nil value")
    elif new is not None and old is not None and new > old:
        errors.invalid(path, new, f"must be less than or equal to previous value {old}")


def _with_mutable_parts_of(old: PodSpec, new: PodSpec) -> PodSpec:
    """Return ``new`` with all mutable fields taken from ``old``."""
    return msgspec.structs.replace(
        new,
        containers=_with_images_of(old.containers, new.containers),
        init_containers=_with_images_of(old.init_containers, new.init_containers),
        active_deadline_seconds=old.active_deadline_seconds,
        tolerations=old.tolerations,
        scheduling_gates=old.scheduling_gates,
    )


def _with_images_of(old: tuple[Container, ...], new: tuple[Container, ...]) -> tuple[Container, ...]:
    if len(old) != len(new):
        return new
    return tuple(msgspec.structs.replace(after, image=before.image) for before, after in zip(old, new, strict=True))


def check_pod_binding(errors: FieldErrors, binding: Binding) -> None:
    if binding.target.kind not in (None, "", "Node"):
        errors.not_supported("target.kind", binding.target.kind, ("Node",))
    if not binding.target.name:
        errors.required("target.name")


def _pod_row(pod: Pod, now: dt.datetime) -> list[Cell]:
    status = pod_summary(pod)
    restarts, last_restart = pod_restarts(pod)
    restarts_text = f"{restarts} ({age(last_restart, now)} ago)" if restarts and last_restart else str(restarts)
    conditions = {condition.type: condition.status for condition in pod.status.conditions}
    gates = [gate.condition_type for gate in pod.spec.readiness_gates]
    open_gates = sum(conditions.get(gate) == "True" for gate in gates)
    return [
        pod.metadata.name,
        f"{status.ready}/{status.total}",
        status.reason,
        restarts_text,
        age(pod.metadata.creation_timestamp, now),
        pod.status.pod_ip or NONE,
        pod.spec.node_name or NONE,
        pod.status.nominated_node_name or NONE,
        f"{open_gates}/{len(gates)}" if gates else NONE,
    ]


KINDS: tuple[Kind, ...] = (
    Kind(cls=Binding, verbs=("create",), level=2, validate=check_pod_binding),
    Kind(
        cls=Pod,
        short_names=("po",),
        categories=("all",),
        subresources=(
            STATUS,
            Subresource(name="binding", kind="Binding", cls=Binding, verbs=("create",)),
            Subresource(name="eviction", kind="Eviction", group="policy", cls=Eviction, verbs=("create",)),
            Subresource(name="log", kind="Pod", verbs=("get",)),
            Subresource(name="exec", kind="PodExecOptions", verbs=("create", "get")),
            Subresource(name="attach", kind="PodAttachOptions", verbs=("create", "get")),
            Subresource(name="portforward", kind="PodPortForwardOptions", verbs=("create", "get")),
            proxy("PodProxyOptions"),
            Subresource(name="ephemeralcontainers"),
            Subresource(name="resize"),
        ),
        level=0,
        generation=True,
        selectable_fields={
            "spec.nodeName": lambda obj: obj.spec.node_name,
            "spec.restartPolicy": lambda obj: obj.spec.restart_policy,
            "spec.schedulerName": lambda obj: obj.spec.scheduler_name,
            "spec.serviceAccountName": lambda obj: obj.spec.service_account_name,
            "spec.hostNetwork": lambda obj: "true" if obj.spec.host_network else "false",
            "status.phase": lambda obj: obj.status.phase,
            "status.podIP": lambda obj: obj.status.pod_ip,
            "status.podIPs": lambda obj: obj.status.pod_ip,
            "status.nominatedNodeName": lambda obj: obj.status.nominated_node_name,
        },
        defaults=default_pod,
        carry_over=carry_over_pod,
        validate=check_pod,
        validate_new=check_new_pod,
        validate_update=check_pod_update,
        columns=(
            NAME,
            Column("Ready", "Number of ready containers out of the total."),
            Column("Status", "State of the pod, or the reason why it is not running."),
            Column("Restarts", "Number of container restarts, and time since the last restart."),
            AGE,
            Column("IP", "IP address of the pod.", priority=1),
            Column("Node", "Node that runs the pod.", priority=1),
            Column("Nominated Node", "Node on which other pods are being preempted for this pod.", priority=1),
            Column("Readiness Gates", "Number of satisfied readiness gates out of the total.", priority=1),
        ),
        row=_pod_row,
    ),
)
