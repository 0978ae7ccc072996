"""Admission checks that reject otherwise valid objects based on the cluster state or the requesting user.

A check returns warnings for the client or raises Forbidden. All checks run on every write, including dry runs, in the
order of ``CHECKS``. An existing object is only checked again if the write changes the fields that the check covers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice
from shlex import quote
from typing import Any

import msgspec

from orchestr8.api.access.certificates import CertificateSigningRequest
from orchestr8.api.cluster.node import Lease, Node, NodeSpec
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.custom.cel_rules import validate_custom
from orchestr8.api.custom.kind import CustomKind
from orchestr8.api.meta import controller_of
from orchestr8.api.network import reservations
from orchestr8.api.network.reservations import HostReservations
from orchestr8.api.network.service import EndpointSlice, Service, ServiceSpec
from orchestr8.api.pods import pod_security
from orchestr8.api.pods.mirror_pods import MIRROR
from orchestr8.api.pods.pod import Pod, PodSpec
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import StorageClass, class_of
from orchestr8.api.validation.object_warnings import object_warnings
from orchestr8.api.well_known import HOSTNAME_LABEL
from orchestr8.errors import Cause, Forbidden
from orchestr8.master.access import service_accounts
from orchestr8.master.apiserver.admission.api_address import check_api_address
from orchestr8.master.apiserver.admission.authentication_settings import check_authentication_change
from orchestr8.master.apiserver.admission.backup_policies import check_backup_policies
from orchestr8.master.apiserver.admission.certificates import check_signable, check_signing
from orchestr8.master.apiserver.admission.cluster_settings import check_proxy_ports
from orchestr8.master.apiserver.admission.context import AdmissionRequest
from orchestr8.master.apiserver.admission.device_claims import check_admin_access
from orchestr8.master.apiserver.admission.host_names import warn_about_foreign_hosts
from orchestr8.master.apiserver.admission.imports import check_causes, import_warnings, is_trusted_import
from orchestr8.master.apiserver.admission.operations import check_operation
from orchestr8.master.apiserver.admission.protected_configmaps import check_leader_records
from orchestr8.master.apiserver.admission.running_operations import check_running_operations
from orchestr8.master.apiserver.admission.trust import check_trust
from orchestr8.master.apiserver.admission.unsupported import check_unsupported
from orchestr8.master.apiserver.authorization import requesting_node
from orchestr8.master.apiserver.fairness.threads import run_within_cpu_limit
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.nodes.registration import may_set_label
from orchestr8.master.policy import pod_admission
from orchestr8.master.policy.namespace_limits import limit_ranges
from orchestr8.master.state import cluster_settings
from orchestr8.master.state.git_logins import find_login_key
from orchestr8.master.volume_rules.matching import requested_bytes
from orchestr8.store.command import Key

_MAX_TYPO_WARNINGS = 32
Check = Callable[[AdmissionRequest], tuple[str, ...]]


def check(request: AdmissionRequest) -> tuple[str, ...]:
    """Run all checks and return their warnings. Raises Forbidden."""
    return tuple(warning for each in CHECKS for warning in each(request))


async def check_custom_object(
    target: ResourceTarget, old: Any, new: Any, *, is_import: bool = False
) -> tuple[str, ...]:
    """Validate a custom object, and return warnings or raise Invalid with all its errors. Built-in kinds are ignored.

    ``old`` is None for a new object.
    """
    kind = target.kind
    if isinstance(kind, CustomKind):
        subject = f'{target.resource} "{new.metadata.name}" is invalid: its x-kubernetes-validations'
        causes = await run_within_cpu_limit(
            lambda check_cpu_time: validate_custom(kind, old, new, check_cpu_time), subject
        )
        return await check_causes(target, new, causes, is_import=is_import)
    return ()


def _check_claim_growth(request: AdmissionRequest) -> tuple[str, ...]:
    """Allow a claim to grow only if its storage class permits expansion."""
    old, new = request.old, request.new
    if not isinstance(new, PersistentVolumeClaim) or old is None or requested_bytes(new) <= requested_bytes(old):
        return ()
    storage_class = request.view.get(StorageClass, "", class_of(new) or "")
    if storage_class is None or not storage_class.allow_volume_expansion:
        raise Forbidden(
            f'persistentvolumeclaims "{new.metadata.name}" is forbidden: only dynamically provisioned pvc can be'
            " resized and the storageclass that provisions the pvc must support resize (allowVolumeExpansion)"
        )
    return ()


def _check_classes(request: AdmissionRequest) -> tuple[str, ...]:
    """Reject a new pod whose priority class or runtime class does not exist."""
    if (
        request.old is None
        and isinstance(request.new, Pod)
        and (problem := pod_admission.class_problem(request.new.spec, request.view))
    ):
        raise Forbidden(f'pods "{request.name}" is forbidden: {problem}')
    return ()


def _check_pod_security(request: AdmissionRequest) -> tuple[str, ...]:
    """Apply the namespace's pod security level: reject violating pods, and warn about violating workloads."""
    new = request.new
    if not request.spec_changed or request.target.subresource not in ("", "ephemeralcontainers"):
        return ()
    spec = request.pod_spec
    if spec is None:
        return ()
    namespace = request.target.namespace
    if isinstance(new, Pod) and (violation := pod_admission.security_problem(spec, namespace, request.view, "enforce")):
        raise Forbidden(f'pods "{request.name}" is forbidden: {violation}')
    violation = pod_admission.security_problem(spec, namespace, request.view, "warn")
    return (f"would {violation.replace('violates', 'violate', 1)}",) if violation else ()


def _warn_about_missing_token(request: AdmissionRequest) -> tuple[str, ...]:
    """Warn if pods name a service account but get no token because automounting is disabled by default."""
    spec = request.pod_spec if request.spec_changed else None
    if spec is None or spec.service_account_name in (None, "", "default"):
        return ()
    if (
        service_accounts.automounts_by_default(request.view)
        or service_accounts.automount_choice(spec, request.target.namespace, request.view) is not None
    ):
        return ()
    return (
        f"pods of service account {spec.service_account_name} get no token unless the pod or the account sets "
        "automountServiceAccountToken: true",
    )


def _check_certificate_request(request: AdmissionRequest) -> tuple[str, ...]:
    if isinstance(request.new, CertificateSigningRequest):
        if request.old is None:
            check_signable(request.new, request.view, request.context)
        else:
            check_signing(request.old, request.new, request.context.identity, request.view)
    return ()


def _warn_about_typos(request: AdmissionRequest) -> tuple[str, ...]:
    """Warn about likely typos.

    Pods are only checked on creation, because they are updated often, and rarely by people.
    """
    if not request.spec_changed or (request.old is not None and isinstance(request.new, Pod)):
        return ()
    return tuple(islice(object_warnings(request.new, is_new=request.old is None), _MAX_TYPO_WARNINGS))


def _check_limit_ranges(request: AdmissionRequest) -> tuple[str, ...]:
    """Raise Forbidden if a new or resized pod, or a changed claim, violates a LimitRange."""
    new = request.new
    is_sized = isinstance(new, Pod) and (request.old is None or request.target.subresource == "resize")
    if (is_sized or (isinstance(new, PersistentVolumeClaim) and request.spec_changed)) and (
        problem := limit_ranges.problem(new, request.view)
    ):
        raise Forbidden(f'{request.target.resource} "{request.name}" is forbidden: {problem}')
    return ()


def _check_node_restriction(request: AdmissionRequest) -> tuple[str, ...]:
    """Limit what a node may write about itself to what it may set at registration. Raises Forbidden.

    A node may only write its own objects. It may not change its taints, its pod CIDRs or the labels that users rely on
    to place pods. It may cordon itself, which it does when it leaves.

    Source: Kubernetes, "Admission Control" (NodeRestriction).
    """
    node, new = requesting_node(request.context.identity), request.new
    if node and isinstance(new, Pod) and request.old is not None and (field := _protected_change(request.old, new)):
        raise Forbidden(f'pods "{request.name}" is forbidden: node "{node}" cannot update {field} through pod status')
    if not node or not isinstance(new, Node | Lease):
        return ()
    prefix = f'{request.target.resource} "{request.name}" is forbidden: node "{node}" '
    if request.name != node:
        raise Forbidden(f"{prefix}may only modify its own objects")
    if isinstance(new, Node):
        old = request.old if request.old is not None else Node()
        changed = dict(old.metadata.labels.items() ^ new.metadata.labels.items())
        if reserved := sorted(key for key in changed if not _may_change_label(new, key)):
            raise Forbidden(f"{prefix}may not add, change or remove these labels: {', '.join(reserved)}")
        cordoned = msgspec.structs.replace(old.spec, unschedulable=True)
        if new.spec not in ((old.spec, cordoned) if request.old is not None else (_allowed_initial_spec(new.spec),)):
            raise Forbidden(f"{prefix}may not change its taints or pod CIDRs, or uncordon itself")
    return ()


def _protected_change(old: Pod, new: Pod) -> str:
    """Return the changed metadata that the pod's node may not change, or "".

    A node can create a mirror pod in any namespace. Without its annotation, that pod would get a service account token.
    """
    if new.metadata.labels != old.metadata.labels:
        return "labels"
    is_same_mirror = new.metadata.annotations.get(MIRROR) == old.metadata.annotations.get(MIRROR)
    return "" if is_same_mirror else f"the annotation {MIRROR}"


def _may_change_label(node: Node, key: str) -> bool:
    """Volumes find their node by its hostname label, so a node may set that label only to its own name."""
    return node.metadata.labels.get(key) == node.metadata.name if key == HOSTNAME_LABEL else may_set_label(key)


def _allowed_initial_spec(spec: NodeSpec) -> NodeSpec:
    """Return the spec fields that a new node may set."""
    return msgspec.structs.replace(NodeSpec(), taints=spec.taints, provider_id=spec.provider_id)


def _check_host_addresses(request: AdmissionRequest) -> tuple[str, ...]:
    """Reject Services and pods that claim addresses or ports that belong to the hosts or masters.

    The rules are in api/network/reservations.py. Only new claims are rejected, so that an object stored by an earlier
    version can still be imported, or updated to have such claims removed; nodes ignore them. Raises Forbidden with the
    offending field.
    """
    service = isinstance(request.new, Service)
    may_claim = service or (request.pod_spec is not None and _has_host_port(request.pod_spec))
    if not may_claim or not request.spec_changed or _is_controlled(request.new):
        return ()
    view = request.view
    api = view.get(EndpointSlice, *reservations.API_SERVICE)
    reserved = reservations.host_reservations(
        cluster_settings.cluster_settings(view),
        view.list(Node) if service else (),
        api,
        request.context.master_addresses_fn(),
    )
    old_problems = {
        problem for _, problem in _address_problems(msgspec.structs.replace(request, new=request.old), reserved)
    }
    causes = [
        Cause(field, problem) for field, problem in _address_problems(request, reserved) if problem not in old_problems
    ]
    if causes and not is_trusted_import(request.context, view):
        first = causes[0]
        raise Forbidden(f'{request.target.resource} "{request.name}" is forbidden: {first.field}: {first.message}')
    return import_warnings(causes)


def _check_external_ips(request: AdmissionRequest) -> tuple[str, ...]:
    """Keep a namespace with a Pod Security level from capturing the traffic to an address of its choice.

    Source: CVE-2020-8554. An administrator may set addresses aside, and an existing Service keeps those that it has.
    """
    if not isinstance(request.new, Service) or not request.new.spec.external_ips:
        return ()
    view, name = request.view, request.target.namespace
    namespace = view.get(Namespace, "", name)
    level = pod_security.level_of(namespace.metadata.labels if namespace is not None else {}, "enforce")
    reserved = reservations.host_reservations(cluster_settings.cluster_settings(view), (), None)
    (old_addresses, old_ports), (addresses, ports) = map(_external_endpoints, (request.old, request.new))
    added = addresses - old_addresses if ports <= old_ports else addresses
    refused = sorted(each for each in added if not reserved.is_assigned_to_services(each))
    if level == "privileged" or not refused or is_trusted_import(request.context, view):
        return ()
    raise Forbidden(
        f'services "{request.name}" is forbidden: spec.externalIPs: the Pod Security level {level} of namespace {name} '
        f"does not let a Service take the traffic of {refused[0]}. Use the type LoadBalancer, or ask an administrator "
        "to add the address to spec.network.externalIPRanges with: orchestr8 edit clustersettings cluster"
    )


def _external_endpoints(service: Service | None) -> tuple[set[str], set[tuple[str, int]]]:
    spec = service.spec if service is not None else ServiceSpec()
    return set(spec.external_ips), {(each.protocol or "TCP", each.port) for each in spec.ports}


def _check_git_login(request: AdmissionRequest) -> tuple[str, ...]:
    """Refuse to put a git login back into its namespace, where it would be readable and have no effect."""
    key = Key(request.target.kind.name, request.target.namespace, request.name)
    if request.old is None and (login := find_login_key(request.view, key)):
        raise Forbidden(
            f'secrets "{request.name}" is forbidden: this git login is kept where developers cannot read it. Choose '
            "another name, or change it as an administrator with: "
            f"orchestr8 edit secret {quote(login.name)} -n {login.namespace}"
        )
    return ()


def _has_host_port(spec: PodSpec) -> bool:
    return any(port.host_port for each in (*spec.containers, *spec.init_containers) for port in each.ports)


def _is_controlled(obj: Any) -> bool:
    """Return whether the object is a pod that a workload controller created.

    Such a pod was already checked as part of its workload. If an earlier version stored the workload, the pod still
    runs, but without the port.
    """
    return isinstance(obj, Pod) and controller_of(obj) is not None


def _address_problems(request: AdmissionRequest, reserved: HostReservations) -> Iterator[tuple[str, str]]:
    """Yield each rejected field with the reason."""
    if isinstance(request.new, Service):
        problems = _service_problems(request.new.spec, reserved)
    else:
        problems = _pod_problems(request.pod_spec, reserved) if request.pod_spec is not None else iter(())
    return ((field, problem) for field, problem in problems if problem)


def _service_problems(spec: ServiceSpec, reserved: HostReservations) -> Iterator[tuple[str, str]]:
    for index, address in enumerate(spec.external_ips):
        field = f"spec.externalIPs[{index}]"
        yield field, reserved.address_problem(address)
        for port in spec.ports:
            yield field, reserved.endpoint_problem(address, port.protocol or "TCP", port.port)
        yield field, reserved.external_ip_problem(address)
    for index, port in enumerate(spec.ports):
        yield f"spec.ports[{index}].nodePort", reserved.port_problem(port.protocol or "TCP", port.node_port or 0)


def _pod_problems(spec: PodSpec, reserved: HostReservations) -> Iterator[tuple[str, str]]:
    if spec.host_network:
        return  # it can only bind ports that are free on the host
    for kind, containers in (("initContainers", spec.init_containers), ("containers", spec.containers)):
        for position, container in enumerate(containers):
            for index, port in enumerate(container.ports):
                field = f"{kind}[{position}].ports[{index}].hostPort"
                yield field, reserved.port_problem(port.protocol or "TCP", port.host_port or 0)


CHECKS: tuple[Check, ...] = (
    check_unsupported,
    _warn_about_typos,
    _check_classes,
    _check_pod_security,
    _check_claim_growth,
    _warn_about_missing_token,
    _check_certificate_request,
    check_trust,
    check_api_address,
    check_proxy_ports,
    check_authentication_change,
    check_admin_access,
    check_backup_policies,
    check_leader_records,
    check_operation,
    check_running_operations,
    _check_host_addresses,
    _check_external_ips,
    _check_git_login,
    warn_about_foreign_hosts,
    _check_limit_ranges,
    _check_node_restriction,
)
