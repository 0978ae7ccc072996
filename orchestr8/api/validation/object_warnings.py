"""Warnings about valid but deprecated or ineffective fields of an object.

The wording is that of Kubernetes' API server. Warnings about pods and pod templates are in pod_warnings.py.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from ipaddress import ip_interface

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.configuration import Secret
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.api.custom.format_warnings import format_warnings
from orchestr8.api.meta import Object
from orchestr8.api.network import ingress
from orchestr8.api.network.policy import NetworkPolicy
from orchestr8.api.network.service import Endpoints, EndpointSlice, Service
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.claim import PersistentVolumeClaim, PersistentVolumeClaimSpec
from orchestr8.api.storage.volume import OLD_CLASS, PersistentVolume
from orchestr8.api.validation import syntax
from orchestr8.api.validation.pod_warnings import driver_warnings, field_warnings, fraction_warnings
from orchestr8.api.well_known import TLS_SECRET
from orchestr8.api.workloads.jobs import CronJob, Job
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.api.workloads.replication_controller import ReplicationController
from orchestr8.api.workloads.stateful import StatefulSet

_OLD_HINTS = "service.kubernetes.io/topology-aware-hints"
_LABEL_CHARS = 63
_DOTTED_QUAD = re.compile(r"[0-9]{1,9}(\.[0-9]{1,9}){3}")


def object_warnings(obj: Object, *, is_new: bool) -> Iterator[str]:
    """Yield all warnings for an object that is new or whose spec has changed."""
    if is_new and ("." in obj.metadata.name or len(obj.metadata.name) > _LABEL_CHARS):
        yield from _name_warnings(obj)
    if isinstance(obj, PersistentVolumeClaim | PersistentVolume) and OLD_CLASS in obj.metadata.annotations:
        yield f'metadata.annotations[{OLD_CLASS}]: deprecated since v1.8; use "storageClassName" attribute instead'
    match obj:
        case PersistentVolumeClaim():
            yield from _claim_warnings(obj.spec, "spec")
        case PersistentVolume():
            yield from driver_warnings(obj.spec, "spec")
            if obj.spec.persistent_volume_reclaim_policy == "Recycle":
                yield (
                    "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated."
                    " Instead, the recommended approach is to use dynamic provisioning."
                )
        case CustomResourceDefinition():
            yield from format_warnings(obj)
        case Secret() if obj.type == TLS_SECRET:
            for key, part in (("tls.crt", "certificate"), ("tls.key", "key")):
                if b"-----BEGIN " not in obj.data.get(key, b""):
                    yield f"tls: failed to find any PEM data in {part} input"
                    break
        case StatefulSet():
            for index, claim in enumerate(obj.spec.volume_claim_templates):
                yield from _claim_warnings(claim.spec, f"spec.volumeClaimTemplates[{index}]")
            if (obj.spec.revision_history_limit or 0) < 0:
                yield (
                    "spec.revisionHistoryLimit: a negative value retains all historical revisions;"
                    " a value >= 0 is recommended"
                )
        case Service():
            yield from _service_warnings(obj)
        case Endpoints():
            yield "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice"
        case EndpointSlice(address_type="FQDN"):
            yield "spec.addressType: FQDN endpoints are deprecated"
        case ingress.Ingress() if is_new and obj.spec.ingress_class_name is None:
            if ingress.OLD_CLASS in obj.metadata.annotations:
                yield f"annotation \"{ingress.OLD_CLASS}\" is deprecated, please use 'spec.ingressClassName' instead"
        case NetworkPolicy():
            yield from _policy_warnings(obj)
        case Node() if obj.spec.external_id:
            yield "spec.externalID: this field is deprecated, and is unused by Kubernetes"
    yield from field_warnings(obj)


def _name_warnings(obj: Object) -> Iterator[str]:
    if isinstance(obj, Pod):
        used = "in the Pod's hostname"
    elif isinstance(obj, CronJob | Deployment | Job | ReplicaSet | ReplicationController):
        used = "in Pod names and hostnames"
    else:
        return
    name = obj.metadata.name
    faults = [f"must be no more than {_LABEL_CHARS} characters"] if len(name) > _LABEL_CHARS else []
    faults += ["must not contain dots"] if "." in name else []
    yield (
        f"metadata.name: this is used {used}, which can result in surprising behavior;"
        f" a DNS label is recommended: [{' '.join(faults)}]"
    )


def _claim_warnings(spec: PersistentVolumeClaimSpec, path: str) -> Iterator[str]:
    if spec.resources is not None:
        yield from fraction_warnings(spec.resources.requests, f"{path}.resources.requests", ("storage",))
        yield from fraction_warnings(spec.resources.limits, f"{path}.resources.limits", ("storage",))


def _service_warnings(service: Service) -> Iterator[str]:
    spec = service.spec
    if _OLD_HINTS in service.metadata.annotations:
        yield f"annotation {_OLD_HINTS} is deprecated, please use service.kubernetes.io/topology-mode instead"
    if spec.cluster_ip == "None":
        for field, is_set in (
            ("loadBalancerIP", bool(spec.load_balancer_ip)),
            ("externalIPs", bool(spec.external_ips)),
            ("SessionAffinity", spec.session_affinity == "ClientIP"),
        ):
            if is_set:
                yield f"spec.{field} is ignored for headless services"
    if _DOTTED_QUAD.fullmatch(written := spec.load_balancer_ip or ""):
        plain = ".".join(str(int(part)) for part in written.split("."))
        if plain != written and not syntax.address(plain):
            yield (
                f'spec.loadBalancerIP: non-standard IP address "{written}" will be considered invalid in a future'
                f' Kubernetes release: use "{plain}"'
            )
    if spec.external_name and spec.type != "ExternalName":
        yield 'spec.externalName is ignored when spec.type is not "ExternalName"'


def _policy_warnings(policy: NetworkPolicy) -> Iterator[str]:
    rules = [(f"spec.ingress[{index}].from", rule.from_) for index, rule in enumerate(policy.spec.ingress)]
    rules += [(f"spec.egress[{index}].to", rule.to) for index, rule in enumerate(policy.spec.egress)]
    for path, peers in rules:
        for index, peer in enumerate(peers):
            if peer.ip_block is not None:
                yield from _ambiguous_network(peer.ip_block.cidr, f"{path}[{index}].ipBlock.cidr")
                for position, text in enumerate(peer.ip_block.except_):
                    yield from _ambiguous_network(text, f"{path}[{index}].ipBlock.except[{position}]")


def _ambiguous_network(text: str, path: str) -> Iterator[str]:
    interface = ip_interface(text)
    if interface.ip != interface.network.network_address:
        choices = f'"{interface.network}" or "{interface.ip}/{interface.max_prefixlen}"'
        yield f'{path}: CIDR value "{text}" is ambiguous in this context (should be {choices}?)'
