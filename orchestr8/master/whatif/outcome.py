"""Report how the simulated state differs from the real one, limited to the objects that the caller can read."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field
from itertools import zip_longest
from shlex import quote

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.cluster.drain import loses_data
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.meta import controller_of
from orchestr8.api.network.service import Service
from orchestr8.api.pods.mirror_pods import mirrored_uid
from orchestr8.api.pods.pod import Pod
from orchestr8.master.ingress import classic
from orchestr8.master.scheduler.explain import remedies
from orchestr8.master.scheduler.info import PodFamily
from orchestr8.master.state.object_state import is_active
from orchestr8.master.status.problems.owners import top_owner
from orchestr8.master.storage.health.availability import NODE_DOWN, pod_data_problem
from orchestr8.master.storage.health.replication import WAITING
from orchestr8.master.volume_rules.unprotected import host_data
from orchestr8.master.volume_rules.waking import sleepers_on
from orchestr8.master.whatif.simulation import Trial
from orchestr8.store.view import View

MayRead = Callable[[str, str, str], bool]  # kind, namespace, name
_FATES = {
    "waits": "would be unschedulable",
    "stays": "would be stuck",
    "ends": "would be terminated",
    "moves": "would be replaced",
}
_FATES |= {"starts": "would start"}
_EXPLAINED_FAMILIES = 50


class PodOutcome(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The simulated outcome for a pod and its replacement.

    ``fate`` is ``moves`` (a replacement runs on ``node``), ``starts``, ``waits`` (unschedulable), ``ends`` (no
    replacement) or ``stays`` (stuck on a node that it should leave). ``remedies`` complete "would fit if".
    ``waits_for`` is what delays its eviction. A name that has yet to be generated ends with ``*``. With
    ``leaves_data``, the replacement would start without the files in a host path.
    """

    namespace: str
    name: str
    owner: str
    fate: str
    from_node: str = ""
    node: str = ""
    reason: str = ""
    remedies: tuple[str, ...] = ()
    waits_for: str = ""
    leaves_data: bool = False


class ServiceOutcome(msgspec.Struct, frozen=True):
    """A Service that would have no endpoints: permanently if ``after`` is 0, otherwise temporarily."""

    namespace: str
    name: str
    before: int
    after: int


class BudgetOutcome(msgspec.Struct, frozen=True):
    """A disruption budget that ``blocks`` a drain, or only slows it down."""

    namespace: str
    name: str
    blocks: bool
    reason: str


class ObjectOutcome(msgspec.Struct, frozen=True):
    """Whether an object would be created, configured, unchanged or refused."""

    kind: str
    namespace: str
    name: str
    result: str
    reason: str = ""


@dataclass(slots=True)
class TrialFindings:
    """Observations collected during a simulation. Pods are identified by UID.

    ``evicted`` holds the pods that a future drain command would evict. ``held`` lists the pods that should leave their
    nodes but may be stuck. ``outage_reason`` explains why no pod would be replaced. ``limit`` names the limit that
    stopped the simulation. ``awaited_volumes`` names the replicated volumes that a drain would wait for.
    """

    objects: list[ObjectOutcome] = field(default_factory=list)
    budgets: dict[tuple[str, str], BudgetOutcome] = field(default_factory=dict)
    waits: dict[str, str] = field(default_factory=dict)
    evicted: set[str] = field(default_factory=set)
    held: dict[str, Pod] = field(default_factory=dict)
    outage_reason: str = ""
    has_quorum: bool = True
    awaited_volumes: set[str] = field(default_factory=set)
    unavailable_volumes: int = 0
    blocked_drains: int = 0
    branch_releases: int = 0
    notes: list[str] = field(default_factory=list)
    limit: str = ""

    @property
    def is_complete(self) -> bool:
        return not self.limit


class TrialOutcome(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a simulation, with the most serious items first.

    The result is ``harmful`` if something would stop running, become unreachable or be rejected. It is ``complete`` if
    the simulation settled within the limits, and ``partial`` if the caller cannot read all pods. ``refusals`` lists the
    workloads whose pods would be rejected.
    """

    summary: str
    harmful: bool
    complete: bool
    partial: bool
    notes: list[str]
    objects: list[ObjectOutcome]
    pods: list[PodOutcome]
    services: list[ServiceOutcome]
    budgets: list[BudgetOutcome]
    refusals: list[ObjectOutcome]


async def describe(trial: Trial, findings: TrialFindings, may_read: MayRead, without: Collection[str]) -> TrialOutcome:
    """Return the outcome. ``without`` lists the nodes that the scenario removes, which remedies must not suggest."""
    sees_all = may_read("Pod", "", "") and may_read("Node", "", "")
    explain = _Remedies(trial, without) if sees_all else lambda pod: ()
    pods: list[PodOutcome] = []
    for owner, old, new in _replacements(trial, findings):
        await trio.lowlevel.checkpoint()
        shown = old or new
        assert shown is not None
        if may_read("Pod", shown.metadata.namespace, shown.metadata.name):
            pods.append(_pod_outcome(trial, findings, owner, old, new, explain))
    pods.sort(key=lambda each: (list(_FATES).index(each.fate), each.namespace, each.name))
    services = [each for each in _services(trial) if may_read("Service", each.namespace, each.name)]
    budgets = [each for key, each in sorted(findings.budgets.items()) if may_read("PodDisruptionBudget", *key)]
    refusals = [
        ObjectOutcome(*key, "refused", text) for (key, _), text in sorted(trial.refusals.items()) if may_read(*key)
    ]
    fates = Counter(each.fate for each in pods)
    tied = (each.metadata for each in sleepers_on(trial.before, without))
    sleepers = [f"{each.namespace}/{each.name}" for each in tied if may_read("Deployment", each.namespace, each.name)]
    harms = {
        ("object", "would be rejected"): sum(each.result == "refused" for each in findings.objects),
        ("workload", "could not create its pods"): len(refusals),
        ("pod", "would start on empty data"): sum(each.leaves_data for each in pods),
        ("Service", "would have no endpoints"): sum(not each.after for each in services),
        ("Service", "would temporarily have no endpoints"): sum(each.after > 0 for each in services),
        ("sleeping Deployment", "could not wake"): len(sleepers),
        ("budget", "would block"): sum(each.blocks for each in budgets),
        ("replicated volume", "would be unavailable"): findings.unavailable_volumes,
        ("node", "could not be drained"): findings.blocked_drains,
    }
    counts = {("pod", words): fates[fate] for fate, words in _FATES.items()} | harms
    counts["application", "would be released again from git"] = findings.branch_releases
    parts = [f"{n} {noun}{'s' * (n > 1)} {words}" for (noun, words), n in counts.items() if n]
    are_pods_harmed = any(each.fate in ("waits", "stays") or (each.fate == "ends" and each.reason) for each in pods)
    notes = list(findings.notes)
    if sleepers:
        names = ", ".join(sleepers[: limits.WHATIF_PODS_SHOWN])
        notes.append(f"These sleeping Deployments could not wake without their volumes: {names}")
    if not findings.is_complete:
        notes.insert(
            0, f"The simulation reached its {findings.limit}, so this result is incomplete. Try a smaller change"
        )
    if len(pods) > limits.WHATIF_PODS_SHOWN:
        notes.append(f"Only the first {limits.WHATIF_PODS_SHOWN} of {len(pods)} pods are listed")
    return TrialOutcome(
        summary=", ".join(parts) or "No pod would be affected",
        harmful=any((*harms.values(), are_pods_harmed, findings.outage_reason, not findings.is_complete)),
        complete=findings.is_complete,
        partial=not may_read("Pod", "", ""),
        notes=notes,
        objects=findings.objects,
        pods=pods[: limits.WHATIF_PODS_SHOWN],
        services=services,
        budgets=budgets,
        refusals=refusals,
    )


def _replacements(trial: Trial, findings: TrialFindings) -> Iterator[tuple[str, Pod | None, Pod | None]]:
    """Yield (owner, old pod, new pod) for each lost pod, new pod and replacement pair.

    A StatefulSet pod is paired by name and a DaemonSet pod by node. Other pods are paired with the next pod that their
    workload created.
    """
    view, groups = trial.view(), dict[tuple[str, str], tuple[list[Pod], list[Pod]]]()
    for uid, pod in (trial.pods | {uid: pod for uid, pod in findings.held.items() if uid not in trial.pods}).items():
        before, after = _find_in(trial.before, pod), _find_in(view, pod)
        controller = controller_of(pod)
        kind = controller.kind if controller is not None else ""
        # A Job's pod may have run and reached its deadline, because time passes in the simulation.
        runs = (after is not None and is_active(after)) or (kind == "Job" and before is None)
        is_lost = before is not None and is_active(before) and (not runs or uid in findings.held)
        is_new = runs and (before is None or (pod.spec.node_name and not before.spec.node_name))
        if not is_lost and not is_new:
            continue
        owner = top_owner(view if is_new else trial.before, pod)
        place = {"StatefulSet": pod.metadata.name, "DaemonSet": pod.spec.node_name or uid}.get(kind, "")
        if uid in findings.held and runs:
            yield owner, pod, None
        else:
            groups.setdefault((owner, place), ([], []))[0 if is_lost else 1].append(pod)
    for (owner, _), (old, new) in groups.items():
        for pair in zip_longest(old, new):
            yield owner, *pair


def _find_in(view: View, pod: Pod) -> Pod | None:
    """Return the view's version of the pod, if the UID matches."""
    found = view.get(Pod, pod.metadata.namespace, pod.metadata.name)
    return found if found is not None and found.metadata.uid == pod.metadata.uid else None


def _pod_outcome(
    trial: Trial,
    findings: TrialFindings,
    owner: str,
    old: Pod | None,
    new: Pod | None,
    explain: Callable[[Pod], tuple[str, ...]],
) -> PodOutcome:
    pod = old or new
    assert pod is not None
    meta, hints = pod.metadata, tuple[str, ...]()
    if new is None:
        still_exists = _find_in(trial.view(), pod) is not None
        is_stuck = still_exists and (meta.uid in findings.held or pod.spec.node_name in trial.lost_nodes)
        fate, reason = (
            ("stays", _why_stuck(trial, pod, findings)) if is_stuck else ("ends", _loss_warnings(pod, findings))
        )
    elif new.spec.node_name:
        fate, reason = (
            "moves" if old is not None else "starts",
            _loss_warnings(old, findings) if old is not None else "",
        )
    else:
        fate, reason, hints = "waits", _why_unplaced(new), explain(new)
    left = (
        host_data(trial.before, old) if old and new and new.spec.node_name not in (None, "", old.spec.node_name) else []
    )
    if left:
        places = ", ".join(each.place for each in left)
        reason = "; ".join(filter(None, (f"it would start without its data, because {places} does not move", reason)))
    is_generated = meta.generate_name and trial.before.stored("Pod", meta.namespace, meta.name) is None
    return PodOutcome(
        namespace=meta.namespace,
        name=f"{meta.generate_name}*" if is_generated and not owner.startswith("statefulset") else meta.name,
        owner=owner,
        fate=fate,
        from_node=(old.spec.node_name or "") if old is not None else "",
        node=(new.spec.node_name or "") if new is not None else "",
        reason=reason,
        remedies=hints,
        waits_for=findings.waits.get(meta.uid, "") if fate != "stays" else "",
        leaves_data=bool(left),
    )


def is_tied_to_node(pod: Pod) -> bool:
    """Return whether the pod is a static pod, a daemon pod or a cluster proxy, which a drain never evicts."""
    controller = controller_of(pod)
    is_proxy = pod.metadata.namespace == classic.NAMESPACE and classic.POD_LABEL in pod.metadata.labels
    return bool(is_proxy or mirrored_uid(pod) or (controller is not None and controller.kind == "DaemonSet"))


def _why_stuck(trial: Trial, pod: Pod, findings: TrialFindings) -> str:
    if pod.metadata.uid in findings.waits:
        return f"its eviction is blocked: {findings.waits[pod.metadata.uid]}"
    if is_tied_to_node(pod):
        return "it is tied to this node"
    if findings.outage_reason:
        return findings.outage_reason
    data = pod_data_problem(trial.view(), pod, trial.now.wall)
    if data is not None and data.reason == WAITING:
        return "its replicated volume would have no current copy on a ready node"
    if pod.metadata.deletion_timestamp is not None:
        return (
            "it must not run twice, so it is replaced only after "
            f"`orchestr8 node fence {quote(str(pod.spec.node_name))}`"
        )
    return "it tolerates a lost node for more than five minutes"


def _loss_warnings(pod: Pod, findings: TrialFindings) -> str:
    """Return any warnings about the loss of the pod."""
    condition, is_evicted = find_condition(pod, "DisruptionTarget"), pod.metadata.uid in findings.evicted
    remarks = [condition.message] if condition is not None and condition.reason == "PreemptionByScheduler" else []
    if controller_of(pod) is None:
        remarks.append("no controller re-creates it" + ", so the drain needs --force" * is_evicted)
    empty_dirs = (volume.name for volume in pod.spec.volumes if volume.empty_dir is not None)
    if is_evicted and loses_data(empty_dirs, pod.metadata.annotations):
        remarks.append("its emptyDir data would be lost, so the drain needs --delete-emptydir-data")
    return "; ".join(remarks)


def _why_unplaced(pod: Pod) -> str:
    if pod.spec.scheduling_gates:
        return f"blocked by its scheduling gates: {', '.join(each.name for each in pod.spec.scheduling_gates)}"
    condition = find_condition(pod, "PodScheduled")
    return str(condition.message) if condition is not None else f"left to the scheduler {pod.spec.scheduler_name}"


class _Remedies:
    """The remedies for unschedulable pods, cached per pod family."""

    def __init__(self, trial: Trial, without: Collection[str]) -> None:
        self._trial = trial
        self._cache = trial.cache
        self._without = without
        self._found: dict[tuple[PodFamily, tuple[str, ...]], tuple[str, ...]] = {}

    def __call__(self, pod: Pod) -> tuple[str, ...]:
        info = self._cache.pods.get((pod.metadata.namespace, pod.metadata.name))
        if info is None or not info.is_pending or info.gates:
            return ()
        data = pod_data_problem(self._trial.view(), pod, self._trial.now.wall)
        if data is not None and data.reason in (NODE_DOWN, WAITING):
            return (f"its data were available again ({data.remedy.partition('  #')[0]})",)
        view = self._trial.view()
        key = info.family, tuple(each.place for each in host_data(view, pod))
        if key not in self._found and len(self._found) < _EXPLAINED_FAMILIES:
            self._found[key] = remedies(view, pod, self._cache, self._without) or ("a suitable node were added",)
        return self._found.get(key, ())


def _services(trial: Trial) -> Iterator[ServiceOutcome]:
    """Yield the Services that lose all their endpoints, and new Services that get none."""
    view = trial.view()
    for key, fewest in sorted(trial.fewest_endpoints.items()):
        service = view.get(Service, key.namespace, key.name)
        if fewest or service is None or not service.spec.selector or service.spec.type == "ExternalName":
            continue
        before, after = (trial.ready_endpoints(each, key) for each in (trial.before, view))
        if before or (not after and trial.before.stored(*key) is None):
            yield ServiceOutcome(key.namespace, key.name, before, after)
