"""Write the stable series of kube-state-metrics. Pods and their owners are in workloads.py. Pure.

As in its default configuration, object labels and annotations are not exported.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from typing import Any

from orchestr8.api.access.certificates import CertificateSigningRequest
from orchestr8.api.cluster.limit_range import LimitRange
from orchestr8.api.cluster.node import Node, NodeSystemInfo
from orchestr8.api.cluster.resource_quota import ResourceQuota
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import Object
from orchestr8.api.network.ingress import Ingress, IngressBackend
from orchestr8.api.network.service import Endpoints, Service
from orchestr8.api.storage.claim import PersistentVolumeClaim, storage_of
from orchestr8.api.storage.volume import PersistentVolume, StorageClass
from orchestr8.master.metrics import workloads
from orchestr8.master.metrics.object_series import ObjectSeries, TooManySamples, amount, word
from orchestr8.util.exposition import Exposition, Labels, label_pairs

_NAME_LABELS = {"Job": "job_name", "Endpoints": "endpoint"}  # Prometheus reserves the "job" label


def write_object(series: Exposition, obj: Object) -> None:
    """Add the series of an object whose kind is in ``WRITERS``."""
    meta, subject = obj.metadata, "endpoint" if obj.kind == "Endpoints" else obj.kind.lower()
    labels = {_NAME_LABELS.get(obj.kind, subject): meta.name}
    if meta.namespace:
        labels["namespace"] = meta.namespace
    if obj.kind in ("Pod", "Service"):
        labels["uid"] = meta.uid
    if isinstance(obj, CertificateSigningRequest):
        labels["signer_name"] = obj.spec.signer_name
    own = ObjectSeries(series, f"kube_{subject}", label_pairs(labels))
    own.add(created=meta.creation_timestamp)
    with contextlib.suppress(TooManySamples):
        WRITERS[obj.kind](own, obj)


def _node(series: ObjectSeries, obj: Node) -> None:
    spec, status, system = obj.spec, obj.status, obj.status.node_info or NodeSystemInfo()
    info = {
        "kernel_version": system.kernel_version,
        "os_image": system.os_image,
        "container_runtime_version": system.container_runtime_version,
        "kubelet_version": system.kubelet_version,
        "kubeproxy_version": system.kube_proxy_version,
        "system_uuid": system.system_uuid,
        "provider_id": spec.provider_id,
        "pod_cidr": spec.pod_cidr,
        "internal_ip": next(iter(obj.internal_addresses), ""),
    }
    series.add(info, info=1)
    series.add(spec_unschedulable=bool(spec.unschedulable))
    for taint in spec.taints:
        series.add({"key": taint.key, "value": taint.value, "effect": taint.effect}, spec_taint=1)
    series.resources("status_capacity", status.capacity)
    series.resources("status_allocatable", status.allocatable)
    for each in status.conditions:
        series.condition("status_condition", "status", each.status, condition=each.type)


def _namespace(series: ObjectSeries, obj: Namespace) -> None:
    series.one_of("status_phase", "phase", ("Active", "Terminating"), obj.status.phase)


def _quota(series: ObjectSeries, obj: ResourceQuota) -> None:
    for type_, amounts in (("hard", obj.status.hard), ("used", obj.status.used)):
        for resource, text in amounts.items():
            series.add_plain({"resource": resource, "type": type_}, amount(text))


def _limit_range(series: ObjectSeries, obj: LimitRange) -> None:
    for each in obj.spec.limits:
        constraints = {"min": each.min, "max": each.max, "default": each.default}
        constraints |= {"defaultRequest": each.default_request, "maxLimitRequestRatio": each.max_limit_request_ratio}
        for constraint, amounts in constraints.items():
            for resource, text in amounts.items():
                series.add_plain({"resource": resource, "type": each.type, "constraint": constraint}, amount(text))


def _signing_request(series: ObjectSeries, obj: CertificateSigningRequest) -> None:
    series.add(cert_length=len(obj.status.certificate or b""))
    for type_ in ("Approved", "Denied", "Failed"):
        series.add({"condition": type_.lower()}, condition=sum(each.type == type_ for each in obj.status.conditions))


def _config_map(series: ObjectSeries, _obj: ConfigMap) -> None:
    series.add(info=1)


def _secret(series: ObjectSeries, obj: Secret) -> None:
    series.add(info=1)
    series.add({"type": obj.type}, type=1)


# -- network -----------------------------------------------------------------------------------------------------


def _service(series: ObjectSeries, obj: Service) -> None:
    spec = obj.spec
    info = {
        "cluster_ip": spec.cluster_ip,
        "external_name": spec.external_name,
        "external_traffic_policy": spec.external_traffic_policy,
        "load_balancer_ip": spec.load_balancer_ip,
    }
    series.add(info, info=1)
    series.add({"type": spec.type}, spec_type=1)
    for address in spec.external_ips:
        series.add({"external_ip": address}, spec_external_ip=1)
    for each in obj.status.load_balancer.ingress:
        series.add({"ip": each.ip, "hostname": each.hostname}, status_load_balancer_ingress=1)


def _endpoints(series: ObjectSeries, obj: Endpoints) -> None:
    series.add(info=1)
    for subset in obj.subsets:
        for port in subset.ports:
            labels = {"port_name": port.name, "port_protocol": port.protocol, "port_number": str(port.port)}
            series.add(labels, ports=1)
            for is_ready, addresses in ((True, subset.addresses), (False, subset.not_ready_addresses)):
                for each in addresses:
                    series.add({**labels, "ip": each.ip, "ready": word(is_ready)}, address=1)


def _ingress(series: ObjectSeries, obj: Ingress) -> None:
    by_annotation = obj.metadata.annotations.get("kubernetes.io/ingress.class")
    series.add({"ingressclass": by_annotation or obj.spec.ingress_class_name or "_default"}, info=1)
    for rule in obj.spec.rules:
        for each in rule.http.paths if rule.http is not None else ():
            labels = {"host": rule.host, "path": each.path, "path_type": each.path_type}
            series.add({**labels, **_backend(each.backend)}, path=1)
    for tls in obj.spec.tls:
        for host in tls.hosts:
            series.add({"tls_host": host, "secret": tls.secret_name}, tls=1)


def _backend(backend: IngressBackend) -> Labels:
    if (service := backend.service) is not None:
        return {"service_name": service.name, "service_port": str((service.port and service.port.number) or 0)}
    if (other := backend.resource) is not None:
        fields = {"resource_api_group": "apiGroup", "resource_kind": "kind", "resource_name": "name"}
        return {label: str(other.get(field, "")) for label, field in fields.items()}
    return {}


# -- storage -----------------------------------------------------------------------------------------------------


def _claim(series: ObjectSeries, obj: PersistentVolumeClaim) -> None:
    spec = obj.spec
    info = {"storageclass": spec.storage_class_name, "volumename": spec.volume_name, "volumemode": spec.volume_mode}
    series.add(info, info=1)
    series.add(resource_requests_storage_bytes=amount(storage_of(obj)))
    series.one_of("status_phase", "phase", ("Lost", "Bound", "Pending"), obj.status.phase)
    for mode in spec.access_modes:
        series.add({"access_mode": mode}, access_mode=1)


def _volume(series: ObjectSeries, obj: PersistentVolume) -> None:
    spec = obj.spec
    info = {"storageclass": spec.storage_class_name, "reclaim_policy": spec.persistent_volume_reclaim_policy}
    if spec.host_path is not None:
        info |= {"host_path": spec.host_path.path, "host_path_type": spec.host_path.type}
    if spec.local is not None:
        info |= {"local_path": spec.local.path, "local_fs": spec.local.fs_type}
    if spec.nfs is not None:
        info |= {"nfs_server": spec.nfs.server, "nfs_path": spec.nfs.path}
    if spec.csi is not None:
        info |= {
            "csi_driver": str(spec.csi.get("driver", "")),
            "csi_volume_handle": str(spec.csi.get("volumeHandle", "")),
        }
    series.add(info, info=1)
    series.add(capacity_bytes=amount(spec.capacity.get("storage")))
    series.one_of("status_phase", "phase", ("Pending", "Available", "Bound", "Released", "Failed"), obj.status.phase)
    if spec.claim_ref is not None:
        series.add({"name": spec.claim_ref.name, "claim_namespace": spec.claim_ref.namespace}, claim_ref=1)


def _storage_class(series: ObjectSeries, obj: StorageClass) -> None:
    info = {"reclaim_policy": obj.reclaim_policy, "volume_binding_mode": obj.volume_binding_mode}
    series.add({"provisioner": obj.provisioner, **info}, info=1)


WRITERS: Mapping[str, Callable[[ObjectSeries, Any], None]] = {
    "CertificateSigningRequest": _signing_request,
    "ConfigMap": _config_map,
    "CronJob": workloads.cron_job,
    "DaemonSet": workloads.daemon_set,
    "Deployment": workloads.deployment,
    "Endpoints": _endpoints,
    "HorizontalPodAutoscaler": workloads.autoscaler,
    "Ingress": _ingress,
    "Job": workloads.job,
    "LimitRange": _limit_range,
    "Namespace": _namespace,
    "Node": _node,
    "PersistentVolume": _volume,
    "PersistentVolumeClaim": _claim,
    "Pod": workloads.pod,
    "PodDisruptionBudget": workloads.disruption_budget,
    "ReplicaSet": workloads.replica_set,
    "ReplicationController": workloads.replica_set,
    "ResourceQuota": _quota,
    "Secret": _secret,
    "Service": _service,
    "StatefulSet": workloads.stateful_set,
    "StorageClass": _storage_class,
}
