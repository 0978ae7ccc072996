"""Enforce Kubernetes' Pod Security Standards according to the namespace's labels. Pure.

``pod-security.kubernetes.io/enforce: privileged | baseline | restricted`` rejects pods that violate the level. ``warn``
admits them with a warning, and also applies to workload templates. As in Kubernetes, the default is privileged, which
allows everything. The rules are always those of this version, regardless of ``enforce-version``. Source: Kubernetes,
"Pod Security Standards" and "Pod Security Admission".
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from orchestr8.api.pods.confinement import SAFE_SYSCTLS
from orchestr8.api.pods.pod import Container, LifecycleHandler, PodSecurityContext, PodSpec, Probe, SecurityContext

PREFIX = "pod-security.kubernetes.io/"
LEVELS = ("privileged", "baseline", "restricted")
MODES = ("enforce", "warn", "audit")

_BASELINE_CAPABILITIES = {
    *("AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE"),
    *("SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT"),
}
_RESTRICTED_VOLUMES = (
    "config_map",
    "csi",
    "downward_api",
    "empty_dir",
    "ephemeral",
    "image",
    "persistent_volume_claim",
    "projected",
    "secret",
)


def level_of(labels: Mapping[str, str], mode: str) -> str:
    """Return the level that a namespace's labels set for this mode.

    An invalid label counts as restricted, so that a typo cannot disable enforcement.
    """
    label = labels.get(f"{PREFIX}{mode}", "privileged")
    return label if label in LEVELS else "restricted"


def violations(spec: PodSpec, level: str) -> list[str]:
    """Return the violations of the level in ``spec``, in Kubernetes' wording."""
    rules: tuple[Callable[[PodSpec], Iterable[str]], ...] = ()
    if level in ("baseline", "restricted"):
        rules += _BASELINE
    if level == "restricted":
        rules += _RESTRICTED
    return [broken for rule in rules for broken in rule(spec)]


def describe_violations(spec: PodSpec, level: str) -> str:
    """Return all violations as one message, or "" if there are none."""
    broken = violations(spec, level)
    return f'violates PodSecurity "{level}:latest": {", ".join(broken)}' if broken else ""


# -- baseline -------------------------------------------------------------------------------------------------


def _host_namespaces(spec: PodSpec) -> Iterator[str]:
    shared = [
        f"{name}=true"
        for name, value in (("hostNetwork", spec.host_network), ("hostPID", spec.host_pid), ("hostIPC", spec.host_ipc))
        if value
    ]
    if shared:
        yield f"host namespaces ({', '.join(shared)})"


def _privileged(spec: PodSpec) -> Iterator[str]:
    yield from _container_violations(
        spec,
        lambda container_context: container_context.privileged,
        "privileged",
        "must not set securityContext.privileged=true",
    )


def _host_paths(spec: PodSpec) -> Iterator[str]:
    names = [volume.name for volume in spec.volumes if volume.host_path is not None]
    if names:
        yield f"hostPath volumes ({_quoted('volume', names)})"


def _host_ports(spec: PodSpec) -> Iterator[str]:
    names = [container.name for container in spec.all_containers if any(port.host_port for port in container.ports)]
    if names:
        yield f"hostPort ({_quoted('container', names)} uses hostPorts)"


def _host_probes(spec: PodSpec) -> Iterator[str]:
    names = [container.name for container in spec.all_containers if any(map(_sets_host, _actions(container)))]
    if names:
        yield f"hostProbesAndHostLifecycle ({_quoted('container', names)} must not set a host in probes or hooks)"


def _added_capabilities(spec: PodSpec) -> Iterator[str]:
    def adds_capabilities(container_context: SecurityContext) -> bool:
        return (
            container_context.capabilities is not None
            and not _capability_names(container_context.capabilities.add) <= _BASELINE_CAPABILITIES
        )

    yield from _container_violations(
        spec,
        adds_capabilities,
        "non-default capabilities",
        "must not include capabilities beyond the default in capabilities.add",
    )


def _app_armor(spec: PodSpec) -> Iterator[str]:
    yield from _profile(spec, "app_armor_profile", "forbidden AppArmor profile")


def _seccomp(spec: PodSpec) -> Iterator[str]:
    yield from _profile(spec, "seccomp_profile", "seccompProfile")


def _proc_mount(spec: PodSpec) -> Iterator[str]:
    yield from _container_violations(
        spec,
        lambda container_context: container_context.proc_mount == "Unmasked",
        "procMount",
        'must not set securityContext.procMount to "Unmasked"',
    )


def _sysctls(spec: PodSpec) -> Iterator[str]:
    context = spec.security_context
    unsafe = [item.name for item in context.sysctls if item.name not in SAFE_SYSCTLS] if context is not None else []
    if unsafe:
        yield f"forbidden sysctls ({', '.join(unsafe)})"


# -- restricted -----------------------------------------------------------------------------------------------


def _volume_types(spec: PodSpec) -> Iterator[str]:
    names = [
        volume.name
        for volume in spec.volumes
        if not any(getattr(volume, name, None) is not None for name in _RESTRICTED_VOLUMES)
    ]
    if names:
        yield f"restricted volume types ({_quoted('volume', names)} uses a type that is not allowed)"


def _escalation(spec: PodSpec) -> Iterator[str]:
    yield from _container_violations(
        spec,
        lambda container_context: container_context.allow_privilege_escalation is not False,
        "allowPrivilegeEscalation != false",
        "must set securityContext.allowPrivilegeEscalation=false",
    )


def _dropped_capabilities(spec: PodSpec) -> Iterator[str]:
    def keeps_capabilities(container_context: SecurityContext) -> bool:
        capabilities = container_context.capabilities
        return (
            capabilities is None
            or "ALL" not in _capability_names(capabilities.drop)
            or not _capability_names(capabilities.add) <= {"NET_BIND_SERVICE"}
        )

    text = 'must set securityContext.capabilities.drop=["ALL"] and add no more than NET_BIND_SERVICE'
    yield from _container_violations(spec, keeps_capabilities, "unrestricted capabilities", text)


def _non_root(spec: PodSpec) -> Iterator[str]:
    shared = (spec.security_context or PodSecurityContext()).run_as_non_root

    def may_be_root(container_context: SecurityContext) -> bool:
        return (
            container_context.run_as_non_root is not True
            if container_context.run_as_non_root is not None
            else shared is not True
        )

    yield from _container_violations(
        spec, may_be_root, "runAsNonRoot != true", "must set securityContext.runAsNonRoot=true"
    )


def _root_user(spec: PodSpec) -> Iterator[str]:
    shared = spec.security_context
    if shared is not None and shared.run_as_user == 0:
        yield "runAsUser=0 (pod must not set runAsUser=0)"
    yield from _container_violations(
        spec, lambda container_context: container_context.run_as_user == 0, "runAsUser=0", "must not set runAsUser=0"
    )


def _no_seccomp(spec: PodSpec) -> Iterator[str]:
    shared = spec.security_context
    if shared is not None and shared.seccomp_profile is not None:
        return
    text = 'must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost"'
    yield from _container_violations(
        spec, lambda container_context: container_context.seccomp_profile is None, "seccompProfile", text
    )


_BASELINE = (
    _host_namespaces,
    _privileged,
    _added_capabilities,
    _host_paths,
    _host_ports,
    _host_probes,
    _app_armor,
    _proc_mount,
    _seccomp,
    _sysctls,
)
_RESTRICTED = (_escalation, _dropped_capabilities, _volume_types, _non_root, _root_user, _no_seccomp)


# -- common ---------------------------------------------------------------------------------------------------


def _container_violations(
    spec: PodSpec, violates: Callable[[SecurityContext], object], rule_name: str, advice: str
) -> Iterator[str]:
    """Yield one message for all containers whose security context violates a rule."""
    names = [each.name for each in spec.all_containers if violates(each.security_context or SecurityContext())]
    if names:
        yield f"{rule_name} ({_quoted('container', names)} {advice})"


def _profile(spec: PodSpec, field: str, rule_name: str) -> Iterator[str]:
    shared = getattr(spec.security_context, field, None)
    if shared is not None and shared.type == "Unconfined":
        yield f'{rule_name} (pod must not set its type to "Unconfined")'

    def unconfined(container_context: SecurityContext) -> bool:
        profile = getattr(container_context, field)
        return profile is not None and profile.type == "Unconfined"

    yield from _container_violations(spec, unconfined, rule_name, 'must not set its type to "Unconfined"')


def _actions(container: Container) -> Iterator[Probe | LifecycleHandler]:
    hooks = container.lifecycle
    for action in (
        container.liveness_probe,
        container.readiness_probe,
        container.startup_probe,
        hooks.post_start if hooks is not None else None,
        hooks.pre_stop if hooks is not None else None,
    ):
        if action is not None:
            yield action


def _sets_host(action: Probe | LifecycleHandler) -> bool:
    return any(handler is not None and handler.host for handler in (action.http_get, action.tcp_socket))


def _capability_names(names: Sequence[str]) -> set[str]:
    return {name.upper().removeprefix("CAP_") for name in names}


def _quoted(kind: str, names: Sequence[str]) -> str:
    plural = "s" if len(names) > 1 else ""
    return f"{kind}{plural} " + ", ".join(f'"{name}"' for name in names)
