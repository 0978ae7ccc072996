"""Reconcile a Deployment with its template and replica count by scaling its ReplicaSets.

Each plan is one safe step, and the ReplicaSets' progress triggers the next reconcile. A paused Deployment is only
scaled. The plan is one transaction, guarded by the revisions that were read, so two steps never start from the same
state.

Source: Kubernetes, "Deployments".
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

import msgspec

from orchestr8.api.machinery import selectors
from orchestr8.api.meta import annotation_number, controller_of, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import DEPLOYMENT_REVISION, DESIRED_REPLICAS, MAX_REPLICAS
from orchestr8.api.workloads.replicas import Deployment, DeploymentStatus, ReplicaSet
from orchestr8.master.controllers import Denial, Moment
from orchestr8.master.controllers.workloads import completed_replicas, deployment_status, revisions, rollout
from orchestr8.master.controllers.workloads.workload_pods import with_controller, without_owner
from orchestr8.master.state.batches import key_of
from orchestr8.master.state.object_state import is_active, is_available, is_controlled_by
from orchestr8.master.state.sleep import is_asleep, woken
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, PlannedEvent, Remove, Update, UpdateStatus, Write
from orchestr8.store.view import Change, View

DEFAULT_HISTORY = 10


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile one Deployment."""
    deployment = view.get(Deployment, key.namespace, key.name)
    if deployment is None:
        return NOTHING
    if is_asleep(deployment) and deployment.metadata.generation != deployment.status.observed_generation:
        return Plan(tuple(map(UpdateStatus, woken(view, deployment, now.wall))))  # only pods can prove an edit
    return _Reconciler(view, deployment, now).plan()


def after_denial(view: View, key: Key, now: Moment, denial: Denial) -> Plan:
    """Keep the status current, and report a ReplicaSet that cannot be created."""
    deployment = view.get(Deployment, key.namespace, key.name)
    if deployment is None:
        return NOTHING
    return _Reconciler(view, deployment, now).status_plan(denial.message if denial.verb == "create" else "")


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield a changed Deployment, the owner or potential owners of a ReplicaSet, or a deleted pod's Deployment."""
    if change.key.kind == "Deployment":
        yield change.key
        return
    if change.key.kind == "Pod":
        if change.after is None and change.before is not None:
            yield from _deployment_of_pod(change.before.obj, view)
        return
    for stored in (change.before, change.after):
        if stored is None:
            continue
        owner = controller_of(stored.obj)
        if owner is None:
            yield from _potential_owners(stored.obj, view)
        elif owner.kind == "Deployment":
            yield Key("Deployment", change.key.namespace, owner.name)


def all_keys(view: View) -> Iterable[Key]:
    return (stored.key for stored in view.stored_list("Deployment"))


class _Reconciler:
    """One reconcile of a Deployment, which accumulates writes and events."""

    def __init__(self, view: View, deployment: Deployment, now: Moment) -> None:
        self._view = view
        self._deployment = deployment
        self._now = now.wall
        self._desired = 1 if deployment.spec.replicas is None else deployment.spec.replicas
        strategy = deployment.spec.strategy
        rolling = strategy.rolling_update if strategy is not None else None
        self._recreates = strategy is not None and strategy.type == "Recreate"
        self._bounds = (
            rollout.RolloutBounds(self._desired, 0, 0)
            if self._recreates
            else rollout.rollout_bounds(
                self._desired,
                rolling.max_surge if rolling is not None else "25%",
                rolling.max_unavailable if rolling is not None else "25%",
            )
        )
        self._writes: list[Write] = []
        self._events: list[PlannedEvent] = []

    def plan(self) -> Plan:
        owned = self._claim_replica_sets()
        if self._writes:  # adopted ReplicaSets are counted from the next reconcile
            return Plan(tuple(self._writes))
        deployment = self._deployment
        current = revisions.current_replica_set(deployment, owned)
        old = sorted((each for each in owned if each is not current), key=revisions.oldest_first)
        created: ReplicaSet | None = None
        collisions: int | None = None
        sizes = {each.metadata.name: each.spec.replicas or 0 for each in owned}
        if deployment.metadata.deletion_timestamp is None:
            if deployment.spec.paused or self._was_resized(owned):
                self._resize(current, old, sizes)
            elif self._recreates:
                created = self._recreate(current, old, sizes)
            else:
                created = self._rolling_update(current, old, sizes)
            if created is not None and self._view.get(ReplicaSet, created.metadata.namespace, created.metadata.name):
                created, collisions = None, (deployment.status.collision_count or 0) + 1
            self._write_sets(current, old, sizes, created)
        status = deployment_status.observe(
            deployment,
            self._bounds,
            current,
            old,
            self._now,
            created=created.metadata.name if created is not None else None,
            collision_count=collisions,
        )
        if deployment_status.is_complete(deployment, status) and deployment.metadata.deletion_timestamp is None:
            self._prune_revisions(old)
        self._write_deployment(current or created, old, status)
        return Plan(tuple(self._writes), tuple(self._events), deployment_status.deadline(deployment, status))

    def status_plan(self, create_error: str) -> Plan:
        deployment, owned = self._deployment, self._claim_replica_sets()
        current = revisions.current_replica_set(deployment, owned)
        if current is None and not create_error:
            return NOTHING  # the rollout has not begun, so its generation must not count as observed
        old = sorted((each for each in owned if each is not current), key=revisions.oldest_first)
        status = deployment_status.observe(deployment, self._bounds, current, old, self._now, create_error=create_error)
        return Plan((UpdateStatus(msgspec.structs.replace(deployment, status=status)),))

    # -- Ownership --

    def _claim_replica_sets(self) -> list[ReplicaSet]:
        """Return the owned ReplicaSets. Adopt orphans that match the selector, and release those that no longer do."""
        deployment = self._deployment
        uid = deployment.metadata.uid
        selector = selectors.from_object(deployment.spec.selector)
        owned: list[ReplicaSet] = []
        for each in self._view.owned_by(deployment.metadata):
            if not isinstance(each, ReplicaSet) or not is_controlled_by(each, uid):
                continue
            if selector.matches(each.metadata.labels):
                owned.append(each)
            elif each.metadata.deletion_timestamp is None:
                self._writes.append(Update(without_owner(each, deployment)))
        if deployment.metadata.deletion_timestamp is None and selector.requirements:
            for orphan in self._view.matching(ReplicaSet, deployment.metadata.namespace, selector):
                if controller_of(orphan) is None and orphan.metadata.deletion_timestamp is None:
                    self._writes.append(Update(with_controller(orphan, deployment)))
        return owned

    # -- Scaling --

    def _was_resized(self, owned: Sequence[ReplicaSet]) -> bool:
        """Return whether a non-empty ReplicaSet was sized for a different replica count than the desired one."""
        totals = (annotation_number(each, DESIRED_REPLICAS) for each in owned if each.spec.replicas)
        return any(total is not None and total != self._desired for total in totals)

    def _resize(self, current: ReplicaSet | None, old: Sequence[ReplicaSet], sizes: dict[str, int]) -> None:
        """Scale to the new replica count without advancing the rollout."""
        replica_sets = [*([current] if current is not None else []), *reversed(old)]
        active = [each for each in replica_sets if each.spec.replicas]
        if len(active) <= 1:
            only = active[0] if active else (replica_sets[0] if replica_sets else None)
            if only is not None:
                sizes[only.metadata.name] = self._desired
            return
        if current is not None and self._is_saturated(current):
            sizes.update({each.metadata.name: 0 for each in old})
            sizes[current.metadata.name] = self._desired
            return
        totals = [annotation_number(each, MAX_REPLICAS) or self._deployment.status.replicas or 1 for each in active]
        shares = rollout.proportional(self._bounds, [each.spec.replicas or 0 for each in active], totals)
        sizes.update({each.metadata.name: share for each, share in zip(active, shares, strict=True)})

    def _is_saturated(self, current: ReplicaSet) -> bool:
        desired = annotation_number(current, DESIRED_REPLICAS)
        size = current.spec.replicas or 0
        return size == desired and (current.status.available_replicas or 0) == size

    def _recreate(
        self, current: ReplicaSet | None, old: Sequence[ReplicaSet], sizes: dict[str, int]
    ) -> ReplicaSet | None:
        """Replace all pods at once: no new pod is created before the last old one is gone."""
        sizes.update({each.metadata.name: 0 for each in old})
        if any(each.spec.replicas for each in old) or any(self._has_pods(each) for each in old):
            return None
        if current is None:
            return self._new_replica_set(old, self._desired)
        sizes[current.metadata.name] = self._desired
        return None

    def _rolling_update(
        self, current: ReplicaSet | None, old: Sequence[ReplicaSet], sizes: dict[str, int]
    ) -> ReplicaSet | None:
        old_sizes = [sizes[each.metadata.name] for each in old]
        if current is None:
            return self._new_replica_set(old, rollout.new_replicas(self._bounds, 0, old_sizes))
        size = sizes[current.metadata.name]
        new_size = rollout.new_replicas(self._bounds, size, old_sizes)
        sizes[current.metadata.name] = new_size
        if new_size != size or not any(old_sizes):
            return None
        new_share = self._observe_size(current, self._deployment.spec.min_ready_seconds)
        old_shares = [self._observe_size(each, each.spec.min_ready_seconds) for each in old]
        remaining = rollout.old_replicas(self._bounds, new_share, old_shares)
        sizes.update({each.metadata.name: count for each, count in zip(old, remaining, strict=True)})
        return None

    def _new_replica_set(self, old: Sequence[ReplicaSet], replicas: int) -> ReplicaSet:
        return revisions.new_replica_set(self._deployment, revisions.next_revision_number(old), replicas, self._total)

    @property
    def _total(self) -> int:
        return self._bounds.replicas + self._bounds.max_surge

    def _observe_size(self, replica_set: ReplicaSet, min_ready_seconds: int | None) -> rollout.ReplicaSetSize:
        """Count the available pods directly, because a ReplicaSet's status lags by one step.

        As in Kubernetes, an old ReplicaSet keeps the minReadySeconds that its pods were created with. With the
        Deployment's newer value, a serving pod could count as unavailable and be deleted before a pod that cannot
        start.
        """
        size = replica_set.spec.replicas or 0
        pods = self._pods(replica_set)
        available = sum(is_active(pod) and is_available(pod, min_ready_seconds or 0, self._now) for pod in pods)
        available += len(completed_replicas.recorded_names(replica_set))
        return rollout.ReplicaSetSize(size, min(size, available))

    def _has_pods(self, replica_set: ReplicaSet) -> bool:
        return any(not pod.has_finished for pod in self._pods(replica_set))

    def _pods(self, replica_set: ReplicaSet) -> list[Pod]:
        meta = replica_set.metadata
        return [pod for pod in self._view.owned_by(meta) if isinstance(pod, Pod) and is_controlled_by(pod, meta.uid)]

    # -- Writes --

    def _write_sets(
        self, current: ReplicaSet | None, old: Sequence[ReplicaSet], sizes: dict[str, int], created: ReplicaSet | None
    ) -> None:
        for each in (*([current] if current is not None else []), *old):
            changed = revisions.with_totals(each, self._deployment, self._total) if sizes[each.metadata.name] else each
            if each is current:
                changed = revisions.annotated(
                    changed, self._deployment, revisions.next_revision_number(old), self._total
                )
            size = sizes[each.metadata.name]
            spec = msgspec.structs.replace(changed.spec, replicas=size)
            if each is current:
                spec = msgspec.structs.replace(spec, min_ready_seconds=self._deployment.spec.min_ready_seconds)
            changed = msgspec.structs.replace(changed, spec=spec)
            if changed != each:
                self._writes.append(Update(changed))
            self._record_scaling(each.metadata.name, each.spec.replicas or 0, size)
        if created is not None:
            self._writes.append(Create(created))
            self._record_scaling(created.metadata.name, 0, created.spec.replicas or 0)

    def _record_scaling(self, name: str, before: int, after: int) -> None:
        if before != after:
            direction = "up" if after > before else "down"
            message = f"Scaled {direction} replica set {name} from {before} to {after}"
            self._events.append(PlannedEvent(self._deployment, "Normal", "ScalingReplicaSet", message))

    def _prune_revisions(self, old: Sequence[ReplicaSet]) -> None:
        limit = self._deployment.spec.revision_history_limit
        idle = [
            each
            for each in old
            if not each.spec.replicas and not each.status.replicas and each.metadata.deletion_timestamp is None
        ]
        surplus = len(idle) - (DEFAULT_HISTORY if limit is None else limit)
        for each in sorted(idle, key=revisions.revision_number)[: max(0, surplus)]:
            others = [write for write in self._writes if key_of(write.obj) != key_of(each)]
            self._writes = [*others, Remove(each)]

    def _write_deployment(
        self, current: ReplicaSet | None, old: Sequence[ReplicaSet], status: DeploymentStatus
    ) -> None:
        changed = msgspec.structs.replace(self._deployment, status=status)
        if current is not None:
            number = str(max(revisions.revision_number(current), revisions.next_revision_number(old)))
            annotations = {**changed.metadata.annotations, DEPLOYMENT_REVISION: number}
            changed = with_metadata(changed, annotations=annotations)
        if changed != self._deployment:
            self._writes.append(Update(changed))


def _deployment_of_pod(obj: object, view: View) -> Iterator[Key]:
    owner = controller_of(obj) if isinstance(obj, Pod) else None
    if isinstance(obj, Pod) and owner is not None and owner.kind == "ReplicaSet":
        replica_set = view.get(ReplicaSet, obj.metadata.namespace, owner.name)
        above = controller_of(replica_set) if replica_set is not None else None
        if above is not None and above.kind == "Deployment":
            yield Key("Deployment", obj.metadata.namespace, above.name)


def _potential_owners(obj: object, view: View) -> Iterator[Key]:
    if isinstance(obj, ReplicaSet) and obj.metadata.labels:
        for deployment in view.list(Deployment, obj.metadata.namespace):
            if selectors.from_object(deployment.spec.selector).matches(obj.metadata.labels):
                yield key_of(deployment)
