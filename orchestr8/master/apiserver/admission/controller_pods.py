"""Run admission webhooks and policies on the pods that the built-in controllers create.

Without this, a sidecar injector would miss a Deployment's pods, and a Deployment could bypass a pod policy. Only new
pods are admitted here; all other controller writes derive from what users wrote. There is no overhead in a cluster
without webhooks or policies.
"""

from __future__ import annotations

import msgspec
import trio

from orchestr8.api import kinds
from orchestr8.api.admission.policies import MutatingAdmissionPolicyBinding, ValidatingAdmissionPolicyBinding
from orchestr8.api.admission.webhooks import MutatingWebhookConfiguration, ValidatingWebhookConfiguration
from orchestr8.api.encoding import codec
from orchestr8.errors import Forbidden, Orchestr8Error
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.admission.chain import AdmissionChain
from orchestr8.master.apiserver.admission.context import AdmissionContext
from orchestr8.master.apiserver.authentication import AUTHENTICATED
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.controllers.network.service_ranges import ServiceRanges
from orchestr8.store.command import ABSENT, Compare, Delete, Put, Txn

_ADMISSION_KINDS = tuple(
    cls.__name__
    for cls in (
        MutatingAdmissionPolicyBinding,
        MutatingWebhookConfiguration,
        ValidatingWebhookConfiguration,
        ValidatingAdmissionPolicyBinding,
    )
)
_POD = kinds.by_name("Pod")
_CONCURRENT_PODS = 8  # per transaction


async def admit_pods(deps: ApiDeps, controller: str, txn: Txn) -> Txn:
    """Return ``txn`` with the mutations applied to its new pods. Raises Forbidden if any pod is rejected."""
    view = deps.store.view()
    if not any(view.stored_list(kind) for kind in _ADMISSION_KINDS):
        return txn
    name = f"system:serviceaccount:kube-system:{controller}"
    identity = Identity(name, ("system:serviceaccounts", "system:serviceaccounts:kube-system", AUTHENTICATED))
    ranges = ServiceRanges.parse(deps.service_cidr, deps.node_port_range, deps.cluster_cidr)
    context = AdmissionContext(
        deps.clock.now(), deps.names, ranges, identity, deps.masters.host_names, deps.eviction_seconds
    )
    writes: list[Put | Delete] = list(txn.writes)
    errors: list[Orchestr8Error] = []
    limiter = trio.CapacityLimiter(_CONCURRENT_PODS)

    async def admit(index: int, put: Put) -> None:
        target = ResourceTarget(_POD, put.key.namespace)
        chain = AdmissionChain(deps, target, context, dry_run=False)
        async with limiter:
            try:
                pod = await chain.create_controller_pod(codec.decode("Pod", put.data), view)
            except Orchestr8Error as error:  # includes rules that exceed their CPU limit
                errors.append(error)
            else:
                writes[index] = Put(put.key, codec.encode(pod))

    async with trio.open_nursery() as nursery:
        for index, write in enumerate(txn.writes):
            if isinstance(write, Put) and write.key.kind == "Pod" and Compare(write.key, ABSENT) in txn.compares:
                nursery.start_soon(admit, index, write)
    if errors:
        raise Forbidden(errors[0].message)
    return msgspec.structs.replace(txn, writes=tuple(writes))
