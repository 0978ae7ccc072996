"""Validate a pod's isolation from its node: namespaces, host names, sysctls and security profiles.

Sources: the Kubernetes API reference "Pod"; "Using sysctls in a Kubernetes Cluster" (the safe list).
"""

from __future__ import annotations

import re
import signal
from functools import partial

from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import AppArmorProfile, Container, PodSecurityContext, PodSpec, SeccompProfile
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.well_known import DOCKER_OPTIONS

SAFE_SYSCTLS = (
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
)
PROFILES = ("RuntimeDefault", "Unconfined", "Localhost")
_SYSCTL = re.compile(r"[a-z0-9]([-_a-z0-9]*[a-z0-9])?([./][a-z0-9]([-_a-z0-9]*[a-z0-9])?)*")
_IPC_SYSCTLS = ("kernel.msg", "kernel.sem", "kernel.shm", "fs.mqueue.")
_HOSTNAME_CHARS = 64


def is_safe_sysctl(name: str) -> bool:
    """Return whether a pod can set this kernel parameter without affecting other pods."""
    return name.replace("/", ".") in SAFE_SYSCTLS


def is_namespaced_sysctl(name: str, *, host_network: bool, host_ipc: bool) -> bool:
    """Return whether a kernel parameter belongs to a namespace that the pod does not share with its node."""
    dotted = name.replace("/", ".")
    return not host_network if dotted.startswith("net.") else not host_ipc and dotted.startswith(_IPC_SYSCTLS)


def forbidden_sysctls(metadata: ObjectMeta, spec: PodSpec) -> list[str]:
    """Return the sysctls that a node refuses to set. A pod with Docker options may set any in its own namespaces."""
    names = [each.name for each in spec.security_context.sysctls] if spec.security_context is not None else []
    is_own = partial(is_namespaced_sysctl, host_network=bool(spec.host_network), host_ipc=bool(spec.host_ipc))
    is_docker = DOCKER_OPTIONS in metadata.annotations
    return [name for name in names if not (is_safe_sysctl(name) or (is_docker and is_own(name)))]


def check_confinement(errors: FieldErrors, spec: PodSpec, path: str) -> None:
    if spec.host_pid and spec.share_process_namespace:
        errors.invalid(
            f"{path}.shareProcessNamespace", True, "ShareProcessNamespace and HostPID cannot both be enabled"
        )
    if spec.host_users is False:
        for name, value in (("hostNetwork", spec.host_network), ("hostPID", spec.host_pid), ("hostIPC", spec.host_ipc)):
            if value:
                errors.forbidden(
                    f"{path}.{name}", "may not be set for a pod with its own user namespace (hostUsers: false)"
                )
    _check_hostname(errors, spec, path)
    context = spec.security_context
    if context is not None:
        field_path = f"{path}.securityContext"
        _check_sysctls(errors, spec, context, f"{field_path}.sysctls")
        _check_profiles(errors, context.seccomp_profile, context.app_armor_profile, field_path)
        errors.one_of(f"{field_path}.supplementalGroupsPolicy", context.supplemental_groups_policy, ("Merge", "Strict"))
    for field, containers in (("initContainers", spec.init_containers), ("containers", spec.containers)):
        for index, container in enumerate(containers):
            _check_container(errors, container, f"{path}.{field}[{index}]")


def _check_container(errors: FieldErrors, container: Container, path: str) -> None:
    context = container.security_context
    if context is not None:
        field_path = f"{path}.securityContext"
        _check_profiles(errors, context.seccomp_profile, context.app_armor_profile, field_path)
    stop_signal = container.lifecycle.stop_signal if container.lifecycle is not None else None
    if stop_signal and stop_signal not in signal.Signals.__members__:
        errors.invalid(f"{path}.lifecycle.stopSignal", stop_signal, "must be the name of a signal, such as SIGUSR1")


def _check_profiles(
    errors: FieldErrors, seccomp: SeccompProfile | None, app_armor: AppArmorProfile | None, path: str
) -> None:
    for name, profile in (("seccompProfile", seccomp), ("appArmorProfile", app_armor)):
        if profile is None:
            continue
        field_path = f"{path}.{name}"
        errors.one_of(f"{field_path}.type", profile.type, PROFILES, optional=False)
        is_left_to_node = profile is seccomp and profile.localhost_profile == ""
        if profile.type == "Localhost" and not profile.localhost_profile and not is_left_to_node:
            errors.required(f"{field_path}.localhostProfile", "must be set when the type is Localhost")
        if profile.type != "Localhost" and profile.localhost_profile:
            errors.invalid(
                f"{field_path}.localhostProfile",
                profile.localhost_profile,
                "can only be set when the type is Localhost",
            )
    if seccomp is not None and seccomp.localhost_profile:
        profile_path = seccomp.localhost_profile
        if profile_path.startswith("/") or ".." in profile_path.split("/"):
            errors.invalid(
                f"{path}.seccompProfile.localhostProfile", profile_path, "must be a relative path without '..'"
            )


def _check_sysctls(errors: FieldErrors, spec: PodSpec, context: PodSecurityContext, path: str) -> None:
    names: set[str] = set()
    for index, item in enumerate(context.sysctls):
        item_path, name = f"{path}[{index}].name", item.name
        if not name:
            errors.required(item_path)
        elif not _SYSCTL.fullmatch(name):
            errors.invalid(item_path, name, "must be the name of a kernel parameter, such as net.ipv4.tcp_syncookies")
        elif name in names:
            errors.duplicate(item_path, name)
        elif spec.host_network and name.startswith("net"):
            errors.invalid(item_path, name, "may not be specified when 'hostNetwork' is true")
        elif spec.host_ipc and name.startswith("kernel.shm"):
            errors.invalid(item_path, name, "may not be specified when 'hostIPC' is true")
        names.add(name)


def _check_hostname(errors: FieldErrors, spec: PodSpec, path: str) -> None:
    name = spec.hostname_override
    if name is None:
        return
    field_path = f"{path}.hostnameOverride"
    if problem := syntax.subdomain(name):
        errors.invalid(field_path, name, problem)
    elif len(name) > _HOSTNAME_CHARS:
        errors.invalid(field_path, name, f"must be no more than {_HOSTNAME_CHARS} characters")
    if spec.set_hostname_as_fqdn:
        errors.forbidden(field_path, "may not be set together with setHostnameAsFQDN")
    if spec.host_network:
        errors.forbidden(field_path, "may not be set when hostNetwork is true")
