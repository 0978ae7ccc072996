"""Translates the security contexts of a pod and a container into the rights of its processes. Pure.

What a pod does not say, the cluster's settings decide (api/cluster/security_settings.py). The container's own context
wins over the pod's.
Sources: Kubernetes, "Configure a Security Context for a Pod or Container", "Seccomp and Kubernetes".
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import PurePosixPath

import msgspec

from orchestr8.api.cluster.ingress_settings import CADDY_IMAGE, HAPROXY_IMAGE
from orchestr8.api.cluster.security_settings import ContainerDefaults
from orchestr8.api.pods.pod import AppArmorProfile, Capabilities, Container, Pod, SeccompProfile, SecurityContext
from orchestr8.worker.agent.environment import ConfigMissing
from orchestr8.worker.runtime.isolation import UNCONFINED, ContainerSecurity

# Of the default capabilities, those that Podman's own list lacks; and those of them that sudo and ping need.
_BEYOND_PODMAN = ("CAP_AUDIT_WRITE", "CAP_MKNOD", "CAP_NET_RAW")
_OF_SETUID_PROGRAMS = ("CAP_AUDIT_WRITE", "CAP_NET_RAW")


class NodeSecurity(msgspec.Struct, frozen=True, kw_only=True):
    """Holds what a node confines containers with: its folder of seccomp profiles, whether AppArmor is on, and what
    holds where a pod says nothing."""

    seccomp_dir: str
    app_armor: bool = False
    defaults: ContainerDefaults = ContainerDefaults()


def rights(pod: Pod, container: Container, *, image_user: str, ground: NodeSecurity) -> ContainerSecurity:
    """Return the rights of a container's processes. ``image_user``: the user that the image names.

    Raises ConfigMissing when the container would be root and must not, or asks for a profile that cannot be had.
    """
    security, shared = container.security_context or SecurityContext(), pod.spec.security_context
    user, may_escalate = _user(pod, container, image_user), _may_escalate(security, ground.defaults)
    adds, drops = _capabilities(security, _beyond_podman(pod, user or image_user, may_escalate), ground.defaults)
    seccomp = security.seccomp_profile or (shared.seccomp_profile if shared is not None else None)
    app_armor = security.app_armor_profile or (shared.app_armor_profile if shared is not None else None)
    # The ingress proxy faces the Internet, and a profile in its template would replace every running one.
    filtered = ground.defaults.seccomp_default or container.image in (HAPROXY_IMAGE, CADDY_IMAGE)
    return ContainerSecurity(
        user=user,
        groups=_groups(pod),
        privileged=bool(security.privileged),
        no_new_privileges=not may_escalate,
        read_only_root=bool(security.read_only_root_filesystem),
        capabilities_add=adds,
        capabilities_drop=drops,
        seccomp=_seccomp(seccomp, ground.seccomp_dir, filtered),
        apparmor=_app_armor(app_armor, ground.app_armor),
        unmask_proc=security.proc_mount == "Unmasked",
    )


def _may_escalate(security: SecurityContext, defaults: ContainerDefaults) -> bool:
    """Return whether processes may gain privileges. No default forbids it to a container that could gain them
    anyhow."""
    if security.allow_privilege_escalation is not None:
        return security.allow_privilege_escalation
    added = map(_capability, (security.capabilities or Capabilities()).add)
    powerful = bool(security.privileged) or not {"CAP_SYS_ADMIN", "ALL"}.isdisjoint(added)
    return powerful or defaults.allow_privilege_escalation


def _beyond_podman(pod: Pod, user: str, may_escalate: bool) -> tuple[str, ...]:
    """Return the default capabilities that are added to Podman's own.

    Podman hands what is added to the process of an ordinary user itself, where containerd only lets setuid programs
    gain it. So such a user gets no more than these programs need, and no way to read the node's traffic.
    """
    if user.partition(":")[0] in ("", "0", "root"):
        return _BEYOND_PODMAN
    return _OF_SETUID_PROGRAMS if may_escalate and not pod.spec.host_network else ()


def _capabilities(
    security: SecurityContext, usual: Sequence[str], defaults: ContainerDefaults
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the capabilities to add and those to drop. ``usual`` are added unless somebody drops them.

    As in containerd, ALL is added first, then ALL dropped, then names added, then names dropped. Podman refuses what is
    in both lists.
    """
    capabilities = security.capabilities or Capabilities()
    drops = tuple(dict.fromkeys(map(_capability, capabilities.drop)))
    adds = tuple(name for name in dict.fromkeys(map(_capability, capabilities.add)) if name not in drops)
    if security.privileged or "ALL" in drops or "ALL" in adds:
        return adds, drops
    withheld = (
        *map(_capability, defaults.dropped_capabilities),
        *(each for each in _BEYOND_PODMAN if each not in usual),
    )
    drops = tuple(dict.fromkeys((*drops, *(name for name in withheld if name not in adds))))
    return tuple(dict.fromkeys((*adds, *(name for name in usual if name not in drops)))), drops


def _capability(name: str) -> str:
    upper = name.upper()
    return upper if upper == "ALL" or upper.startswith("CAP_") else f"CAP_{upper}"


def _seccomp(profile: SeccompProfile | None, folder: str, filtered_by_default: bool) -> str:
    if profile is None:
        return "" if filtered_by_default else UNCONFINED
    if profile.type == "RuntimeDefault":
        return ""
    if profile.type == "Unconfined":
        return UNCONFINED
    name = PurePosixPath(profile.localhost_profile or "")
    if not name.parts or name.is_absolute() or ".." in name.parts:
        raise ConfigMissing(f"seccompProfile.localhostProfile: {str(name)!r} must be a relative path without '..'")
    return f"{folder}/{name}"


def _app_armor(profile: AppArmorProfile | None, enabled: bool) -> str:
    if profile is None or profile.type == "RuntimeDefault" or (profile.type == "Unconfined" and not enabled):
        return ""
    if not enabled:
        raise ConfigMissing(f"appArmorProfile {profile.localhost_profile!r}: AppArmor is not enabled on this node")
    return UNCONFINED if profile.type == "Unconfined" else profile.localhost_profile or ""


def _groups(pod: Pod) -> tuple[int, ...]:
    """Return the further groups of the processes. fsGroup owns the files of volumes, and so every process belongs to
    it."""
    shared = pod.spec.security_context
    if shared is None:
        return ()
    own = (shared.fs_group,) if shared.fs_group is not None else ()
    return tuple(dict.fromkeys((*own, *shared.supplemental_groups)))


def _user(pod: Pod, container: Container, image_user: str) -> str:
    user = _first(pod, container, "run_as_user")
    group = _first(pod, container, "run_as_group")
    if _first(pod, container, "run_as_non_root"):
        name = str(user) if user is not None else image_user.partition(":")[0] or "0"
        if not name.isdigit():
            raise ConfigMissing(f"runAsNonRoot is set and the image's user {name!r} is no number: set runAsUser")
        if int(name) == 0:
            raise ConfigMissing("runAsNonRoot is set and the container would run as root: set runAsUser")
    if user is None and group is None:
        return ""
    name = str(user) if user is not None else image_user.partition(":")[0] or "0"
    return name if group is None else f"{name}:{group}"


def _first(pod: Pod, container: Container, name: str) -> int | None:
    """Return the container's own value, or else the pod's."""
    value = getattr(container.security_context, name, None)
    return value if value is not None else getattr(pod.spec.security_context, name, None)
