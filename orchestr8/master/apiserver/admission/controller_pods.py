"""Put the pods that the cluster's own controllers create to webhooks and policies, before they are written.

Without this, a sidecar injector would miss the pods of a Deployment, and a Deployment would be a way around a policy
for pods. Only new pods are admitted here; everything else that controllers write follows from what users wrote. A
cluster without webhooks and policies pays nothing.
"""

from __future__ import annotations

import msgspec
import trio

from orchestr8.api import codec, kinds
from orchestr8.api.admission.policies import MutatingAdmissionPolicyBinding, ValidatingAdmissionPolicyBinding
from orchestr8.api.admission.webhooks import MutatingWebhookConfiguration, ValidatingWebhookConfiguration
from orchestr8.errors import Forbidden, Orchestr8Error
from orchestr8.master.apiserver.admission.chain import AdmissionChain
from orchestr8.master.apiserver.admission.context import AdmissionContext
from orchestr8.master.apiserver.authentication import AUTHENTICATED
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import Identity
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.controllers.service_ranges import ServiceRanges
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
_CONCURRENT_PODS = 8  # of one transaction


async def admit_pods(deps: ApiDeps, controller: str, txn: Txn) -> Txn:
    """Return ``txn`` with its new pods as mutating webhooks change them. Raises Forbidden when one is refused."""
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
    refusals: list[Orchestr8Error] = []
    limiter = trio.CapacityLimiter(_CONCURRENT_PODS)

    async def admit(index: int, put: Put) -> None:
        target = ResourceTarget(_POD, put.key.namespace)
        chain = AdmissionChain(deps, target, context, dry_run=False)
        async with limiter:
            try:
                pod = await chain.create_controller_pod(codec.decode("Pod", put.data), view)
            except Orchestr8Error as refusal:  # also when a rule takes too long
                refusals.append(refusal)
            else:
                writes[index] = Put(put.key, codec.encode(pod))

    async with trio.open_nursery() as nursery:
        for index, write in enumerate(txn.writes):
            if isinstance(write, Put) and write.key.kind == "Pod" and Compare(write.key, ABSENT) in txn.compares:
                nursery.start_soon(admit, index, write)
    if refusals:
        raise Forbidden(refusals[0].message)
    return msgspec.structs.replace(txn, writes=tuple(writes))
