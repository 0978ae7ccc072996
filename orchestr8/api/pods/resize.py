"""Validate changes to a running pod: resizing CPU and memory, and adding ephemeral containers.

Source: Kubernetes, "Resize CPU and Memory Resources assigned to Containers" (limitations).
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from orchestr8.api.machinery import quantity
from orchestr8.api.pods.container_validation import check_container, check_resources
from orchestr8.api.pods.pod import Container, EphemeralContainer, Pod, PodSpec, ResourceRequirements
from orchestr8.api.pods.resources import qos_class
from orchestr8.api.validation.field_errors import FieldErrors

RESIZABLE = ("cpu", "memory")
POLICIES = ("NotRequired", "RestartContainer")


def resized(old: Pod, new: Pod) -> Pod:
    """Return ``old`` with the pod-level resources, container resources and resize policies of ``new``."""
    spec = msgspec.structs.replace(
        old.spec,
        containers=_resized_containers(old.spec.containers, new.spec.containers),
        init_containers=_resized_containers(old.spec.init_containers, new.spec.init_containers),
        resources=new.spec.resources,
    )
    return msgspec.structs.replace(old, spec=spec)


def check_resize(errors: FieldErrors, old: Pod, new: Pod) -> None:
    _check_change(errors, old.spec.resources, new.spec.resources, "spec.resources")
    for field, before, after in (
        ("containers", old.spec.containers, new.spec.containers),
        ("initContainers", old.spec.init_containers, new.spec.init_containers),
    ):
        for index, (previous, current) in enumerate(zip(before, after, strict=True)):
            item_path = f"spec.{field}[{index}].resources"
            if previous.resources == current.resources:
                continue
            if field == "initContainers" and current.restart_policy != "Always":
                errors.forbidden(item_path, "init containers can only be resized if they are sidecars")
            _check_change(errors, previous.resources, current.resources, item_path)
    if qos_class(old) != qos_class(new):
        errors.invalid("spec", qos_class(new), "Pod QOS Class may not change as a result of resizing")


def check_resize_policies(errors: FieldErrors, spec: PodSpec, path: str) -> None:
    for field, containers in (("initContainers", spec.init_containers), ("containers", spec.containers)):
        for index, container in enumerate(containers):
            for position, policy in enumerate(container.resize_policy):
                item_path = f"{path}.{field}[{index}].resizePolicy[{position}]"
                errors.one_of(f"{item_path}.resourceName", policy.resource_name, RESIZABLE, optional=False)
                errors.one_of(f"{item_path}.restartPolicy", policy.restart_policy, POLICIES, optional=False)
                if policy.restart_policy == "RestartContainer" and spec.restart_policy == "Never":
                    errors.invalid(
                        f"{item_path}.restartPolicy",
                        policy.restart_policy,
                        "must be 'NotRequired' when the pod's restartPolicy is 'Never'",
                    )


def check_pod_resources(errors: FieldErrors, spec: PodSpec, path: str) -> None:
    """Check pod-level resources: only CPU, memory and huge pages, and at least the containers' total requests."""
    pod_resources = spec.resources or ResourceRequirements()
    check_resources(errors, pod_resources, path)
    for field, amounts in (("limits", pod_resources.limits), ("requests", pod_resources.requests)):
        for name in amounts:
            if name not in RESIZABLE and not name.startswith("hugepages-"):
                errors.not_supported(f"{path}.{field}[{name}]", name, RESIZABLE)
    for name, text in pod_resources.requests.items():
        container_requests = [
            container.resources.requests.get(name, "0") for container in spec.containers if container.resources
        ]
        if not all(map(quantity.is_valid, (text, *container_requests))):
            continue
        if quantity.parse(text) < sum(map(quantity.parse, container_requests)):
            errors.invalid(f"{path}.requests[{name}]", text, "must be at least the sum of the containers' requests")


def _check_change(
    errors: FieldErrors, previous: ResourceRequirements | None, current: ResourceRequirements | None, path: str
) -> None:
    before, after = previous or ResourceRequirements(), current or ResourceRequirements()
    for field, old, new in (("limits", before.limits, after.limits), ("requests", before.requests, after.requests)):
        for name in old.keys() - new.keys():
            errors.forbidden(f"{path}.{field}[{name}]", f"resource {field} cannot be removed")
        if _not_resizable(old) != _not_resizable(new):
            errors.forbidden(f"{path}.{field}", "only cpu and memory resources are mutable")


def _not_resizable(amounts: Mapping[str, str]) -> dict[str, str]:
    return {name: text for name, text in amounts.items() if name not in RESIZABLE}


def _resized_containers(old: tuple[Container, ...], new: tuple[Container, ...]) -> tuple[Container, ...]:
    named = {container.name: container for container in new}
    return tuple(
        msgspec.structs.replace(
            container, resources=named[container.name].resources, resize_policy=named[container.name].resize_policy
        )
        if container.name in named
        else container
        for container in old
    )


_EPHEMERAL = "spec.ephemeralContainers"


def check_ephemeral_update(errors: FieldErrors, old: Pod, new: Pod) -> None:
    """Check that a PUT or PATCH of /ephemeralcontainers only adds containers."""
    after = {container.name: container for container in new.spec.ephemeral_containers}
    for container in old.spec.ephemeral_containers:
        if container.name not in after:
            errors.forbidden(_EPHEMERAL, f"existing ephemeral containers {container.name!r} may not be removed")
        elif after[container.name] != container:
            errors.forbidden(_EPHEMERAL, f"existing ephemeral containers {container.name!r} may not be changed")


def check_ephemeral(errors: FieldErrors, spec: PodSpec) -> None:
    volumes = {volume.name for volume in spec.volumes}
    others = {container.name for container in spec.init_and_main_containers}
    names = set(others)
    for index, container in enumerate(spec.ephemeral_containers):
        item_path = f"{_EPHEMERAL}[{index}]"
        check_container(errors, container, item_path, volumes)
        if container.name and container.name in names:
            errors.duplicate(f"{item_path}.name", container.name)
        names.add(container.name)
        target = container.target_container_name
        if target and target not in others:
            errors.not_found(f"{item_path}.targetContainerName", target)
        _check_disallowed_fields(errors, container, item_path)


def _check_disallowed_fields(errors: FieldErrors, container: EphemeralContainer, path: str) -> None:
    resources = container.resources
    for field, value in (
        ("ports", container.ports),
        ("livenessProbe", container.liveness_probe),
        ("readinessProbe", container.readiness_probe),
        ("startupProbe", container.startup_probe),
        ("lifecycle", container.lifecycle),
        ("restartPolicy", container.restart_policy),
        ("resizePolicy", container.resize_policy),
        ("resources", resources is not None and (resources.limits or resources.requests or resources.claims)),
    ):
        if value:
            errors.forbidden(f"{path}.{field}", "cannot be set for an Ephemeral Container")
    for index, mount in enumerate(container.volume_mounts):
        for field, path_in_volume in (("subPath", mount.sub_path), ("subPathExpr", mount.sub_path_expr)):
            if path_in_volume:
                errors.forbidden(f"{path}.volumeMounts[{index}].{field}", "cannot be set for an Ephemeral Container")
