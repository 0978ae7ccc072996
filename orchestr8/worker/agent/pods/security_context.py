"""Translates the security contexts of a pod and a container into runtime security options. Pure.

The container's context overrides the pod's, and the cluster settings supply the defaults
(api/cluster/security_settings.py). Sources: Kubernetes, "Configure a Security Context for a Pod or Container", "Seccomp
and Kubernetes".
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import PurePosixPath

import msgspec

from orchestr8.api.cluster.ingress_settings import HAPROXY_IMAGE
from orchestr8.api.cluster.security_settings import ContainerDefaults
from orchestr8.api.pods.pod import AppArmorProfile, Capabilities, Container, Pod, SeccompProfile, SecurityContext
from orchestr8.util.digits import is_whole_number
from orchestr8.worker.agent.environment import ConfigMissing
from orchestr8.worker.runtime.isolation import UNCONFINED, ContainerSecurity

# The default capabilities that are missing from Podman's own list, and the subset that sudo and ping need.
_MISSING_FROM_PODMAN = ("CAP_AUDIT_WRITE", "CAP_MKNOD", "CAP_NET_RAW")
_FOR_SETUID_PROGRAMS = ("CAP_AUDIT_WRITE", "CAP_NET_RAW")


class NodeSecurity(msgspec.Struct, frozen=True, kw_only=True):
    """A node's confinement settings: its seccomp profile directory, AppArmor availability, and the defaults."""

    seccomp_dir: str
    app_armor: bool = False
    defaults: ContainerDefaults = ContainerDefaults()


def container_security(
    pod: Pod, container: Container, *, image_user: str, node_security: NodeSecurity
) -> ContainerSecurity:
    """Return a container's security options. ``image_user`` is the user that the image specifies.

    Raises ConfigMissing if runAsNonRoot would be violated or a requested profile is unavailable.
    """
    security, pod_context = container.security_context or SecurityContext(), pod.spec.security_context
    user, may_escalate = _user(pod, container, image_user), _may_escalate(security, node_security.defaults)
    adds, drops = _capabilities(
        security, _extra_capabilities(pod, user or image_user, may_escalate), node_security.defaults
    )
    seccomp = security.seccomp_profile or (pod_context.seccomp_profile if pod_context is not None else None)
    app_armor = security.app_armor_profile or (pod_context.app_armor_profile if pod_context is not None else None)
    # The ingress proxy faces the Internet, but adding a profile to its template would replace all running proxies.
    filtered = node_security.defaults.seccomp_default or container.image == HAPROXY_IMAGE
    return ContainerSecurity(
        user=user,
        groups=_groups(pod),
        privileged=bool(security.privileged),
        no_new_privileges=not may_escalate,
        read_only_root=bool(security.read_only_root_filesystem),
        capabilities_add=adds,
        capabilities_drop=drops,
        seccomp=_seccomp(seccomp, node_security.seccomp_dir, filtered),
        apparmor=_app_armor(app_armor, node_security.app_armor),
        unmask_proc=security.proc_mount == "Unmasked",
    )


def _may_escalate(security: SecurityContext, defaults: ContainerDefaults) -> bool:
    """Return whether privilege escalation is allowed. By default, a privileged container may always escalate."""
    if security.allow_privilege_escalation is not None:
        return security.allow_privilege_escalation
    return has_sys_admin(security) or defaults.allow_privilege_escalation


def has_sys_admin(security: SecurityContext) -> bool:
    added = map(_capability, (security.capabilities or Capabilities()).add)
    return bool(security.privileged) or not {"CAP_SYS_ADMIN", "ALL"}.isdisjoint(added)


def _extra_capabilities(pod: Pod, user: str, may_escalate: bool) -> tuple[str, ...]:
    """Return the default capabilities to add to Podman's own.

    Podman grants added capabilities directly to a non-root process, whereas containerd only lets setuid programs gain
    them. A non-root user therefore gets only what those programs need, and cannot read the node's traffic.
    """
    if user.partition(":")[0] in ("", "0", "root"):
        return _MISSING_FROM_PODMAN
    return _FOR_SETUID_PROGRAMS if may_escalate and not pod.spec.host_network else ()


def _capabilities(
    security: SecurityContext, extra: Sequence[str], defaults: ContainerDefaults
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the capabilities to add and to drop. ``extra`` are added unless they are dropped.

    As in containerd, the order is: add ALL, drop ALL, add by name, drop by name. Podman rejects a capability that is in
    both lists.
    """
    capabilities = security.capabilities or Capabilities()
    drops = tuple(dict.fromkeys(map(_capability, capabilities.drop)))
    adds = tuple(name for name in dict.fromkeys(map(_capability, capabilities.add)) if name not in drops)
    if security.privileged or "ALL" in drops or "ALL" in adds:
        return adds, drops
    withheld = (
        *map(_capability, defaults.dropped_capabilities),
        *(each for each in _MISSING_FROM_PODMAN if each not in extra),
    )
    drops = tuple(dict.fromkeys((*drops, *(name for name in withheld if name not in adds))))
    return tuple(dict.fromkeys((*adds, *(name for name in extra if name not in drops)))), drops


def _capability(name: str) -> str:
    upper = name.upper()
    return upper if upper == "ALL" or upper.startswith("CAP_") else f"CAP_{upper}"


def _seccomp(profile: SeccompProfile | None, directory: str, filtered_by_default: bool) -> str:
    if profile is None:
        return "" if filtered_by_default else UNCONFINED
    if profile.type == "RuntimeDefault":
        return ""
    if profile.type == "Unconfined":
        return UNCONFINED
    name = PurePosixPath(profile.localhost_profile or "")
    if not name.parts or name.is_absolute() or ".." in name.parts:
        raise ConfigMissing(f"seccompProfile.localhostProfile: {str(name)!r} must be a relative path without '..'")
    return f"{directory}/{name}"


def _app_armor(profile: AppArmorProfile | None, enabled: bool) -> str:
    if profile is None or profile.type == "RuntimeDefault" or (profile.type == "Unconfined" and not enabled):
        return ""
    if not enabled:
        raise ConfigMissing(f"appArmorProfile {profile.localhost_profile!r}: AppArmor is not enabled on this node")
    return UNCONFINED if profile.type == "Unconfined" else profile.localhost_profile or ""


def _groups(pod: Pod) -> tuple[int, ...]:
    """Return the supplementary groups. They include fsGroup, which owns the files in volumes."""
    pod_context = pod.spec.security_context
    if pod_context is None:
        return ()
    own = (pod_context.fs_group,) if pod_context.fs_group is not None else ()
    return tuple(dict.fromkeys((*own, *pod_context.supplemental_groups)))


def _user(pod: Pod, container: Container, image_user: str) -> str:
    user = _effective_field(pod, container, "run_as_user")
    group = _effective_field(pod, container, "run_as_group")
    if _effective_field(pod, container, "run_as_non_root"):
        name = str(user) if user is not None else image_user.partition(":")[0] or "0"
        if not is_whole_number(name):
            raise ConfigMissing(f"runAsNonRoot is set and the image's user {name!r} is not numeric: set runAsUser")
        if int(name) == 0:
            raise ConfigMissing("runAsNonRoot is set and the container would run as root: set runAsUser")
    if user is None and group is None:
        return ""
    name = str(user) if user is not None else image_user.partition(":")[0] or "0"
    return name if group is None else f"{name}:{group}"


def _effective_field(pod: Pod, container: Container, name: str) -> int | None:
    """Return a security context field of the container, falling back to the pod's."""
    value = getattr(container.security_context, name, None)
    return value if value is not None else getattr(pod.spec.security_context, name, None)
