"""Find what would break at the Pod Security level baseline, and what a namespace's users could still use. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.access.rules import Attributes
from orchestr8.api.core.configuration import Secret
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.network import reservations
from orchestr8.api.network.service import Service
from orchestr8.api.pods import pod_security
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.host_directory import host_directory_of
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.authorization import is_allowed
from orchestr8.master.notifications.channels import SECRET_TYPE as CHANNEL_TYPE
from orchestr8.master.policy import nfs_exports
from orchestr8.master.sources.usage import startable_specs
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.pki.bearer_tokens import account_user
from orchestr8.store.view import View

_SYSTEM = "kube-system"
_LOGIN_TYPES = {
    CHANNEL_TYPE: "alert channel",
    "kubernetes.io/dockerconfigjson": "registry login",
    "kubernetes.io/dockercfg": "registry login",
}


def baseline_conflicts(view: View, namespace: str) -> Iterator[str]:
    """Describe the objects that the level would refuse, and which give their editors access to the hosts."""
    for name, spec in startable_specs(view, namespace):
        if problems := pod_security.violations(spec, "baseline"):
            yield f"{name} uses {', '.join(problems)}"
        elif problem := nfs_exports.describe_violations(spec, view):
            yield f"{name} {problem}"
    for claim in view.list(PersistentVolumeClaim, namespace):
        volume = view.get(PersistentVolume, "", claim.spec.volume_name or "")
        if volume is not None and host_directory_of(volume) is not None:
            yield f"pvc/{claim.metadata.name} is a directory of its node"
    reserved = reservations.host_reservations(cluster_settings(view), (), None)
    for service in view.list(Service, namespace):
        if not all(map(reserved.is_assigned_to_services, service.spec.external_ips)):
            yield f"service/{service.metadata.name} uses externalIPs"


def find_powerful_account(view: View, namespace: str) -> str:
    """Return a service account through which an editor could lift the level or take over the cluster, or ""."""
    escapes = (
        *(Attributes(verb, resource="namespaces", namespace=namespace, name=namespace) for verb in ("patch", "update")),
        *(Attributes(verb, resource="secrets", namespace=_SYSTEM) for verb in ("get", "list", "watch")),
        Attributes("create", resource="pods", namespace=_SYSTEM),
    )
    groups = "system:authenticated", "system:serviceaccounts", f"system:serviceaccounts:{namespace}"
    for name in sorted({"default", *(each.metadata.name for each in view.list(ServiceAccount, namespace))}):
        if any(is_allowed(Identity(account_user(namespace, name), groups), each, view) for each in escapes):
            return name
    return ""


def readable_logins(view: View, namespace: str) -> Iterator[str]:
    """Name the other logins, which belong to the namespace and so to its developers."""
    for secret in view.list(Secret, namespace):
        if title := _LOGIN_TYPES.get(secret.type or ""):
            yield f"the {title} {secret.metadata.name}"
