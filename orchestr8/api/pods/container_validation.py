"""Validate a container: image, ports, environment, resources, probes, mounts and security context."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from orchestr8.api.machinery import quantity
from orchestr8.api.pods.pod import (
    ConfigMapKeySelector,
    Container,
    ContainerPort,
    EnvFromSource,
    EnvVar,
    ExecAction,
    HTTPGetAction,
    LifecycleHandler,
    Probe,
    ResourceRequirements,
    SecretKeySelector,
    SecurityContext,
    TCPSocketAction,
    VolumeMount,
)
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors

PROTOCOLS = ("TCP", "UDP", "SCTP")
ID_MAX = 2**31 - 1
# Pod fields that ``env[].valueFrom.fieldRef`` can refer to.
FIELD_PATHS = (
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
)
_STANDARD_RESOURCES = ("cpu", "memory", "ephemeral-storage")


def check_container(errors: FieldErrors, container: Container, path: str, volumes: Collection[str]) -> None:
    """Check one container. ``volumes`` holds the names of the pod's volumes."""
    if not container.name:
        errors.required(f"{path}.name")
    elif problem := syntax.label(container.name):
        errors.invalid(f"{path}.name", container.name, problem)
    if not container.image:
        errors.required(f"{path}.image")
    elif container.image != container.image.strip() and "template." not in path:  # templates may hold placeholders
        errors.invalid(f"{path}.image", container.image, "must not have leading or trailing whitespace")
    errors.one_of(f"{path}.imagePullPolicy", container.image_pull_policy, ("Always", "IfNotPresent", "Never"))
    errors.one_of(
        f"{path}.terminationMessagePolicy", container.termination_message_policy, ("File", "FallbackToLogsOnError")
    )
    _check_ports(errors, container.ports, f"{path}.ports")
    for index, variable in enumerate(container.env):
        _check_env(errors, variable, f"{path}.env[{index}]")
    for index, source in enumerate(container.env_from):
        _check_env_from(errors, source, f"{path}.envFrom[{index}]")
    if container.resources is not None:
        check_resources(errors, container.resources, f"{path}.resources")
    for name, probe in (
        ("livenessProbe", container.liveness_probe),
        ("readinessProbe", container.readiness_probe),
        ("startupProbe", container.startup_probe),
    ):
        if probe is not None:
            _check_probe(errors, probe, f"{path}.{name}")
            if name != "readinessProbe" and probe.success_threshold not in (None, 1):
                errors.invalid(f"{path}.{name}.successThreshold", probe.success_threshold, "must be 1")
    if container.lifecycle is not None:
        for name, handler in (("postStart", container.lifecycle.post_start), ("preStop", container.lifecycle.pre_stop)):
            if handler is not None:
                _check_handler(errors, handler, f"{path}.lifecycle.{name}")
    _check_mounts(errors, container, f"{path}.volumeMounts", volumes)
    if container.security_context is not None:
        _check_security(errors, container.security_context, f"{path}.securityContext")


def _check_ports(errors: FieldErrors, ports: tuple[ContainerPort, ...], path: str) -> None:
    names: set[str] = set()
    for index, port in enumerate(ports):
        item_path = f"{path}[{index}]"
        if port.name:
            if problem := syntax.port_name(port.name):
                errors.invalid(f"{item_path}.name", port.name, problem)
            elif port.name in names:
                errors.duplicate(f"{item_path}.name", port.name)
            names.add(port.name)
        if port.container_port == 0:
            errors.required(f"{item_path}.containerPort")
        elif problem := syntax.port(port.container_port):
            errors.invalid(f"{item_path}.containerPort", port.container_port, problem)
        if port.host_port and (problem := syntax.port(port.host_port)):
            errors.invalid(f"{item_path}.hostPort", port.host_port, problem)
        errors.one_of(f"{item_path}.protocol", port.protocol, PROTOCOLS)


def _check_env(errors: FieldErrors, variable: EnvVar, path: str) -> None:
    if not variable.name:
        errors.required(f"{path}.name")
    elif problem := syntax.env_name(variable.name):
        errors.invalid(f"{path}.name", variable.name, problem)
    source = variable.value_from
    if source is None:
        return
    item_path = f"{path}.valueFrom"
    sources = [
        one
        for one in (
            source.field_ref,
            source.config_map_key_ref,
            source.secret_key_ref,
            source.resource_field_ref,
            source.file_key_ref,
        )
        if one is not None
    ]
    if len(sources) != 1:
        errors.invalid(item_path, "", "must specify exactly one of: fieldRef, configMapKeyRef, secretKeyRef")
    if variable.value:
        errors.invalid(item_path, "", "may not be specified when value is not empty")
    if source.field_ref is not None:
        check_field_path(errors, source.field_ref.field_path, f"{item_path}.fieldRef.fieldPath", FIELD_PATHS)
    for name, reference in (("configMapKeyRef", source.config_map_key_ref), ("secretKeyRef", source.secret_key_ref)):
        if reference is not None:
            _check_key_reference(errors, reference, f"{item_path}.{name}")


def check_field_path(errors: FieldErrors, field_path: str, path: str, allowed: tuple[str, ...]) -> None:
    """Check that the path names one of the ``allowed`` fields of the pod, or a single label or annotation."""
    if not field_path:
        errors.required(path)
        return
    for prefix in ("metadata.labels", "metadata.annotations"):
        if field_path.startswith(f"{prefix}['") and field_path.endswith("']"):
            key = field_path.removeprefix(f"{prefix}['").removesuffix("']")
            if problem := syntax.qualified_name(key.lower()):
                errors.invalid(path, field_path, problem)
            return
    if field_path not in allowed:
        errors.not_supported(path, field_path, allowed)


def _check_key_reference(errors: FieldErrors, reference: ConfigMapKeySelector | SecretKeySelector, path: str) -> None:
    if not reference.name:
        errors.required(f"{path}.name")
    if not reference.key:
        errors.required(f"{path}.key")
    elif problem := syntax.data_key(reference.key):
        errors.invalid(f"{path}.key", reference.key, problem)


def _check_env_from(errors: FieldErrors, source: EnvFromSource, path: str) -> None:
    if (source.config_map_ref is None) == (source.secret_ref is None):
        errors.invalid(path, "", "must specify exactly one of: configMapRef, secretRef")
    if source.prefix and (problem := syntax.env_name(source.prefix)):
        errors.invalid(f"{path}.prefix", source.prefix, problem)
    for name, reference in (("configMapRef", source.config_map_ref), ("secretRef", source.secret_ref)):
        if reference is not None and not reference.name:
            errors.required(f"{path}.{name}.name")


def check_resources(errors: FieldErrors, resources: ResourceRequirements, path: str) -> None:
    for field, amounts in (("limits", resources.limits), ("requests", resources.requests)):
        check_quantities(errors, amounts, f"{path}.{field}")
        for name in amounts:
            if "/" not in name and name not in _STANDARD_RESOURCES and not name.startswith("hugepages-"):
                errors.invalid(f"{path}.{field}[{name}]", name, "must be a standard resource for containers")
        _check_integers(errors, amounts, f"{path}.{field}")
    for name, request in resources.requests.items():
        if quantity.is_extended(name) and resources.limits.get(name) != request:
            errors.invalid(
                f"{path}.requests[{name}]",
                request,
                f"must be equal to {name} limit: extended resources cannot be overcommitted",
            )
        limit = resources.limits.get(name)
        if limit is None or not (quantity.is_valid(limit) and quantity.is_valid(request)):
            continue
        if quantity.parse(request) > quantity.parse(limit):
            errors.invalid(f"{path}.requests", request, f"must be less than or equal to {name} limit of {limit}")


def _check_integers(errors: FieldErrors, amounts: Mapping[str, str], path: str) -> None:
    for name, text in amounts.items():
        if quantity.is_extended(name) and quantity.is_valid(text) and quantity.parse(text).denominator != 1:
            errors.invalid(f"{path}[{name}]", text, "must be an integer")


def check_quantities(errors: FieldErrors, amounts: Mapping[str, str], path: str, *, signed: bool = False) -> None:
    for name, text in amounts.items():
        if problem := syntax.qualified_name(name):
            errors.invalid(f"{path}[{name}]", name, problem)
        try:
            value = quantity.parse(text)
        except ValueError as error:
            errors.invalid(f"{path}[{name}]", text, str(error))
            continue
        if value < 0 and not signed:
            errors.invalid(f"{path}[{name}]", text, "must be greater than or equal to 0")


def _check_probe(errors: FieldErrors, probe: Probe, path: str) -> None:
    _check_one_action(errors, probe, path)
    if probe.grpc is not None and (problem := syntax.port(probe.grpc.port)):
        errors.invalid(f"{path}.grpc.port", probe.grpc.port, problem)
    for name, value in (
        ("initialDelaySeconds", probe.initial_delay_seconds),
        ("timeoutSeconds", probe.timeout_seconds),
        ("periodSeconds", probe.period_seconds),
        ("successThreshold", probe.success_threshold),
        ("failureThreshold", probe.failure_threshold),
    ):
        errors.at_least(f"{path}.{name}", value, 0)
    grace = probe.termination_grace_period_seconds
    if grace is not None:
        if path.endswith(".readinessProbe"):
            errors.invalid(f"{path}.terminationGracePeriodSeconds", grace, "must not be set for readiness probes")
        errors.at_least(f"{path}.terminationGracePeriodSeconds", grace, 1)


def _check_handler(errors: FieldErrors, handler: LifecycleHandler, path: str) -> None:
    _check_one_action(errors, handler, path)
    if handler.sleep is not None:
        errors.at_least(f"{path}.sleep.seconds", handler.sleep.seconds, 0)


def _check_one_action(errors: FieldErrors, holder: Probe | LifecycleHandler, path: str) -> None:
    other = holder.grpc if isinstance(holder, Probe) else holder.sleep
    actions = [action for action in (holder.exec, holder.http_get, holder.tcp_socket, other) if action is not None]
    if not actions:
        errors.required(path, "must specify a handler type")
    elif len(actions) > 1:
        errors.forbidden(path, "may not specify more than 1 handler type")
    for action in actions:
        match action:
            case ExecAction():
                if not action.command:
                    errors.required(f"{path}.exec.command")
            case HTTPGetAction():
                _check_http(errors, action, f"{path}.httpGet")
            case TCPSocketAction():
                _check_port_reference(errors, action.port, f"{path}.tcpSocket.port")


def _check_http(errors: FieldErrors, action: HTTPGetAction, path: str) -> None:
    if not action.path:
        errors.required(f"{path}.path")
    _check_port_reference(errors, action.port, f"{path}.port")
    errors.one_of(f"{path}.scheme", action.scheme, ("HTTP", "HTTPS"))
    for index, header in enumerate(action.http_headers):
        if not header.name or any(character in header.name for character in " \t\r\n:"):
            errors.invalid(f"{path}.httpHeaders[{index}].name", header.name, "must be a valid HTTP header name")
        if any(character in header.value for character in "\r\n"):
            errors.invalid(f"{path}.httpHeaders[{index}].value", header.value, "must be a single line")


def _check_port_reference(errors: FieldErrors, port: int | str, path: str) -> None:
    problem = syntax.port(port) if isinstance(port, int) else syntax.port_name(port)
    if problem:
        errors.invalid(path, port, problem)


def _check_mounts(errors: FieldErrors, container: Container, path: str, volumes: Collection[str]) -> None:
    mount_paths: set[str] = set()
    for index, mount in enumerate(container.volume_mounts):
        item_path = f"{path}[{index}]"
        if not mount.name:
            errors.required(f"{item_path}.name")
        elif mount.name not in volumes:
            errors.not_found(f"{item_path}.name", mount.name)
        if not mount.mount_path:
            errors.required(f"{item_path}.mountPath")
        elif mount.mount_path in mount_paths:
            errors.invalid(f"{item_path}.mountPath", mount.mount_path, "must be unique")
        mount_paths.add(mount.mount_path)
        if mount.sub_path:
            check_inner_path(errors, mount.sub_path, f"{item_path}.subPath")
        if mount.sub_path and mount.sub_path_expr:
            errors.invalid(
                f"{item_path}.subPathExpr", mount.sub_path_expr, "subPathExpr and subPath are mutually exclusive"
            )
        _check_mount_modes(errors, container, mount, item_path)
    for index, device in enumerate(container.volume_devices):
        item_path = f"{path.removesuffix('volumeMounts')}volumeDevices[{index}]"
        if device.name not in volumes:
            errors.not_found(f"{item_path}.name", device.name)
        if not device.device_path:
            errors.required(f"{item_path}.devicePath")
        elif device.device_path in mount_paths or ".." in device.device_path.split("/"):
            errors.invalid(f"{item_path}.devicePath", device.device_path, "must be unique and must not contain '..'")
        mount_paths.add(device.device_path)


def _check_mount_modes(errors: FieldErrors, container: Container, mount: VolumeMount, path: str) -> None:
    propagation = mount.mount_propagation
    errors.one_of(f"{path}.mountPropagation", propagation, ("None", "HostToContainer", "Bidirectional"))
    privileged = container.security_context is not None and bool(container.security_context.privileged)
    if propagation == "Bidirectional" and not privileged:
        errors.forbidden(
            f"{path}.mountPropagation", "Bidirectional mount propagation is available only to privileged containers"
        )
    recursive = mount.recursive_read_only
    errors.one_of(f"{path}.recursiveReadOnly", recursive, ("Disabled", "IfPossible", "Enabled"))
    if recursive in ("IfPossible", "Enabled"):
        if not mount.read_only:
            errors.forbidden(f"{path}.recursiveReadOnly", "may only be specified when readOnly is true")
        if propagation not in (None, "", "None"):
            errors.forbidden(f"{path}.recursiveReadOnly", "may only be specified when mountPropagation is None")


def check_inner_path(errors: FieldErrors, text: str, path: str) -> None:
    """Check that a path stays inside its volume."""
    if text.startswith("/"):
        errors.invalid(path, text, "must be a relative path")
    if ".." in text.split("/"):
        errors.invalid(path, text, "must not contain '..'")


def check_ids(errors: FieldErrors, path: str, **ids: int | None) -> None:
    """Check user and group IDs, passed by their JSON field names."""
    for name, number in ids.items():
        if number is not None and not 0 <= number <= ID_MAX:
            errors.invalid(f"{path}.{name}", number, f"must be between 0 and {ID_MAX}, inclusive")


def _check_security(errors: FieldErrors, context: SecurityContext, path: str) -> None:
    check_ids(errors, path, runAsUser=context.run_as_user, runAsGroup=context.run_as_group)
    errors.one_of(f"{path}.procMount", context.proc_mount, ("Default", "Unmasked"))
    if context.allow_privilege_escalation is False:
        if context.privileged:
            errors.invalid(path, context, "cannot set allowPrivilegeEscalation to false and privileged to true")
        # Kubernetes checks only this spelling
        elif context.capabilities is not None and "CAP_SYS_ADMIN" in context.capabilities.add:
            errors.invalid(
                path, context, "cannot set allowPrivilegeEscalation to false and capabilities.add CAP_SYS_ADMIN"
            )
