"""The ``security`` section of ClusterSettings, and the defaults for containers without a security context.

``defaults`` selects a whole profile, and individual fields override it. Sources: Kubernetes, "Configure a Security
Context for a Pod or Container" and "Process ID Limits And Reservations"; containerd's default capabilities.
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from orchestr8.api.cluster.node_settings import NO_PIDS_LIMIT, NodeSettings
from orchestr8.api.fields import ApiStruct, Int32, about
from orchestr8.api.validation.field_errors import FieldErrors

KUBERNETES, HARDENED = "kubernetes", "hardened"
DEFAULT_CAPABILITIES = (
    *("AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE", "NET_RAW"),
    *("SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT"),
)


class SecuritySettings(ApiStruct, frozen=True, kw_only=True):
    """SecuritySettings holds the cluster's security settings. Fields that are not set behave as in Kubernetes."""

    defaults: Annotated[
        str | None,
        about("Default security profile for containers: kubernetes (default), or the more restrictive hardened."),
    ] = None
    allow_privilege_escalation: Annotated[
        bool | None,
        about(
            "Whether setuid programs can gain privileges unless a container specifies otherwise. Defaults to true, "
            "or false if hardened.",
            zero_matters=True,
        ),
    ] = None
    dropped_capabilities: Annotated[
        tuple[str, ...],
        about(
            "Capabilities to remove from the default set; containers can add them back. Defaults to none, or "
            "AUDIT_WRITE, MKNOD and NET_RAW if hardened."
        ),
    ] = ()
    seccomp_default: Annotated[
        bool | None,
        about(
            "Whether containers without a seccompProfile use RuntimeDefault. Defaults to false, or true if hardened.",
            zero_matters=True,
        ),
    ] = None
    automount_service_account_token: Annotated[
        bool | None,
        about(
            "Whether pods get a ServiceAccount token if neither the pod nor the account specifies it. Defaults to "
            "true.",
            zero_matters=True,
        ),
    ] = None
    encryption_key_generation: Annotated[
        Int32 | None,
        about("Increment to make every host generate a new key for its data on disk: `orchestr8 secrets rotate-key`."),
    ] = None


class ContainerDefaults(msgspec.Struct, frozen=True, kw_only=True):
    """Security settings for containers that specify none. The field defaults are those of Kubernetes."""

    allow_privilege_escalation: bool = True
    dropped_capabilities: tuple[str, ...] = ()
    seccomp_default: bool = False
    pids_limit: int = NO_PIDS_LIMIT


_HARDENED = ContainerDefaults(
    allow_privilege_escalation=False,
    dropped_capabilities=("AUDIT_WRITE", "MKNOD", "NET_RAW"),
    seccomp_default=True,
    pids_limit=4096,
)


def container_defaults(security: SecuritySettings, nodes: NodeSettings) -> ContainerDefaults:
    """Return the effective container defaults for these settings."""
    profile = _HARDENED if security.defaults == HARDENED else ContainerDefaults()
    escalation, seccomp = security.allow_privilege_escalation, security.seccomp_default
    return ContainerDefaults(
        allow_privilege_escalation=profile.allow_privilege_escalation if escalation is None else escalation,
        dropped_capabilities=security.dropped_capabilities or profile.dropped_capabilities,
        seccomp_default=profile.seccomp_default if seccomp is None else seccomp,
        pids_limit=nodes.pod_pids_limit or profile.pids_limit,
    )


def check_security(errors: FieldErrors, security: SecuritySettings, path: str) -> None:
    errors.one_of(f"{path}.defaults", security.defaults, (KUBERNETES, HARDENED))
    for index, name in enumerate(security.dropped_capabilities):
        if name not in DEFAULT_CAPABILITIES:
            errors.not_supported(f"{path}.droppedCapabilities[{index}]", name, DEFAULT_CAPABILITIES)
    errors.at_least(f"{path}.encryptionKeyGeneration", security.encryption_key_generation, 0)
