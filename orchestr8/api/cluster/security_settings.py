"""Define the section ``security`` of ClusterSettings, and what holds for a container that says nothing of its rights.

``defaults`` chooses all of that at once; a field that is set wins over it. Sources: Kubernetes, "Configure a Security
Context for a Pod or Container", "Process ID Limits And Reservations"; containerd's default capabilities.
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from orchestr8.api.cluster.node_settings import NO_PIDS_LIMIT, NodeSettings
from orchestr8.api.field_errors import FieldErrors
from orchestr8.api.fields import ApiStruct, Int32, about

KUBERNETES, HARDENED = "kubernetes", "hardened"
DEFAULT_CAPABILITIES = (
    *("AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE", "NET_RAW"),
    *("SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT"),
)


class SecuritySettings(ApiStruct, frozen=True, kw_only=True):
    """SecuritySettings holds the cluster's security settings. Fields that are not set behave as in Kubernetes."""

    defaults: Annotated[
        str | None,
        about("What containers may do where their pods say nothing: kubernetes (default), or hardened for less."),
    ] = None
    allow_privilege_escalation: Annotated[
        bool | None,
        about(
            "Whether setuid programs gain rights in containers that do not say; default true, hardened false.",
            zero_matters=True,
        ),
    ] = None
    dropped_capabilities: Annotated[
        tuple[str, ...],
        about(
            "Default capabilities that a container has only if it adds them; "
            "default none, hardened AUDIT_WRITE, MKNOD and NET_RAW."
        ),
    ] = ()
    seccomp_default: Annotated[
        bool | None,
        about(
            "Whether containers without a seccompProfile get RuntimeDefault; default false, hardened true.",
            zero_matters=True,
        ),
    ] = None
    automount_service_account_token: Annotated[
        bool | None,
        about(
            "Whether pods get a token of their ServiceAccount when neither they nor the account says so; default true.",
            zero_matters=True,
        ),
    ] = None
    encryption_key_generation: Annotated[
        Int32 | None,
        about("Raised by one, every host makes a new key for what it keeps on disk: orchestr8 secrets rotate-key."),
    ] = None


class ContainerDefaults(msgspec.Struct, frozen=True, kw_only=True):
    """Holds what a container gets where its pod says nothing. The values given here are Kubernetes'."""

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
    """Return what holds under these settings."""
    chosen = _HARDENED if security.defaults == HARDENED else ContainerDefaults()
    escalation, seccomp = security.allow_privilege_escalation, security.seccomp_default
    return ContainerDefaults(
        allow_privilege_escalation=chosen.allow_privilege_escalation if escalation is None else escalation,
        dropped_capabilities=security.dropped_capabilities or chosen.dropped_capabilities,
        seccomp_default=chosen.seccomp_default if seccomp is None else seccomp,
        pids_limit=nodes.pod_pids_limit or chosen.pids_limit,
    )


def check_security(errors: FieldErrors, security: SecuritySettings, path: str) -> None:
    errors.one_of(f"{path}.defaults", security.defaults, (KUBERNETES, HARDENED))
    for index, name in enumerate(security.dropped_capabilities):
        if name not in DEFAULT_CAPABILITIES:
            errors.not_supported(f"{path}.droppedCapabilities[{index}]", name, DEFAULT_CAPABILITIES)
    errors.at_least(f"{path}.encryptionKeyGeneration", security.encryption_key_generation, 0)
