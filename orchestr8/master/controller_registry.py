"""The list of all controllers. Register new controllers here. Pure.

Each entry gives a controller's name, the kinds that it watches and the minimum interval between reconciles of a key.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

from orchestr8 import limits
from orchestr8.master.controllers import Controller
from orchestr8.master.controllers.cleanup import built_images, expiry, garbage_collector, namespaces, variable_secrets
from orchestr8.master.controllers.cluster import (
    api_services,
    cluster_defaults,
    cluster_roles,
    custom_resource_definitions,
    extension_authentication,
    flow_control,
    policy_status,
    resource_quotas,
    service_account_tokens,
)
from orchestr8.master.controllers.devices import device_taints, resource_claims, resource_slices
from orchestr8.master.controllers.loop import AdmitTransaction, run
from orchestr8.master.controllers.network import (
    api_address,
    build_policies,
    endpoint_mirroring,
    endpoints,
    ip_addresses,
    load_balancers,
    node_ipam,
    overlay_mode,
    service_addresses,
    service_cidrs,
)
from orchestr8.master.controllers.network.service_ranges import ServiceRanges
from orchestr8.master.controllers.node import extended_resources, node_lifecycle, reboot
from orchestr8.master.controllers.node.failure_detector import (
    NO_HOST_EVIDENCE,
    FailureDetector,
    HeartbeatTimes,
    HostEvidenceSource,
)
from orchestr8.master.controllers.workloads import (
    cronjob,
    daemonset,
    deployment,
    disruption,
    followers,
    job,
    replicaset,
    statefulset,
)
from orchestr8.master.ingress import host_controller
from orchestr8.master.ingress.classic import controller as ingress
from orchestr8.master.ingress.gateway import controller as gateway
from orchestr8.master.ingress.gateway import installation
from orchestr8.master.ingress.proxy import rotation
from orchestr8.master.operations import controller as operations
from orchestr8.master.state.protocols import StateReader, TransactionProposer
from orchestr8.master.storage.provisioning import (
    attachments,
    csi_nodes,
    ephemeral_claims,
    volume_attributes,
    volume_binding,
    volume_lifecycle,
)
from orchestr8.master.storage.replication import controller as replication
from orchestr8.master.storage.snapshots import binding as snapshot_binding
from orchestr8.master.storage.snapshots import installation as snapshot_installation
from orchestr8.pki.trust import Trust
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator

_STATEFUL_SET_KINDS = ("StatefulSet", "Pod", "ControllerRevision", "PersistentVolumeClaim")
_DAEMON_SET_KINDS = ("DaemonSet", "Pod", "ControllerRevision", "Node")
_REPLICA_SET_KINDS = ("ReplicaSet", "ReplicationController", "Pod", "Deployment")
_SCALABLE_KINDS = ("Deployment", "ReplicaSet", "ReplicationController", "StatefulSet")
_STORAGE = ("PersistentVolumeClaim", "PersistentVolume", "StorageClass", "Pod", "Node")
# These controllers watch every pod, so they are skipped in the many clusters that have none of these kinds.
_SUBJECTS = {
    attachments: ("PersistentVolume",),
    custom_resource_definitions: ("CustomResourceDefinition",),
    daemonset: ("DaemonSet",),
    deployment: ("Deployment",),
    disruption: ("PodDisruptionBudget",),
    replicaset: ("ReplicaSet", "ReplicationController"),
    replication: ("PersistentVolume",),
    resource_quotas: ("ResourceQuota",),
    statefulset: ("StatefulSet",),
    volume_lifecycle: ("PersistentVolume", "PersistentVolumeClaim"),
}


class ControllerSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings that controllers take from config.MasterSettings. They are the same on every master.

    ``trust`` holds the cluster's CAs.
    """

    cluster_cidr: str = "10.70.0.0/16"
    service_cidr: str = "10.96.0.0/16"
    node_port_range: str = "30000-32767"
    eviction_seconds: int = limits.EVICTION_SECONDS
    trust: Trust | None = None


async def run_controllers(
    leadership: TransactionProposer,
    store: StateReader,
    clock: Clock,
    names: NameGenerator,
    heartbeats: HeartbeatTimes,
    settings: ControllerSettings | None = None,
    admit: AdmitTransaction | None = None,
    evidence_source: HostEvidenceSource = NO_HOST_EVIDENCE,
    *others: Controller,
) -> None:
    """Run all controllers for one leadership term, until cancelled. ``others`` are those of higher layers."""
    settings = settings or ControllerSettings()
    detector = FailureDetector(heartbeats, clock.monotonic_seconds(), settings.eviction_seconds, evidence_source)
    everything = (*controllers(settings, names, detector), *others)
    await run(everything, leadership, store, clock, names, admit, settings.eviction_seconds)


def controllers(
    settings: ControllerSettings, names: NameGenerator, detector: FailureDetector
) -> tuple[Controller, ...]:
    """Return all controllers, in the order of their initial sync."""
    ranges = ServiceRanges.parse(settings.service_cidr, settings.node_port_range, settings.cluster_cidr)
    return (
        _controller(
            "bootstrap-controller", cluster_defaults.InitialObjects, "Namespace", "PriorityClass", "ServiceAccount"
        ),
        _controller("role-controller", cluster_roles, "ClusterRole", "ClusterRoleBinding"),
        _controller(
            "root-ca-certificate-publisher",
            cluster_defaults.RootCertificate,
            "Namespace",
            "ConfigMap",
            "Secret",
            trust=settings.trust,
        ),
        _controller(
            "token-controller", service_account_tokens, "Secret", "ServiceAccount", trust=settings.trust, names=names
        ),
        _controller("node-ipam-controller", node_ipam, "Node", "ClusterSettings", cluster_cidr=settings.cluster_cidr),
        _controller("overlay-controller", overlay_mode, "Node", "ClusterSettings"),
        _controller("node-controller", node_lifecycle, "Node", "Pod", "ClusterSettings", detector=detector),
        _controller(
            "build-policy-controller",
            build_policies,
            "NetworkPolicy",
            "ClusterSettings",
            cluster_cidr=settings.cluster_cidr,
        ),
        _controller("reboot-controller", reboot, "Node"),
        _controller("extended-resource-controller", extended_resources, "Node"),
        _controller(
            "deployment-controller", deployment, "Deployment", "ReplicaSet", "Pod", pause_seconds=0.02, burst=10
        ),
        _controller(
            "replicaset-controller", replicaset, *_REPLICA_SET_KINDS, pause_seconds=0.05, burst=10, names=names
        ),
        _controller("statefulset-controller", statefulset, *_STATEFUL_SET_KINDS, pause_seconds=0.02),
        _controller("cronjob-controller", cronjob, "CronJob", "Job", pause_seconds=0.5),
        _controller("job-controller", job, "Job", "Pod", pause_seconds=0.02, names=names),
        _controller("daemonset-controller", daemonset, *_DAEMON_SET_KINDS, pause_seconds=0.02, names=names),
        _controller(
            "disruption-controller", disruption, "PodDisruptionBudget", "Pod", *_SCALABLE_KINDS, pause_seconds=0.05
        ),
        _controller("service-controller", service_addresses, "Service", "ClusterSettings", ranges=ranges),
        _controller(
            "endpoint-slice-controller",
            endpoints,
            "Service",
            "Pod",
            "EndpointSlice",
            "Endpoints",
            "Deployment",
            "Node",
            pause_seconds=0.1,
            burst=10,
        ),
        _controller("endpoint-mirroring-controller", endpoint_mirroring, "Endpoints", "Service", "EndpointSlice"),
        _controller(
            "load-balancer-controller",
            load_balancers,
            "Service",
            "EndpointSlice",
            "Node",
            "ClusterSettings",
            pause_seconds=0.05,
            detector=detector,
        ),
        _controller(
            "api-address-controller",
            api_address,
            "Node",
            "ClusterSettings",
            "Pod",
            pause_seconds=0.05,
            detector=detector,
        ),
        _controller("ipaddress-controller", ip_addresses, *ip_addresses.WATCHED_KINDS, ranges=ranges),
        _controller("service-cidr-controller", service_cidrs, *service_cidrs.WATCHED_KINDS, ranges=ranges),
        _controller("flow-control-controller", flow_control, "FlowSchema", "PriorityLevelConfiguration"),
        _controller("validatingadmissionpolicy-status-controller", policy_status, "ValidatingAdmissionPolicy"),
        _controller("storageclass-controller", cluster_defaults.LocalStorageClass, "StorageClass"),
        _controller("ephemeral-volume-controller", ephemeral_claims, "Pod", "PersistentVolumeClaim"),
        _controller(volume_binding.NAME, volume_binding, *volume_binding.WATCHED_KINDS, pause_seconds=0.02),
        _controller("snapshot-installation-controller", snapshot_installation, *snapshot_installation.WATCHED_KINDS),
        _controller(snapshot_binding.NAME, snapshot_binding, *snapshot_binding.WATCHED_KINDS),
        _controller("operation-controller", operations, *operations.WATCHED_KINDS, pause_seconds=1.0),
        _controller("volume-replication-controller", replication, *replication.WATCHED_KINDS, names=names),
        _controller("volume-protection-controller", volume_lifecycle, *_STORAGE),
        _controller("volumeattributesclass-protection-controller", volume_attributes, *volume_attributes.WATCHED_KINDS),
        _controller("attachdetach-controller", attachments, *attachments.WATCHED_KINDS),
        _controller("csinode-controller", csi_nodes, "Node", "CSINode"),
        _controller("resource-slice-controller", resource_slices, *resource_slices.WATCHED_KINDS),
        _controller("resource-claim-controller", resource_claims, *resource_claims.WATCHED_KINDS),
        _controller("device-taint-eviction-controller", device_taints, *device_taints.WATCHED_KINDS, pause_seconds=0.5),
        _controller("host-name-controller", host_controller, *host_controller.WATCHED_KINDS, pause_seconds=0.05),
        _controller("ingress-controller", ingress, *ingress.WATCHED_KINDS, pause_seconds=0.25),
        _controller("proxy-rotation-controller", rotation, "ClusterSettings", "Node", "Pod"),
        _controller("gateway-installation-controller", installation, *installation.WATCHED_KINDS),
        _controller("gateway-controller", gateway, *gateway.WATCHED_KINDS, pause_seconds=0.25),
        _controller("resourcequota-controller", resource_quotas, pause_seconds=1.0),
        _controller("definition-controller", custom_resource_definitions),
        _controller(
            "api-service-controller", api_services, "APIService", "CustomResourceDefinition", pause_seconds=0.5
        ),
        _controller(
            "extension-authentication-controller",
            extension_authentication,
            "Namespace",
            "ConfigMap",
            "Role",
            "Secret",
            trust=settings.trust,
        ),
        _controller("garbage-collector", garbage_collector),
        _controller("namespace-controller", namespaces),
        _controller("pod-garbage-collector", expiry.FinishedPods, "Pod", pause_seconds=10.0),
        _controller("certificate-request-cleaner", expiry.CertificateRequests, "CertificateSigningRequest"),
        _controller("pod-certificate-request-cleaner", expiry.PodCertificateRequests, "PodCertificateRequest"),
        _controller("build-cleaner", built_images, "LoadedImage", "Namespace", "Pod"),
        _controller("variable-secret-cleaner", variable_secrets, "Secret"),
        _controller("follower-controller", followers, "CronJob", "Deployment"),
        _controller("upload-cleaner", expiry.BundleParts, "Secret"),
        _controller("token-cleaner", expiry.JoinTokens, "Secret"),
        _controller("event-expiry-controller", expiry.Events, "Event", pause_seconds=10.0),
    )


def _controller(
    name: str, implementation: Any, *kinds: str, pause_seconds: float = 0.0, burst: int = 0, **arguments: Any
) -> Controller:
    """Build a controller from the module or class that defines its functions.

    ``arguments`` are passed to ``decide`` after (view, key, now). Without ``kinds`` the controller watches all kinds.
    """
    decide: Callable[..., Any] = implementation.decide
    return Controller(
        name=name,
        affected=implementation.affected,
        all_keys=implementation.all_keys,
        decide=partial(decide, **arguments),
        kinds=frozenset(kinds) or None,
        pause_seconds=pause_seconds,
        burst=burst,
        subjects=_SUBJECTS.get(implementation, ()),
        warm_caches=getattr(implementation, "warm_caches", None),
        after_denial=getattr(implementation, "after_denial", None),
    )
