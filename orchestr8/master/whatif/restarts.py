"""Refuse to stop serving pods that would not start again, with the operation's change or after its undo.

The workload controllers and the scheduler run against a copy of the state. Only a definite obstacle is a refusal: if
the simulation takes too long, or a pod waits for something that it does not model, the operation continues.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from shlex import quote

import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.meta import controller_of
from orchestr8.api.pods.pod import Pod
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.master.apiserver.authorization import is_allowed
from orchestr8.master.apiserver.deps import ApiDeps, PlannedRestart
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.scheduler.explain import remedies
from orchestr8.master.state.batches import TransactionStep, key_of
from orchestr8.master.state.object_state import is_active
from orchestr8.master.status.problems.failed_writes import quota_remedy
from orchestr8.master.status.problems.loaded_images import missing_image_problem
from orchestr8.master.status.problems.outages import is_working
from orchestr8.master.status.problems.owners import top_owner
from orchestr8.master.status.problems.releases import recorded_outages
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.provisioning import volume_binding
from orchestr8.master.volume_rules.pod_volumes import volumes_of_pod
from orchestr8.master.whatif.simulation import Trial, TrialLimitExceeded
from orchestr8.problems import subject_of
from orchestr8.store.command import Delete
from orchestr8.store.view import View

_CHECK_SECONDS = 10.0
_SETTLE_SECONDS = 30.0  # of simulated time, in which a controller retries a pod that a quota has rejected
_CONTROLLERS = frozenset(
    {
        *("deployment-controller", "replicaset-controller", "statefulset-controller", "daemonset-controller"),
        *("resourcequota-controller", "ephemeral-volume-controller", "resource-claim-controller", volume_binding.NAME),
    }
)
_QUOTA_REFUSALS = ("exceeded quota: ", "failed quota: ")


async def check_restart(copies: trio.Semaphore, deps: ApiDeps, plan: PlannedRestart) -> None:
    """Raise OperationFailed if a workload would not get its pods back. ``copies`` limits concurrent simulations."""
    now = deps.clock.now()
    serving = [pod for pod in plan.pods if controller_of(pod) is not None and is_active(pod) and is_working(pod, now)]
    if not serving:  # the operation may be the repair
        return
    refusal = ""
    with trio.move_on_after(_CHECK_SECONDS), ErrorBoundary("the check before pods stop"), suppress(TrialLimitExceeded):
        async with copies:
            with closing(Trial(deps, deps.cluster_cidr, only=_CONTROLLERS)) as trial:
                await trial.begin()
                refusal = await _RestartTrial(trial, plan, serving).find_refusal()
    if refusal:
        raise OperationFailed(refusal)


class _RestartTrial:
    def __init__(self, trial: Trial, plan: PlannedRestart, serving: Sequence[Pod]) -> None:
        self._trial, self._plan, self._namespace = trial, plan, serving[0].metadata.namespace
        self._owners = sorted({top_owner(trial.before, pod) for pod in serving})
        self._stopped = {pod.metadata.uid for pod in plan.pods}
        # A node has the images that its pods run, even if the cluster no longer does.
        self._images = {(pod.spec.node_name, image) for pod in serving for image in _images_of(pod)}
        self._sees_nodes = all(
            is_allowed(plan.requester, Attributes("list", "", each), trial.before) for each in ("nodes", "pods")
        )

    async def find_refusal(self) -> str:
        trial, plan = self._trial, self._plan
        await propose_steps(trial.deps, self._unlock_step, self._stop_step)
        unchanged = await self._find_obstacle("again" if plan.change is None else "again after an undo")
        if plan.change is None:
            return unchanged
        await propose_steps(trial.deps, plan.change, self._stop_step)
        is_repair = bool(recorded_outages(trial.before, self._namespace))  # an undo would not help the site
        return await self._find_obstacle("again") or ("" if is_repair else unchanged)

    def _unlock_step(self, view: View) -> TransactionStep:
        volumes = {each.metadata.name: each for pod in self._plan.pods for each in volumes_of_pod(view, pod) if each}
        return lock_steps.put_step([lock_steps.without_lock(each) for each in volumes.values()])

    def _stop_step(self, view: View) -> TransactionStep:
        pods = (pod for owner in self._owners for pod in self._pods_of(view, owner))
        stopped = (pod for pod in pods if pod.metadata.uid in self._stopped or self._is_new(pod))
        return TransactionStep((), tuple(Delete(key_of(pod)) for pod in stopped))

    async def _find_obstacle(self, when: str) -> str:
        await self._trial.settle(_SETTLE_SECONDS)
        for owner in self._owners:
            if obstacle := next(self._obstacles(owner), ""):
                subject = subject_of(owner)
                name = f"{quote(subject.kind)}/{quote(subject.name)}"
                scale = f"\nTo accept an outage, first run: orchestr8 scale {name} -n {self._namespace} --replicas 0"
                text = f"{name} was not stopped, because it could not start {when}: {obstacle}"
                return text if subject.kind == "daemonset" else text + scale
        return ""

    def _obstacles(self, owner: str) -> Iterator[str]:
        trial, view = self._trial, self._trial.view()
        pods = self._pods_of(view, owner)
        for pod in (each for each in pods if self._is_new(each) and each.spec.node_name):
            for image in (each for each in _images_of(pod) if (pod.spec.node_name, each) not in self._images):
                if problem := missing_image_problem(view, image, pod.metadata.namespace, pod.spec.node_name or ""):
                    yield f"the image {image} is missing: {problem.cause}. To fix it: {problem.remedy}"
        # Surplus replicas may have been pending or rejected all along.
        if sum(pod.is_ready for pod in pods) >= sum(pod.is_ready for pod in self._pods_of(trial.before, owner)):
            return
        for (key, _), text in trial.refusals.items():
            stored = view.stored(*key)
            if stored and top_owner(view, stored.obj) == owner and any(each in text for each in _QUOTA_REFUSALS):
                yield f"{text}. To fix it: {quota_remedy(self._namespace, text)}"
        for pod in pods:
            info = trial.cache.pods.get((self._namespace, pod.metadata.name))
            condition = find_condition(pod, "PodScheduled")
            if info is None or not info.is_pending or info.family.requirements.volumes.blockers:
                continue  # a claim may be waiting for a driver, which the simulation lacks
            if condition is not None and (message := condition.message or "").startswith("0/"):
                fixes = remedies(view, pod, trial.cache, self._plan.avoided_nodes) if self._sees_nodes else ()
                # The nodes without the pod's data are rarely an alternative, and a move has just ruled one out.
                fixes = tuple(each for each in fixes if "orchestr8 volume move" not in each) or fixes
                advice = f"It would fit if: {' | '.join(fixes)}" if fixes else "An administrator must provide a node"
                yield f"{message.removesuffix('.')}. {advice}"

    def _pods_of(self, view: View, owner: str) -> list[Pod]:
        return [pod for pod in view.list(Pod, self._namespace) if is_active(pod) and top_owner(view, pod) == owner]

    def _is_new(self, pod: Pod) -> bool:
        earlier = self._trial.before.get(Pod, self._namespace, pod.metadata.name)
        return earlier is None or earlier.metadata.uid != pod.metadata.uid


def _images_of(pod: Pod) -> list[str]:
    return [each.image or "" for each in (*pod.spec.init_containers, *pod.spec.containers)]
