"""Defaults of pods and of the pod templates in workloads. Source: the Kubernetes reference page "Pod"."""

from __future__ import annotations

from typing import TypeVar

from orchestr8.api.fields import change, fill
from orchestr8.api.images import names
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.content_cache import cached_by_content
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import (
    Container,
    DownwardAPIVolumeFile,
    EmptyDirVolumeSource,
    EnvVar,
    EnvVarSource,
    Lifecycle,
    LifecycleHandler,
    Pod,
    PodSecurityContext,
    PodSpec,
    PodTemplateSpec,
    Probe,
    ResourceRequirements,
    Volume,
    VolumeProjection,
)
from orchestr8.api.pods.resources import in_nanos, peak_amounts, qos_class
from orchestr8.api.pods.token_volume import TOKEN_SECONDS, VOLUME_FILE_MODE, has_token_volume, with_token_volume
from orchestr8.api.storage.volume_validation import default_claim_spec
from orchestr8.api.well_known import MEMORY_PRESSURE_TAINT, NOT_READY_TAINT, UNREACHABLE_TAINT

C = TypeVar("C", bound=Container)
S = TypeVar("S", EnvVarSource, DownwardAPIVolumeFile)

# Taints for which the server adds tolerations, or did in an earlier version.
_SERVER_TOLERATIONS = (NOT_READY_TAINT, UNREACHABLE_TAINT, MEMORY_PRESSURE_TAINT)


def default_pod(pod: Pod) -> Pod:
    spec, qos = _default_spec_and_qos(pod.spec)
    return change(pod, spec=spec, status=fill(pod.status, phase="Pending", qos_class=qos))


@cached_by_content
def _default_spec_and_qos(spec: PodSpec) -> tuple[PodSpec, str]:
    """Return the fully defaulted spec and its QoS class."""
    spec = with_pod_only_defaults(default_pod_spec(spec))
    spec = change(
        spec,
        containers=tuple(_default_requests(container) for container in spec.containers),
        init_containers=tuple(_default_requests(container) for container in spec.init_containers),
    )
    spec = change(spec, resources=_default_pod_resources(spec))
    if (spec.termination_grace_period_seconds or 0) < 0:
        spec = change(spec, termination_grace_period_seconds=1)
    return spec, qos_class(Pod(spec=spec))


def carry_over_pod(old: Pod, new: Pod) -> Pod:
    """Return ``new`` with the fields that the server added at creation and that ``new`` omits."""
    before, spec = old.spec, new.spec
    spec = fill(
        spec,
        priority=before.priority,
        priority_class_name=before.priority_class_name,
        preemption_policy=before.preemption_policy,
        service_account_name=before.service_account_name,
        service_account=before.service_account,
    )
    named = {each.key for each in spec.tolerations}
    if given := [each for each in before.tolerations if each.key in _SERVER_TOLERATIONS and each.key not in named]:
        spec = change(spec, tolerations=(*spec.tolerations, *given))
    return change(new, spec=with_token_volume(spec) if has_token_volume(before) else spec)


def default_template(template: PodTemplateSpec) -> PodTemplateSpec:
    return change(template, spec=default_pod_spec(template.spec))


def default_pod_spec(spec: PodSpec) -> PodSpec:
    spec = fill(
        spec,
        dns_policy="ClusterFirst",
        restart_policy="Always",
        scheduler_name="default-scheduler",
        security_context=PodSecurityContext(),
        termination_grace_period_seconds=30,
        service_account_name=spec.service_account,
    )
    if spec.service_account is not None:  # the deprecated field always mirrors serviceAccountName
        spec = change(spec, service_account=spec.service_account_name)
    spec = fill(spec, service_account=spec.service_account_name)
    return change(
        spec,
        containers=tuple(map(_default_container, spec.containers)),
        init_containers=tuple(map(_default_container, spec.init_containers)),
        ephemeral_containers=tuple(map(_default_container, spec.ephemeral_containers)),
        volumes=tuple(_default_volume(volume) for volume in spec.volumes),
    )


def with_pod_only_defaults(spec: PodSpec) -> PodSpec:
    """Apply the defaults that pods get but templates do not: service links, and host ports for hostNetwork."""
    spec = fill(spec, enable_service_links=True)
    if not spec.host_network:
        return spec
    return change(
        spec,
        containers=tuple(map(_with_host_ports, spec.containers)),
        init_containers=tuple(map(_with_host_ports, spec.init_containers)),
    )


def pull_policy(image: str) -> str:
    """Return Always for the tag latest or no tag, and IfNotPresent for any other tag, a digest or an invalid name."""
    try:
        return "Always" if "@" not in image and names.parse(image).tag == "latest" else "IfNotPresent"
    except names.InvalidImageName:
        return "IfNotPresent"


def _default_container(container: C) -> C:
    container = fill(
        container,
        image_pull_policy=pull_policy(container.image or ""),
        termination_message_path="/dev/termination-log",
        termination_message_policy="File",
        resources=ResourceRequirements(),
    )
    return change(
        container,
        ports=tuple(fill(port, protocol="TCP") for port in container.ports),
        env=tuple(_default_env(variable) for variable in container.env),
        liveness_probe=_default_probe(container.liveness_probe),
        readiness_probe=_default_probe(container.readiness_probe),
        startup_probe=_default_probe(container.startup_probe),
        lifecycle=_default_lifecycle(container.lifecycle),
    )


def _with_host_ports(container: Container) -> Container:
    return change(container, ports=tuple(fill(port, host_port=port.container_port) for port in container.ports))


def _default_env(variable: EnvVar) -> EnvVar:
    return (
        variable
        if variable.value_from is None
        else change(variable, value_from=_default_selectors(variable.value_from))
    )


def _default_selectors(source: S) -> S:
    if source.field_ref is not None:
        source = change(source, field_ref=fill(source.field_ref, api_version="v1"))
    if source.resource_field_ref is not None:  # a divisor of 0 is treated as 1
        source = change(source, resource_field_ref=fill(source.resource_field_ref, divisor="0"))
    return source


def _default_probe(probe: Probe | None) -> Probe | None:
    if probe is None:
        return None
    probe = fill(probe, timeout_seconds=1, period_seconds=10, success_threshold=1, failure_threshold=3)
    if probe.http_get is not None:
        probe = change(probe, http_get=fill(probe.http_get, path="/", scheme="HTTP"))
    if probe.grpc is not None and probe.grpc.service is None:
        probe = change(probe, grpc=change(probe.grpc, service=""))
    return probe


def _default_lifecycle(lifecycle: Lifecycle | None) -> Lifecycle | None:
    if lifecycle is None:
        return None
    return change(
        lifecycle, post_start=_default_handler(lifecycle.post_start), pre_stop=_default_handler(lifecycle.pre_stop)
    )


def _default_handler(handler: LifecycleHandler | None) -> LifecycleHandler | None:
    if handler is None or handler.http_get is None:
        return handler
    return change(handler, http_get=fill(handler.http_get, path="/", scheme="HTTP"))


def _default_volume(volume: Volume) -> Volume:
    if volume == Volume(name=volume.name):  # no source at all
        return change(volume, empty_dir=EmptyDirVolumeSource())
    if volume.secret is not None:
        volume = change(volume, secret=fill(volume.secret, default_mode=VOLUME_FILE_MODE))
    if volume.config_map is not None:
        volume = change(volume, config_map=fill(volume.config_map, default_mode=VOLUME_FILE_MODE))
    if volume.downward_api is not None:
        files = change(volume.downward_api, items=tuple(map(_default_selectors, volume.downward_api.items)))
        volume = change(volume, downward_api=fill(files, default_mode=VOLUME_FILE_MODE))
    if volume.projected is not None:
        projected = fill(volume.projected, default_mode=VOLUME_FILE_MODE)
        volume = change(volume, projected=change(projected, sources=tuple(map(_default_projection, projected.sources))))
    if volume.ephemeral is not None and (template := volume.ephemeral.volume_claim_template) is not None:
        template = change(fill(template, metadata=ObjectMeta()), spec=default_claim_spec(template.spec))
        volume = change(volume, ephemeral=change(volume.ephemeral, volume_claim_template=template))
    if volume.image is not None:
        volume = change(volume, image=fill(volume.image, pull_policy=pull_policy(volume.image.reference or "")))
    if volume.host_path is not None and volume.host_path.type is None:
        volume = change(volume, host_path=change(volume.host_path, type=""))
    return volume


def _default_requests(container: Container) -> Container:
    """Default a container's missing requests to its limits. This applies to pods only, not to templates."""
    resources = container.resources
    if resources is None or not resources.limits.keys() - resources.requests.keys():
        return container
    return change(container, resources=change(resources, requests={**resources.limits, **resources.requests}))


def _default_pod_resources(spec: PodSpec) -> ResourceRequirements | None:
    """Default the pod-level requests of a pod with pod-level limits to its containers' requests, or the limits."""
    pod_resources = spec.resources
    if pod_resources is None or not pod_resources.limits:
        return pod_resources
    peak = peak_amounts(spec, _shared_requests)
    requests = {name: quantity.format_nanos(name, amount) for name, amount in peak.items()}
    return change(pod_resources, requests=pod_resources.limits | requests | pod_resources.requests)


def _shared_requests(container: Container) -> dict[str, int]:
    """Return the container's CPU and memory requests. Invalid quantities are left for validation to report."""
    requests = container.resources.requests if container.resources is not None else {}
    return in_nanos({name: requests[name] for name in ("cpu", "memory") if quantity.is_valid(requests.get(name, ""))})


def _default_projection(source: VolumeProjection) -> VolumeProjection:
    if (files := source.downward_api) is not None:
        source = change(source, downward_api=change(files, items=tuple(map(_default_selectors, files.items))))
    token = source.service_account_token
    return (
        source if token is None else change(source, service_account_token=fill(token, expiration_seconds=TOKEN_SECONDS))
    )
