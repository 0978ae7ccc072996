"""Declare the workloads, claims and nodes that each type of operation stops, changes or needs. Pure.

A declaration is derived again whenever it is read, so it follows the pods and volumes. It must not raise, because the
request may be invalid and its objects may be missing. The operation itself reports that.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.operation import (
    CHANGES,
    CLAIM,
    CLUSTER,
    MOVE,
    NEEDS,
    NODE,
    STOPS,
    Edit,
    Operation,
    RewindParameters,
    Use,
    convert_or_default,
)
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_tied_to
from orchestr8.api.storage.backup_policy import COMMAND
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.jobs import Job
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.applications.boundary import (
    APPLICATION,
    DATABASE,
    HIDDEN_PROJECT,
    WORKLOAD_KINDS,
    Boundaries,
    Boundary,
    Ref,
    Scope,
)
from orchestr8.applications.clone_selection import CopiedPart
from orchestr8.applications.databases.engines import POSTGRES
from orchestr8.applications.databases.objects import DATABASE_LABEL, DatabaseRequest, claim_name
from orchestr8.applications.followers import FOLLOWER_KINDS, FOLLOWS
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.applications.update import object_names
from orchestr8.errors import Orchestr8Error
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.state.concealment import reveal
from orchestr8.master.state.object_state import pods_of
from orchestr8.master.volume_rules.matching import node_holding
from orchestr8.store.view import View

_REBOOTS = "reboots"
_Workload = Deployment | StatefulSet | DaemonSet
_WORKLOAD_TYPES: tuple[type[_Workload], ...] = (Deployment, StatefulSet, DaemonSet)


class _PlannedDatabases(msgspec.Struct):
    """The part of a release's state that a declaration needs."""

    databases: list[DatabaseRequest] = []


def declare_backup(view: View, operation: Operation) -> Iterator[Use]:
    scope, name = _Scope(view, operation), operation.spec.target
    yield Use("BackupRepository", name, CHANGES)
    yield from scope.claims([name], NEEDS)
    claim = view.get(PersistentVolumeClaim, operation.namespace, name)
    if claim is not None and COMMAND in claim.metadata.annotations:
        yield from scope.workloads(scope.users_of([name]), NEEDS)


def declare_replacement(view: View, operation: Operation) -> Iterator[Use]:
    """Declare a restore or move."""
    scope, state = _Scope(view, operation), operation.status.state
    claims = [operation.spec.target]
    if operation.spec.type == MOVE and operation.spec.parameters.get("node"):
        claims = sorted(claims_tied_to(operation.spec.target, view.list(Pod, operation.namespace)))
    yield from scope.replaced_claims(claims)
    if operation.spec.type == MOVE:  # only a serving pod is checked before it stops
        users = scope.users_of(claims)
        yield from (Use(each.kind, each.metadata.name, CHANGES, must_be_ready=True) for each in users)
    if node := (state if isinstance(state, dict) else operation.spec.parameters).get("node"):
        yield Use(NODE, str(node), NEEDS, ("cordon",))


def declare_rewind(view: View, operation: Operation) -> Iterator[Use]:
    """Only the history records what belonged to the application, so its plan may add to the present boundary."""
    scope, state = _Scope(view, operation), operation.status.state or {}
    parameters, boundaries = (
        convert_or_default(operation.spec.parameters, RewindParameters),
        boundaries_in(view, operation.namespace),
    )
    members = rewound_members(boundaries, operation)
    yield Use("Deployment", scope.name, CHANGES)
    if parameters.rolls_out:  # it is like an edit by a user, and may be what unblocks a drain
        own = boundaries.of(rewound_scope(boundaries, operation)).workloads
        yield from (Use(each.kind, each.name, CHANGES) for each in own)
        return
    yield from scope.replaced_claims({*(each.name for each in members if each.kind == CLAIM), *state.get("claims", ())})
    yield from scope.workloads(
        [each for each in scope.all_workloads if (each.kind, each.metadata.name) in members], CHANGES
    )
    yield from (Use(kind, name, CHANGES, ("spec", "start", "delete")) for kind, _, name in state.get("workloads", ()))
    yield from (Use(CLUSTER, _REBOOTS, NEEDS), *_last_nodes(view))


def rewound_scope(boundaries: Boundaries, operation: Operation) -> Scope:
    kind, _, name = operation.spec.target.partition("/")
    refs = (Ref(each, name) for each in WORKLOAD_KINDS if each.lower() == kind)
    return next(filter(None, map(boundaries.owner_of, refs)), Scope(kind, name))


def rewound_members(boundaries: Boundaries, operation: Operation) -> set[Ref]:
    """Return the present objects that a rewind may change: its scope's, with only the shared parts that it includes."""
    boundary = boundaries.of(rewound_scope(boundaries, operation))
    included = convert_or_default(operation.spec.parameters, RewindParameters).include
    if boundary.scope.kind == DATABASE:
        return set(boundary.members)
    shared = {ref for ref, part in boundary.shared.items() if part.name not in included}
    return set(boundary.members - shared) | {Ref(CLAIM, each[4:]) for each in included if each.startswith("pvc/")}


def declare_release(view: View, operation: Operation) -> Iterator[Use]:
    """Until it commits, a release only builds and plans, which no edit can break."""
    scope, status = _Scope(view, operation), operation.status
    boundary = _released_boundary(boundaries_in(view, operation.namespace), operation.spec.target)
    own = [each for each in scope.all_workloads if Ref(each.kind, each.metadata.name) in boundary.own]
    services = [each for each in own if PROJECT_LABEL in each.metadata.labels]
    target = services or scope.target()
    claims = {name for each in target for name in _claims_of(each)}
    database_names = set(boundary.databases)
    with suppress(Orchestr8Error, ValueError, msgspec.DecodeError):
        request = reveal(view, str(operation.spec.parameters.get("request")), ReleaseRequest)
        if request.images and not request.application.image:
            updated = (name for name in boundary.databases if Ref("Deployment", name) not in boundary.shared)
            yield from scope.workloads(scope.databases({*updated}), CHANGES)
        database_names |= {*request.application.databases.values(), *request.application.env_secrets}
        claims.add(object_names(scope.name, request.application.volume)[CLAIM])
        yield from (Use(NODE, each.node, NEEDS) for each in request.pending_builds if not status.committed)
        if status.committed:  # only its plan names the databases that a project adds
            database_names |= {each.name for each in reveal(view, str(status.state), _PlannedDatabases).databases}
    databases = scope.databases(database_names)
    own_pods = pods_of(view, operation.obj)
    for job in view.list(Job, operation.namespace) if status.committed else ():  # it may be a migration
        if Ref("Job", job.metadata.name) in boundary.own:
            own_pods += pods_of(view, job)
    # A container keeps the changes from during its command.
    forbids = ("delete",) if own_pods and not services else ("delete", "spec")
    changed = {("Deployment", scope.name), *((each.kind, each.metadata.name) for each in services)}
    uses = [
        *(
            Use(kind, name, CHANGES, (*forbids, "start") if name == operation.stopped_deployment else forbids)
            for kind, name in sorted(changed)
        ),
        *scope.followers(),
        *scope.claims(claims, NEEDS, "delete", starts_pods=True),
        *scope.workloads([each for each in databases if each not in target], NEEDS, "spec", "stop", "delete"),
        *scope.claims({name for each in databases for name in _claims_of(each)} - claims, NEEDS, "delete"),
        *_last_nodes(view),
    ]
    yield from uses if status.committed else (msgspec.structs.replace(each, forbids=()) for each in uses)
    yield from _nodes_of(own_pods)
    if status.uses is not None:  # a release must not wait for these nodes, as it may be what unblocks their drain
        yield from _nodes_of(pod for each in target for pod in pods_of(view, each))


def _released_boundary(boundaries: Boundaries, target: str) -> Boundary:
    """A release may also be that of a project that a container hides, of a database, or of a Deployment to adopt."""
    kind, _, name = target.rpartition("/")
    scopes = [Scope(APPLICATION, name), boundaries.owner_of(Ref("Deployment", name))]
    if kind == "application":
        scopes = [Scope(HIDDEN_PROJECT, name), Scope(APPLICATION, name)]
    found = [boundaries.of(each) for each in scopes if each is not None]
    return next((each for each in found if each.workloads), boundaries.of(Scope(APPLICATION, name)))


def declare_watch(view: View, operation: Operation) -> Iterator[Use]:
    if operation.status.result:  # the verdict
        yield from declare_release(view, operation.with_status(committed=True, uses=None))


def declare_upgrade(view: View, operation: Operation) -> Iterator[Use]:
    """Its hold is a lease on each node, so a host that reboots would forward requests before the lease is renewed."""
    scope, parameters = _Scope(view, operation), operation.spec.parameters
    claims = str(parameters.get("claim")), claim_name(scope.name, POSTGRES, str(parameters.get("version")))
    yield from scope.workloads(scope.target(), CHANGES, "spec", "stop", "start", "delete", must_be_ready=True)
    yield from scope.replaced_claims(claims)
    yield Use(CLUSTER, _REBOOTS, NEEDS)
    yield from _nodes_of(pods_of(view, operation.obj))


def declare_clone(view: View, operation: Operation) -> Iterator[Use]:
    """A clone needs its source only until it has read it. Its restores are operations of their own, in the copy."""
    scope, status = _Scope(view, operation), operation.status
    from_backup = operation.spec.parameters.get("fromBackup")
    yield Use("NamespaceCopy", operation.spec.target, CHANGES)
    if not (status.committed and (from_backup or status.state.get("has_data"))):
        copied = {Ref(each.kind, each.metadata.name) for each in scope.all_workloads}
        copied.update(Ref(CLAIM, name) for name in scope.claim_names())
        with suppress(msgspec.ValidationError):  # the clone of a whole namespace has no part
            part = msgspec.convert(operation.spec.parameters.get("part"), CopiedPart)
            copied &= part.members(boundaries_in(view, operation.namespace))
        yield from (Use(kind, name, NEEDS) for kind, name in sorted(copied) if kind != CLAIM)
        yield from scope.claims(() if from_backup else [name for kind, name in copied if kind == CLAIM], NEEDS)


def declare_drain(view: View, operation: Operation) -> Iterator[Use]:
    """Only one host of the cluster reboots at a time. Other drains do not exclude each other, as in kubectl."""
    parameters, state = operation.spec.parameters, operation.status.state or {}
    nodes = list(parameters.get("nodes") or ())[state.get("position", 0) :]
    if parameters.get("reboot"):
        yield Use(CLUSTER, _REBOOTS, CHANGES)
    yield from (Use(NODE, name, STOPS) for name in (nodes[:1] if parameters.get("reboot") else nodes))


class _Scope:
    """The objects in an operation's namespace. ``name`` is that of its target, without the kind."""

    def __init__(self, view: View, operation: Operation) -> None:
        self._view, self._namespace = view, operation.namespace
        self._kind, _, self.name = operation.spec.target.rpartition("/")
        self.all_workloads = [each for cls in _WORKLOAD_TYPES for each in view.list(cls, self._namespace)]

    def target(self) -> list[_Workload]:
        return [
            each for each in self.all_workloads if (each.kind.lower(), each.metadata.name) == (self._kind, self.name)
        ]

    def databases(self, names: Collection[str]) -> list[_Workload]:
        return [each for each in self.all_workloads if each.metadata.labels.get(DATABASE_LABEL) in names]

    def claim_names(self) -> list[str]:
        return [each.metadata.name for each in self._view.list(PersistentVolumeClaim, self._namespace)]

    def volume_of(self, name: str) -> PersistentVolume | None:
        claim = self._view.get(PersistentVolumeClaim, self._namespace, name)
        volume = self._view.get(PersistentVolume, "", claim.spec.volume_name or "") if claim is not None else None
        owner = volume.spec.claim_ref if volume is not None else None
        return volume if owner is not None and owner.namespace == self._namespace else None  # a claim can name any

    def users_of(self, claims: Collection[str]) -> list[_Workload]:
        return [each for each in self.all_workloads if not _claims_of(each).isdisjoint(claims)]

    def followers(self) -> Iterator[Use]:
        for each in (each for kind in FOLLOWER_KINDS for each in self._view.stored_list(kind, self._namespace)):
            if each.obj.metadata.labels.get(FOLLOWS) == self.name:
                yield Use(each.kind, each.name, CHANGES)

    def workloads(
        self, workloads: Iterable[_Workload], access: str, *forbids: Edit, must_be_ready: bool = False
    ) -> Iterator[Use]:
        """Yield the workloads and the nodes of their pods."""
        for each in workloads:
            yield Use(each.kind, each.metadata.name, access, forbids, must_be_ready or access == NEEDS)
            yield from _nodes_of(pods_of(self._view, each))

    def claims(self, names: Iterable[str], access: str, *forbids: Edit, starts_pods: bool = False) -> Iterator[Use]:
        """Yield the claims and the nodes of their data. After a cordon, a stopped pod could not return there."""
        for name in sorted(names):
            yield Use(CLAIM, name, access, forbids)
            if (volume := self.volume_of(name)) and (node := node_holding(volume, self._view.list(Node))):
                yield Use(NODE, node.metadata.name, NEEDS, ("cordon",) if starts_pods else ())

    def replaced_claims(self, names: Collection[str]) -> Iterator[Use]:
        """Yield claims whose data is replaced, and the workloads that stop for that."""
        yield from self.claims(names, CHANGES, "delete", starts_pods=True)
        yield from (Use(each.kind, each.metadata.name, CHANGES) for each in self.users_of(names))


def _claims_of(workload: _Workload) -> set[str]:
    sources = (each.persistent_volume_claim for each in workload.spec.template.spec.volumes)
    return {each.claim_name for each in sources if each is not None}


def _nodes_of(pods: Iterable[Pod]) -> Iterator[Use]:
    return (Use(NODE, pod.spec.node_name, NEEDS) for pod in pods if pod.spec.node_name)


def _last_nodes(view: View) -> list[Use]:
    """New pods need the only node that can take them. If there is none, they need whichever returns from its drain."""
    nodes = view.list(Node)
    usable = [each for each in nodes if each.is_ready and not each.spec.unschedulable]
    return [] if usable[1:] else [Use(NODE, each.metadata.name, NEEDS) for each in usable or nodes]
