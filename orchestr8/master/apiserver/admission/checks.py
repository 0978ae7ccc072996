"""Refuse valid objects because of the cluster's state or of the user who sends them.

A check returns warnings for the client, or raises Forbidden. All checks run on every write, also on a dry run, in the
order of ``CHECKS``. Objects that are stored already are not checked again, unless the write changes what a check is
about.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any

import msgspec

from orchestr8.api.access.certificates import CertificateSigningRequest
from orchestr8.api.cluster.node import Lease, Node, NodeSpec
from orchestr8.api.custom.kind import CustomKind
from orchestr8.api.custom.rules import validate_custom
from orchestr8.api.meta import controller_of
from orchestr8.api.network import reservations
from orchestr8.api.network.reservations import HostReservations
from orchestr8.api.network.service import EndpointSlice, Service, ServiceSpec
from orchestr8.api.object_warnings import object_warnings
from orchestr8.api.pods.pod import Pod, PodSpec
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import StorageClass, class_of
from orchestr8.errors import Forbidden
from orchestr8.master import pod_admission, service_accounts, settings
from orchestr8.master.apiserver.admission.certificates import check_signable, check_signing
from orchestr8.master.apiserver.admission.context import AdmissionRequest
from orchestr8.master.apiserver.admission.device_claims import check_admin_access
from orchestr8.master.apiserver.admission.leader_records import check_leader_records
from orchestr8.master.apiserver.admission.preconditions import raise_invalid
from orchestr8.master.apiserver.admission.trust import check_trust
from orchestr8.master.apiserver.admission.unsupported import check_unsupported
from orchestr8.master.apiserver.authorization import requesting_node
from orchestr8.master.apiserver.fairness.threads import run_within_cpu_limit
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.namespace_limits import limit_ranges
from orchestr8.master.nodes.registration import may_set_label
from orchestr8.master.volume_matching import requested_bytes

_TYPO_WARNINGS = 32
Check = Callable[[AdmissionRequest], tuple[str, ...]]


def check(request: AdmissionRequest) -> tuple[str, ...]:
    """Run all checks and return their warnings. Raises Forbidden."""
    return tuple(warning for each in CHECKS for warning in each(request))


async def check_custom_object(target: ResourceTarget, old: Any, new: Any) -> None:
    """Raise Invalid with all errors of a custom object; accept objects of built-in kinds.

    ``old`` is None for a new object.
    """
    kind = target.kind
    if isinstance(kind, CustomKind):
        subject = f'{target.resource} "{new.metadata.name}" is invalid: its x-kubernetes-validations'
        causes = await run_within_cpu_limit(
            lambda check_cpu_time: validate_custom(kind, old, new, check_cpu_time), subject
        )
        raise_invalid(target, new.metadata.name, causes)


def _check_claim_growth(request: AdmissionRequest) -> tuple[str, ...]:
    """Let a claim grow only if its storage class allows it."""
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
    """Refuse a new pod that names a class which does not exist."""
    if (
        request.old is None
        and isinstance(request.new, Pod)
        and (problem := pod_admission.class_problem(request.new.spec, request.view))
    ):
        raise Forbidden(f'pods "{request.name}" is forbidden: {problem}')
    return ()


def _check_pod_security(request: AdmissionRequest) -> tuple[str, ...]:
    """Apply the namespace's pod security level: refuse a pod that breaks it, warn of a workload whose pods would."""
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


def _warn_of_missing_token(request: AdmissionRequest) -> tuple[str, ...]:
    """Warn when pods name a service account but get no token, because the cluster mounts tokens only on request."""
    spec = request.pod_spec if request.spec_changed else None
    if spec is None or spec.service_account_name in (None, "", "default"):
        return ()
    if (
        service_accounts.automounts_by_default(request.view)
        or service_accounts.automount_choice(spec, request.target.namespace, request.view) is not None
    ):
        return ()
    return (
        f"pods of service account {spec.service_account_name} get no token unless the pod or the account says "
        "automountServiceAccountToken: true",
    )


def _check_certificate_request(request: AdmissionRequest) -> tuple[str, ...]:
    if isinstance(request.new, CertificateSigningRequest):
        if request.old is None:
            check_signable(request.new, request.view, request.context)
        else:
            check_signing(request.old, request.new, request.context.identity, request.view)
    return ()


def _warn_of_typos(request: AdmissionRequest) -> tuple[str, ...]:
    """Warn of likely typing errors.

    Pods are only checked when they are new: they change often, and rarely by people.
    """
    if not request.spec_changed or (request.old is not None and isinstance(request.new, Pod)):
        return ()
    return tuple(islice(object_warnings(request.new, is_new=request.old is None), _TYPO_WARNINGS))


def _check_limit_ranges(request: AdmissionRequest) -> tuple[str, ...]:
    """Raise Forbidden when a new or resized pod, or a changed claim, breaks a LimitRange."""
    new = request.new
    is_sized = isinstance(new, Pod) and (request.old is None or request.target.subresource == "resize")
    if (is_sized or (isinstance(new, PersistentVolumeClaim) and request.spec_changed)) and (
        problem := limit_ranges.problem(new, request.view)
    ):
        raise Forbidden(f'{request.target.resource} "{request.name}" is forbidden: {problem}')
    return ()


def _check_node_restriction(request: AdmissionRequest) -> tuple[str, ...]:
    """Restrict what a node may write about itself to what it may say when it registers.

    It may only write its own objects; labels that people use to place pods, taints and address ranges are not its own
    to set. It may cordon itself, as it does when it leaves. Raises Forbidden.
    Source: Kubernetes, "Admission Control" (NodeRestriction).
    """
    node, new = requesting_node(request.context.identity), request.new
    if node and isinstance(new, Pod) and request.old is not None and new.metadata.labels != request.old.metadata.labels:
        raise Forbidden(f'pods "{request.name}" is forbidden: node "{node}" cannot update labels through pod status')
    if not node or not isinstance(new, Node | Lease):
        return ()
    prefix = f'{request.target.resource} "{request.name}" is forbidden: node "{node}" '
    if request.name != node:
        raise Forbidden(f"{prefix}may only write its own")
    if isinstance(new, Node):
        old = request.old if request.old is not None else Node()
        changed = dict(old.metadata.labels.items() ^ new.metadata.labels.items())
        if reserved := sorted(key for key in changed if not may_set_label(key)):
            raise Forbidden(f"{prefix}may not give itself these labels, nor take them away: {', '.join(reserved)}")
        cordoned = msgspec.structs.replace(old.spec, unschedulable=True)
        if new.spec not in ((old.spec, cordoned) if request.old is not None else (_allowed_first_spec(new.spec),)):
            raise Forbidden(f"{prefix}may not change its taints and ranges, nor uncordon itself")
    return ()


def _allowed_first_spec(spec: NodeSpec) -> NodeSpec:
    """Return the part of its spec that a new node may set."""
    return msgspec.structs.replace(NodeSpec(), taints=spec.taints, provider_id=spec.provider_id)


def _check_host_addresses(request: AdmissionRequest) -> tuple[str, ...]:
    """Refuse Services and pods that claim addresses or ports of the hosts or the masters.

    The rules are in api/network/reservations.py. Only new claims are refused, so that an object which an earlier
    version stored can still be changed, and made smaller; nodes ignore such a claim. Raises Forbidden, which names the
    field.
    """
    service = isinstance(request.new, Service)
    may_claim = service or (request.pod_spec is not None and _has_host_port(request.pod_spec))
    if not may_claim or not request.spec_changed or _is_controlled(request.new):
        return ()
    view = request.view
    api = view.get(EndpointSlice, *reservations.API_SERVICE)
    reserved = reservations.host_reservations(
        settings.cluster_settings(view), view.list(Node) if service else (), api, request.context.master_addresses_fn()
    )
    old_problems = {
        problem for _, problem in _address_problems(msgspec.structs.replace(request, new=request.old), reserved)
    }
    for field, problem in _address_problems(request, reserved):
        if problem not in old_problems:
            raise Forbidden(f'{request.target.resource} "{request.name}" is forbidden: {field}: {problem}')
    return ()


def _has_host_port(spec: PodSpec) -> bool:
    return any(port.host_port for each in (*spec.containers, *spec.init_containers) for port in each.ports)


def _is_controlled(obj: Any) -> bool:
    """Return whether a workload's controller made the pod.

    Such a pod was checked with its workload; one of a workload that an earlier version stored still runs, without the
    port.
    """
    return isinstance(obj, Pod) and controller_of(obj) is not None


def _address_problems(request: AdmissionRequest, reserved: HostReservations) -> Iterator[tuple[str, str]]:
    """Yield each refused field and the reason."""
    if isinstance(request.new, Service):
        problems = _service_problems(request.new.spec, reserved)
    else:
        problems = _pod_problems(request.pod_spec, reserved) if request.pod_spec is not None else iter(())
    return ((field, problem) for field, problem in problems if problem)


def _service_problems(spec: ServiceSpec, reserved: HostReservations) -> Iterator[tuple[str, str]]:
    for index, address in enumerate(spec.external_ips):
        field = f"spec.externalIPs[{index}]"
        yield field, reserved.refuses_address(address)
        for port in spec.ports:
            yield field, reserved.refuses(address, port.protocol or "TCP", port.port)
        yield field, reserved.refuses_external(address)
    for index, port in enumerate(spec.ports):
        yield f"spec.ports[{index}].nodePort", reserved.refuses_port(port.protocol or "TCP", port.node_port or 0)


def _pod_problems(spec: PodSpec, reserved: HostReservations) -> Iterator[tuple[str, str]]:
    if spec.host_network:
        return  # it can only listen on ports that the host does not use
    for kind, containers in (("initContainers", spec.init_containers), ("containers", spec.containers)):
        for position, container in enumerate(containers):
            for index, port in enumerate(container.ports):
                field = f"{kind}[{position}].ports[{index}].hostPort"
                yield field, reserved.refuses_port(port.protocol or "TCP", port.host_port or 0)


CHECKS: tuple[Check, ...] = (
    check_unsupported,
    _warn_of_typos,
    _check_classes,
    _check_pod_security,
    _check_claim_growth,
    _warn_of_missing_token,
    _check_certificate_request,
    check_trust,
    check_admin_access,
    check_leader_records,
    _check_host_addresses,
    _check_limit_ranges,
    _check_node_restriction,
)
