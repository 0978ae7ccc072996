"""Keep the past templates of a workload for ``kubectl rollout history`` and ``undo``. Pure.

A Deployment revision is a ReplicaSet with its number in an annotation. A StatefulSet or DaemonSet revision is a
ControllerRevision whose ``data`` is the patch that restores the template. A rollback renumbers the existing revision
instead of creating a new one. A revision is kept while a pod uses it. A workload that is created again adopts the
revisions that its predecessor left behind, and so keeps that workload's pods.

Source: Kubernetes, "Deployments" (revision, pod-template-hash, revision-history), "StatefulSets" (revision history),
"Perform a Rollback on a DaemonSet", ControllerRevision.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Sequence

import msgspec

from orchestr8.api.encoding import canonical, codec
from orchestr8.api.machinery import selectors
from orchestr8.api.meta import LabelSelector, ObjectMeta, controller_of, owner_reference, with_metadata
from orchestr8.api.pods.pod import Pod, PodTemplateSpec
from orchestr8.api.well_known import (
    CHANGE_CAUSE,
    DEPLOYMENT_REVISION,
    DESIRED_REPLICAS,
    HAS_SERVED,
    MAX_REPLICAS,
    NON_REVISION_ANNOTATIONS,
    POD_TEMPLATE_HASH,
    REVISION_HISTORY,
)
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet, ReplicaSetSpec
from orchestr8.api.workloads.stateful import ControllerRevision, StatefulSet
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.applications.objects import APPLICATION_LABEL
from orchestr8.master.controllers.workloads.workload_pods import with_controller
from orchestr8.master.state.object_state import is_controlled_by
from orchestr8.store.plan import Create, Remove, Update, Write
from orchestr8.store.view import View

_HASH_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"
_HASH_CHARS = 10
_REVISION_HISTORY_CHARS = 2_000
_REVISION_MAX = 2**63 - 1  # kubectl reads it as an int64
# On StatefulSet pods this label is the revision's name. On DaemonSet pods and on the revision, it is the hash suffix.
REVISION_LABEL = "controller-revision-hash"
_HISTORY_LIMIT = 10
_NAME_CHARS = 223  # with its hash, a name stays within 253 characters


def current_replica_set(deployment: Deployment, replica_sets: Iterable[ReplicaSet]) -> ReplicaSet | None:
    """Return the oldest ReplicaSet with the Deployment's template, ignoring the hash label."""
    desired = _without_hash(deployment.spec.template)
    same = [each for each in replica_sets if _without_hash(each.spec.template) == desired]
    return min(same, key=oldest_first, default=None)


def oldest_first(replica_set: ReplicaSet) -> tuple[float, str]:
    """Return the sort key that puts the oldest first."""
    return (replica_set.metadata.created_seconds, replica_set.metadata.name)


def template_hash(deployment: Deployment) -> str:
    """Return a ten-character hash of the template and the status's collision count."""
    digest = hashlib.blake2b(codec.encode(deployment.spec.template), digest_size=8)
    digest.update(str(deployment.status.collision_count or 0).encode())
    number = int.from_bytes(digest.digest(), "big")
    characters = []
    for _ in range(_HASH_CHARS):
        number, place = divmod(number, len(_HASH_ALPHABET))
        characters.append(_HASH_ALPHABET[place])
    return "".join(characters)


def revision_number(replica_set: ReplicaSet) -> int:
    """Return the revision number, or 0 when it has none."""
    text = replica_set.metadata.annotations.get(DEPLOYMENT_REVISION, "")
    number = int(text) if text.isdecimal() and len(text) <= len(str(_REVISION_MAX)) else 0
    return number if number <= _REVISION_MAX else 0


def next_revision_number(old: Sequence[ReplicaSet]) -> int:
    """Return the number for the current revision, which is one more than the highest old revision."""
    return min(max(map(revision_number, old), default=0) + 1, _REVISION_MAX)


def new_replica_set(deployment: Deployment, number: int, replicas: int, max_replicas: int) -> ReplicaSet:
    """Return a ReplicaSet for the Deployment's template."""
    suffix = template_hash(deployment)
    template = deployment.spec.template
    labels = {**template.metadata.labels, POD_TEMPLATE_HASH: suffix}
    selector = deployment.spec.selector or LabelSelector()
    replica_set = ReplicaSet(
        metadata=ObjectMeta(
            name=f"{deployment.metadata.name}-{suffix}",
            namespace=deployment.metadata.namespace,
            labels=labels,
            owner_references=(owner_reference(deployment),),
        ),
        spec=ReplicaSetSpec(
            replicas=replicas,
            min_ready_seconds=deployment.spec.min_ready_seconds,
            selector=msgspec.structs.replace(
                selector, match_labels={**selector.match_labels, POD_TEMPLATE_HASH: suffix}
            ),
            template=with_labels(template, labels),
        ),
    )
    return annotated(replica_set, deployment, number, max_replicas)


def annotated(replica_set: ReplicaSet, deployment: Deployment, number: int, max_replicas: int) -> ReplicaSet:
    """Return the set with the Deployment's annotations, the revision number and history, and the replica totals."""
    old = replica_set.metadata.annotations
    annotations = {name: text for name, text in old.items() if name in NON_REVISION_ANNOTATIONS}
    annotations |= {
        name: text for name, text in deployment.metadata.annotations.items() if name not in NON_REVISION_ANNOTATIONS
    }
    if replica_set.status.available_replicas and deployment.metadata.labels.keys() & {APPLICATION_LABEL, PROJECT_LABEL}:
        annotations[HAS_SERVED] = "true"  # a failed release returns to such a revision
    before = revision_number(replica_set)
    if before < number:
        annotations[DEPLOYMENT_REVISION] = str(number)
        if before:
            history = [*filter(None, old.get(REVISION_HISTORY, "").split(",")), str(before)]
            annotations[REVISION_HISTORY] = ",".join(history)[-_REVISION_HISTORY_CHARS:]
    return with_totals(with_metadata(replica_set, annotations=annotations), deployment, max_replicas)


def with_totals(replica_set: ReplicaSet, deployment: Deployment, max_replicas: int) -> ReplicaSet:
    """Record the totals that this ReplicaSet was sized for, so that later scaling can be detected."""
    totals = {DESIRED_REPLICAS: str(deployment.spec.replicas or 0), MAX_REPLICAS: str(max_replicas)}
    return with_metadata(replica_set, annotations={**replica_set.metadata.annotations, **totals})


def with_labels(template: PodTemplateSpec, labels: dict[str, str]) -> PodTemplateSpec:
    return msgspec.structs.replace(template, metadata=msgspec.structs.replace(template.metadata, labels=labels))


def _without_hash(template: PodTemplateSpec) -> PodTemplateSpec:
    labels = {name: text for name, text in template.metadata.labels.items() if name != POD_TEMPLATE_HASH}
    return with_labels(template, labels)


class TemplateHistory(msgspec.Struct, frozen=True):
    """The revision of the workload's template (``update``) and the revision that it replaces (``current``).

    They are the same when no update is in progress.
    """

    current: ControllerRevision
    update: ControllerRevision
    collision_count: int
    writes: tuple[Write, ...]

    def template(self, revision: str) -> PodTemplateSpec:
        """Return the template of ``current`` or ``update``."""
        return _template_of(self.current if revision == self.current.metadata.name else self.update)


def _template_of(revision: ControllerRevision) -> PodTemplateSpec:
    value = {name: part for name, part in revision.data["spec"]["template"].items() if name != "$patch"}
    # the metadata may contain raw JSON
    return msgspec.json.decode(msgspec.json.encode(value), type=PodTemplateSpec)


def revision_of(labelled: Pod | ControllerRevision) -> str:
    return labelled.metadata.labels.get(REVISION_LABEL, "")


def read_history(
    view: View, workload: StatefulSet | DaemonSet, pods: Sequence[Pod], current_name: str = ""
) -> TemplateHistory:
    """Return the workload's revisions, with the ``writes`` that adopt, create, renumber and prune them.

    ``current_name`` is the name of the previously current revision.
    """
    uid = workload.metadata.uid
    known = [
        each
        for each in view.owned_by(workload.metadata)
        if isinstance(each, ControllerRevision) and is_controlled_by(each, uid)
    ]
    adopted = [with_controller(each, workload) for each in _orphaned_revisions(view, workload)]
    known = sorted((*known, *adopted), key=lambda each: (each.revision, each.metadata.name))
    data = _revision_data(workload)
    newest = known[-1].revision if known else 0
    writes: list[Write] = [Update(each) for each in adopted]
    collisions = workload.status.collision_count or 0
    in_use = set(map(revision_of, pods))
    same = [each for each in known if each.data == data] or [each for each in known if _has_template(each, workload)]
    # Adoption can bring a second revision with the same template. Choosing an unused one would replace the pods.
    same = [each for each in same if in_use & {each.metadata.name, revision_of(each)}] or same
    if not same:
        update, collisions = _new_revision(view, workload, data, newest + 1, collisions)
        writes.append(Create(update))
    elif same[-1].revision < newest:
        update = msgspec.structs.replace(same[-1], revision=newest + 1)
        writes.append(Update(update))
    else:
        update = same[-1]
    by_name = {each.metadata.name: each for each in known}
    current = by_name.get(current_name, update)
    if current.metadata.name == update.metadata.name:
        current = update
    used_names = {current.metadata.name, update.metadata.name, *in_use}
    idle = [each for each in known if each.metadata.name not in used_names and revision_of(each) not in used_names]
    limit = workload.spec.revision_history_limit
    surplus = len(idle) - (_HISTORY_LIMIT if limit is None else limit)
    if (limit or 0) >= 0:  # a negative limit keeps all revisions
        writes += [Remove(each) for each in idle[: max(0, surplus)]]
    return TemplateHistory(current, update, collisions, tuple(writes))


def _orphaned_revisions(view: View, workload: StatefulSet | DaemonSet) -> Iterator[ControllerRevision]:
    """Yield the matching revisions that have no controller, or whose controller had this name and another uid."""
    meta = workload.metadata
    for each in view.matching(ControllerRevision, meta.namespace, selectors.from_object(workload.spec.selector)):
        owner = controller_of(each)
        if owner is not None and ((owner.kind, owner.name) != (workload.kind, meta.name) or owner.uid == meta.uid):
            continue
        # A DaemonSet labels its pods with the revision's label. A StatefulSet's pods and revisions bear its name.
        is_named_after_it = each.metadata.name.rpartition("-")[0] == meta.name[:_NAME_CHARS]
        fits = is_named_after_it if isinstance(workload, StatefulSet) else bool(revision_of(each))
        if fits and each.metadata.deletion_timestamp is None:
            yield each


def _has_template(revision: ControllerRevision, workload: StatefulSet | DaemonSet) -> bool:
    """Compare the decoded template, because a revision that was restored from Kubernetes encodes it differently."""
    try:
        return _template_of(revision) == workload.spec.template
    except (msgspec.ValidationError, KeyError, TypeError, AttributeError):  # a user can store any data
        return False


def _revision_data(workload: StatefulSet | DaemonSet) -> dict[str, object]:
    template = codec.to_builtins(workload.spec.template)
    return {"spec": {"template": {**template, "$patch": "replace"}}}


def _new_revision(
    view: View, workload: StatefulSet | DaemonSet, data: dict[str, object], number: int, collisions: int
) -> tuple[ControllerRevision, int]:
    """Return a revision with an unused name, and the collision count that was hashed into that name."""
    meta = workload.metadata
    while True:
        digest = hashlib.blake2b(canonical.encode([data, collisions]), digest_size=5)
        suffix = digest.hexdigest()
        name = f"{meta.name[:_NAME_CHARS]}-{suffix}"
        if view.get(ControllerRevision, meta.namespace, name) is None:
            break
        collisions += 1
    labels = {**workload.spec.template.metadata.labels, REVISION_LABEL: suffix}
    created = ControllerRevision(
        metadata=ObjectMeta(
            name=name,
            namespace=meta.namespace,
            labels=labels,
            annotations={key: text for key, text in meta.annotations.items() if key == CHANGE_CAUSE},
            owner_references=(owner_reference(workload),),
        ),
        data=data,
        revision=number,
    )
    return created, collisions
