"""Apply a what-if scenario to the copy of the state, using the same requests as the real command."""

from __future__ import annotations

from typing import Annotated

import msgspec

from orchestr8 import limits
from orchestr8.api import application, kinds
from orchestr8.api.apply.last_applied import KUBECTL
from orchestr8.api.cluster.node import Node
from orchestr8.api.patch import MERGE_PATCH
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.redundancy import as_replicated
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import IGNORE_REPLICATION
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.manifests import manifest_text
from orchestr8.manifests.manifest_text import Manifest
from orchestr8.manifests.user_fields import authored_part, with_server_part
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.operation_requests import ACTING_OPERATION
from orchestr8.master.apiserver.formats.manifests import read_manifests
from orchestr8.master.apiserver.object_client import ObjectClient, RequestRejected, is_autoscaled
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.controllers.node.host_loss import MasterRows, voters_after_loss
from orchestr8.master.controllers.node.node_lifecycle import is_mass_failure
from orchestr8.master.policy.disruption import budgets_for, current_status
from orchestr8.master.state.batches import TransactionStep, put, transaction
from orchestr8.master.state.object_state import is_active
from orchestr8.master.whatif.outcome import BudgetOutcome, ObjectOutcome, TrialFindings, is_tied_to_node
from orchestr8.master.whatif.simulation import Trial
from orchestr8.master.whatif.volume_copies import with_rebuild_finished
from orchestr8.pki.certificates import ADMINS

Nodes = Annotated[tuple[str, ...], msgspec.Meta(min_length=1, max_length=limits.WHATIF_OBJECTS)]
SCALED_KINDS = ("Deployment", "StatefulSet", "ReplicaSet", "ReplicationController")


class _Question(msgspec.Struct, frozen=True, tag_field="action", forbid_unknown_fields=True):
    pass


class Drain(_Question, frozen=True, tag="drain"):
    """Scenario: the nodes are cordoned and their pods evicted. ``pods`` limits this to given (namespace, name).

    Unless ``ignore_replication`` is set, the drain first waits for the nodes' replicated volumes.
    """

    nodes: Nodes
    pods: frozenset[tuple[str, str]] | None = None
    ignore_replication: bool = msgspec.field(default=False, name="ignoreReplication")


class Lose(_Question, frozen=True, tag="lose"):
    """Scenario: the hosts of these nodes or masters lose power at the same time."""

    nodes: Nodes


class Add(_Question, frozen=True, tag="add"):
    """Scenario: a workload is scaled up."""

    replicas: Annotated[int, msgspec.Meta(ge=1, le=limits.WHATIF_WRITES)]
    name: str
    namespace: str = "default"
    kind: str = ""


class Apply(_Question, frozen=True, tag="apply"):
    """Scenario: ``objects``, or the objects in the manifest ``text``, are applied.

    An object with a resourceVersion, such as a dry run returns, is treated as complete and replaces the stored one.
    """

    objects: msgspec.Raw = msgspec.Raw(b"[]")
    text: str = ""
    namespace: str = "default"


Question = Drain | Lose | Add | Apply


async def drain(trial: Trial, question: Drain, caller: Identity, findings: TrialFindings) -> None:
    """Cordon all the nodes, then drain them one at a time."""
    client = _as_administrator(trial, caller)
    for name in question.nodes:
        target = ResourceTarget(kinds.by_class(Node), "", name)
        await client.request("PATCH", target, {"spec": {"unschedulable": True}}, MERGE_PATCH)
    for name in question.nodes:
        pods = [pod for pod in trial.view().pods_on(name) if _is_drained(pod, question)]
        findings.evicted.update(pod.metadata.uid for pod in pods if question.pods is None)
        if not question.ignore_replication and not await _wait_for_volumes(trial, name, pods, findings):
            continue
        has_waited = False
        while pods:
            blocked = await _evict(trial, client, pods, findings)
            is_stuck = len(blocked) == len(pods)
            if is_stuck and has_waited:
                break
            await (trial.settle() if is_stuck else trial.settle(0))
            pods, has_waited = blocked, is_stuck
        for pod in pods:
            findings.held[pod.metadata.uid] = pod
            for budget in budgets_for(trial.view(), pod):
                status = current_status(trial.view(), budget, trial.now.wall)
                if status.disruptions_allowed == 0:
                    remedy = "add capacity, scale the workload up, or change the budget"
                    reason = f"it needs {status.desired_healthy} ready pods and would have {status.current_healthy}"
                    key = budget.metadata.namespace, budget.metadata.name
                    findings.budgets[key] = BudgetOutcome(*key, True, f"{reason}: {remedy}")
    await trial.settle()


async def _wait_for_volumes(trial: Trial, node: str, pods: list[Pod], findings: TrialFindings) -> bool:
    """Finish the rebuilds that the node's drain would wait for, and return whether the drain could then proceed."""
    volumes = ((each, as_replicated(each)) for each in trial.view().list(PersistentVolume))
    awaited = [(each, state) for each, state in volumes if state is not None and state.depends_on(node)]
    if not awaited:
        return True
    findings.awaited_volumes.update(each.metadata.name for each, _ in awaited)
    findings.waits.update((pod.metadata.uid, f"a replicated volume on {node} that is not Protected") for pod in pods)
    if any(state.status.state != "Rebuilding" for _, state in awaited):
        findings.held.update((pod.metadata.uid, pod) for pod in pods)
        findings.blocked_drains += 1
        return False
    for volume, state in awaited:
        await trial.propose(transaction("", [TransactionStep((), (put(with_rebuild_finished(volume, state.record)),))]))
    await trial.settle(0)
    return True


def _is_drained(pod: Pod, question: Drain) -> bool:
    if question.pods is not None:
        return is_active(pod) and (pod.metadata.namespace, pod.metadata.name) in question.pods
    return is_active(pod) and not is_tied_to_node(pod)


async def _evict(trial: Trial, client: ObjectClient, pods: list[Pod], findings: TrialFindings) -> list[Pod]:
    """Try once to evict each pod, and return the pods whose eviction was rejected."""
    blocked: list[Pod] = []
    rejections: dict[tuple[tuple[str, str], ...], str] = {}  # budgets that rejected one ready pod will reject the next
    metadata = {"annotations": {IGNORE_REPLICATION: "true"}}  # the caller has already simulated that wait
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata}
    for pod in pods:
        namespace, name = pod.metadata.namespace, pod.metadata.name
        budgets = tuple((namespace, each.metadata.name) for each in budgets_for(trial.view(), pod))
        reason = rejections.get(budgets, "") if pod.is_ready else ""
        if not reason:
            try:
                await client.request("POST", ResourceTarget(kinds.by_class(Pod), namespace, name, "eviction"), eviction)
            except RequestRejected as refusal:
                reason = "" if refusal.status == 404 else refusal.message
                if refusal.status == 429 and budgets:
                    reason = rejections[budgets] = f"budget {', '.join('/'.join(each) for each in budgets)}"
                    for key in budgets:
                        findings.budgets[key] = BudgetOutcome(
                            *key, False, "pods are evicted as their replacements become ready"
                        )
        if reason:
            findings.waits[pod.metadata.uid] = reason
            blocked.append(pod)
    return blocked


async def lose(trial: Trial, question: Lose, masters: MasterRows, findings: TrialFindings) -> None:
    """Stop the nodes' heartbeats. If ``masters`` would lose their quorum, no controller reacts."""
    names = [node.metadata.name for node in trial.view().list(Node) if node.metadata.name in question.nodes]
    voters = voters_after_loss(trial.view(), masters, question.nodes)
    trial.lose(names)
    findings.held = {pod.metadata.uid: pod for name in names for pod in trial.view().pods_on(name) if is_active(pod)}
    if voters.loses_quorum:
        findings.has_quorum, findings.outage_reason = False, "the masters would have no quorum"
        findings.notes.append(
            f"{voters.remaining} of {voters.total} masters would remain, leaving no quorum: pods on other nodes keep "
            "running, but nothing can be replaced or changed until a master returns"
        )
        return
    if voters.lost:
        findings.notes.append(f"{voters.remaining} of {voters.total} masters would remain, which is a quorum")
    await trial.settle()
    if any(is_mass_failure(trial.view(), name, trial.now, trial.detector) for name in names):
        findings.outage_reason = "more than half of the nodes would be unhealthy"
        findings.notes.append(
            "More than half of the nodes would be unhealthy, which is treated as a network failure: their pods are "
            "replaced only once the nodes are removed (orchestr8 node remove NODE --force)"
        )


async def add(trial: Trial, question: Add, target: ResourceTarget, caller: Identity, findings: TrialFindings) -> None:
    """Scale the workload up."""
    client, scale = _as_administrator(trial, caller), msgspec.structs.replace(target, subresource="scale")
    replicas = (await client.request("GET", scale))["spec"].get("replicas", 0) + question.replicas
    await client.request("PATCH", scale, {"spec": {"replicas": replicas}}, MERGE_PATCH)
    if is_autoscaled(trial.view(), target):
        findings.notes.append(
            f"An autoscaler manages the replicas of {target.name} and would change their number again"
        )
    await trial.settle()


async def manifests_of(question: Apply) -> list[Manifest]:
    """Parse and return the scenario's objects. Raises BadRequest."""
    text = question.text.encode() or b'{"apiVersion":"v1","kind":"List","items":%b}' % bytes(question.objects)
    try:
        manifests = await read_manifests(text, "manifest")
    except manifest_text.ManifestError as error:
        raise BadRequest(error.message) from error
    if not 0 < len(manifests) <= limits.WHATIF_OBJECTS:
        raise BadRequest(f"the manifest has {len(manifests)} objects, but must have 1 to {limits.WHATIF_OBJECTS}")
    return manifests


async def apply(
    trial: Trial, manifests: list[Manifest], namespace: str, caller: Identity, findings: TrialFindings
) -> None:
    """Write the objects with the caller's own permissions."""
    client = ObjectClient.acting_as(trial.deps, caller)
    for manifest in manifests:
        await trial.checkpoint()
        place, reason = manifest.namespace, ""
        try:
            target, document = client.place(manifest, namespace)
            place, live = target.namespace, await client.find(target)
            if live is None:
                written = await client.create(target, authored_part(document))
            elif "resourceVersion" in document["metadata"]:
                written = await client.request("PUT", target, with_server_part(document, live))
            else:
                written = await client.apply(target, document, KUBECTL, force=True)
            if (target.kind.api_version, manifest.kind) == (application.API_VERSION, application.KIND):
                from orchestr8.master.whatif.releases import release_edit  # see optional_features.py

                await release_edit(trial, place, manifest.name, caller, findings)
        except Orchestr8Error as error:
            result, reason = "refused", error.message
        else:
            is_same = live is not None and authored_part(live) == authored_part(written)
            result = "created" if live is None else "unchanged" if is_same else "configured"
        findings.objects.append(ObjectOutcome(manifest.kind, place, manifest.name, result, reason))
        # later objects depend on what the controllers add
        if manifest.kind in ("CustomResourceDefinition", "Namespace"):
            await trial.settle(0)
    await trial.settle()


def _as_administrator(trial: Trial, caller: Identity) -> ObjectClient:
    """Return an admin client for the copy only. Read access to a node or workload is enough to simulate changing it."""
    extra = {**caller.extra, ACTING_OPERATION: ("whatif",)}  # running operations would only delay a real drain
    admin = msgspec.structs.replace(caller, groups=(*caller.groups, ADMINS), extra=extra)
    return ObjectClient.acting_as(trial.deps, admin)
