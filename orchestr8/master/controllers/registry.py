"""List the controllers of a cluster: extend this list for a new one. Pure.

Each line names a controller, whose changes it follows and how soon it looks at the same key again.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

from orchestr8 import limits
from orchestr8.master.controllers import (
    Controller,
    api_services,
    cluster_defaults,
    cluster_roles,
    cronjob,
    csi_nodes,
    custom_resource_definitions,
    daemonset,
    deployment,
    device_taints,
    disruption,
    endpoint_mirroring,
    endpoints,
    ephemeral_claims,
    expiry,
    extended_resources,
    extension_authentication,
    flow_control,
    garbage_collector,
    ip_addresses,
    job,
    load_balancers,
    namespaces,
    node_ipam,
    node_lifecycle,
    overlay_mode,
    reboot,
    replicaset,
    resource_claims,
    resource_quotas,
    resource_slices,
    service_account_tokens,
    service_addresses,
    service_cidrs,
    statefulset,
    volume_attributes,
    volume_binding,
    volume_lifecycle,
)
from orchestr8.master.controllers.failure_detector import FailureDetector
from orchestr8.master.controllers.gateway import controller as gateway
from orchestr8.master.controllers.gateway import installation
from orchestr8.master.controllers.ingress import controller as ingress
from orchestr8.master.controllers.service_ranges import ServiceRanges
from orchestr8.names import NameGenerator
from orchestr8.pki.trust import Trust

_OF_STATEFUL_SETS = ("StatefulSet", "Pod", "ControllerRevision", "PersistentVolumeClaim")
_OF_DAEMON_SETS = ("DaemonSet", "Pod", "ControllerRevision", "Node")
_OF_REPLICA_SETS = ("ReplicaSet", "ReplicationController", "Pod")
_SCALED = ("Deployment", "ReplicaSet", "ReplicationController", "StatefulSet")
_STORAGE = ("PersistentVolumeClaim", "PersistentVolume", "StorageClass", "Pod", "Node")
# Of those that follow every pod, and have no work in many clusters.
_SUBJECTS = {
    custom_resource_definitions: ("CustomResourceDefinition",),
    daemonset: ("DaemonSet",),
    deployment: ("Deployment",),
    disruption: ("PodDisruptionBudget",),
    replicaset: ("ReplicaSet", "ReplicationController"),
    resource_quotas: ("ResourceQuota",),
    statefulset: ("StatefulSet",),
    volume_lifecycle: ("PersistentVolume", "PersistentVolumeClaim"),
}


class ControllerSettings(msgspec.Struct, frozen=True, kw_only=True):
    """Holds what controllers take from config.MasterSettings; the same on every master.

    ``trust``: the cluster's CAs.
    """

    cluster_cidr: str = "10.70.0.0/16"
    service_cidr: str = "10.96.0.0/16"
    node_port_range: str = "30000-32767"
    eviction_seconds: int = limits.EVICTION_SECONDS
    trust: Trust | None = None


def controllers(
    settings: ControllerSettings, names: NameGenerator, detector: FailureDetector
) -> tuple[Controller, ...]:
    """Return all controllers, in the order of their first look."""
    ranges = ServiceRanges.parse(settings.service_cidr, settings.node_port_range, settings.cluster_cidr)
    return (
        _of("bootstrap-controller", cluster_defaults.InitialObjects, "Namespace", "PriorityClass", "ServiceAccount"),
        _of("role-controller", cluster_roles, "ClusterRole", "ClusterRoleBinding"),
        _of(
            "root-ca-certificate-publisher",
            cluster_defaults.RootCertificate,
            "Namespace",
            "ConfigMap",
            "Secret",
            trust=settings.trust,
        ),
        _of(
            "token-controller",
            service_account_tokens,
            "Secret",
            "ServiceAccount",
            trust=settings.trust,
            names=names,
        ),
        _of("node-ipam-controller", node_ipam, "Node", "ClusterSettings", cluster_cidr=settings.cluster_cidr),
        _of("overlay-controller", overlay_mode, "Node", "ClusterSettings"),
        _of("node-controller", node_lifecycle, "Node", "Pod", detector=detector),
        _of("reboot-controller", reboot, "Node"),
        _of("extended-resource-controller", extended_resources, "Node"),
        _of("deployment-controller", deployment, "Deployment", "ReplicaSet", "Pod", pause_seconds=0.02),
        _of("replicaset-controller", replicaset, *_OF_REPLICA_SETS, pause_seconds=0.05, names=names),
        _of("statefulset-controller", statefulset, *_OF_STATEFUL_SETS, pause_seconds=0.02),
        _of("cronjob-controller", cronjob, "CronJob", "Job", pause_seconds=0.5),
        _of("job-controller", job, "Job", "Pod", pause_seconds=0.02, names=names),
        _of("daemonset-controller", daemonset, *_OF_DAEMON_SETS, pause_seconds=0.02, names=names),
        _of("disruption-controller", disruption, "PodDisruptionBudget", "Pod", *_SCALED, pause_seconds=0.05),
        _of("service-controller", service_addresses, "Service", "ClusterSettings", ranges=ranges),
        _of(
            "endpoint-slice-controller",
            endpoints,
            "Service",
            "Pod",
            "EndpointSlice",
            "Endpoints",
            "Node",
            pause_seconds=0.1,
        ),
        _of("endpoint-mirroring-controller", endpoint_mirroring, "Endpoints", "Service", "EndpointSlice"),
        _of(
            "load-balancer-controller",
            load_balancers,
            "Service",
            "EndpointSlice",
            "Node",
            "ClusterSettings",
            pause_seconds=0.05,
            detector=detector,
        ),
        _of("ipaddress-controller", ip_addresses, *ip_addresses.WATCHED_KINDS, ranges=ranges),
        _of("service-cidr-controller", service_cidrs, *service_cidrs.WATCHED_KINDS, ranges=ranges),
        _of("flow-control-controller", flow_control, "FlowSchema", "PriorityLevelConfiguration"),
        _of("storageclass-controller", cluster_defaults.LocalStorageClass, "StorageClass"),
        _of("ephemeral-volume-controller", ephemeral_claims, "Pod", "PersistentVolumeClaim"),
        _of(volume_binding.NAME, volume_binding, *_STORAGE, pause_seconds=0.02),
        _of("volume-protection-controller", volume_lifecycle, *_STORAGE),
        _of("volumeattributesclass-protection-controller", volume_attributes, *volume_attributes.WATCHED_KINDS),
        _of("csinode-controller", csi_nodes, "Node", "CSINode"),
        _of("resource-slice-controller", resource_slices, *resource_slices.WATCHED_KINDS),
        _of("resource-claim-controller", resource_claims, *resource_claims.WATCHED_KINDS),
        _of("device-taint-eviction-controller", device_taints, *device_taints.WATCHED_KINDS, pause_seconds=0.5),
        _of("ingress-controller", ingress, *ingress.WATCHED_KINDS, pause_seconds=0.25),
        _of("gateway-installation-controller", installation, *installation.WATCHED_KINDS),
        _of("gateway-controller", gateway, *gateway.WATCHED_KINDS, pause_seconds=0.25),
        _of("resourcequota-controller", resource_quotas, pause_seconds=1.0),
        _of("definition-controller", custom_resource_definitions),
        _of("api-service-controller", api_services, "APIService", "CustomResourceDefinition", pause_seconds=0.5),
        _of(
            "extension-authentication-controller",
            extension_authentication,
            "Namespace",
            "ConfigMap",
            "Role",
            "Secret",
            trust=settings.trust,
        ),
        _of("garbage-collector", garbage_collector),
        _of("namespace-controller", namespaces),
        _of("pod-garbage-collector", expiry.FinishedPods, "Pod", pause_seconds=10.0),
        _of("certificate-request-cleaner", expiry.CertificateRequests, "CertificateSigningRequest"),
        _of("pod-certificate-request-cleaner", expiry.PodCertificateRequests, "PodCertificateRequest"),
        _of("event-expiry-controller", expiry.Events, "Event", pause_seconds=10.0),
    )


def _of(name: str, decider: Any, *kinds: str, pause_seconds: float = 0.0, **arguments: Any) -> Controller:
    """Build a controller from the module or class that has its functions.

    ``arguments``: what ``decide`` takes besides (view, key, now). Without ``kinds`` it follows all of them.
    """
    decide: Callable[..., Any] = decider.decide
    return Controller(
        name=name,
        affected=decider.affected,
        all_keys=decider.all_keys,
        decide=partial(decide, **arguments),
        kinds=frozenset(kinds) or None,
        pause_seconds=pause_seconds,
        subjects=_SUBJECTS.get(decider, ()),
    )
