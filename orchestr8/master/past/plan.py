"""Plan a rewind: the objects that change, the workloads that stop, and the data of each claim."""

from __future__ import annotations

import dataclasses
import datetime as dt
import itertools
from collections.abc import Collection

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.api.application import STORED_KIND as APPLICATION_KIND
from orchestr8.api.cluster.node import Node
from orchestr8.api.encoding import codec
from orchestr8.api.meta import with_metadata
from orchestr8.api.operation import CLAIM, REWIND_POINT_PREFIX
from orchestr8.api.storage.backup_policy import is_opted_out
from orchestr8.api.storage.trash_entry import DELETED
from orchestr8.api.storage.unprotected_data import TEMPORARY, UNSUPPORTED, UnprotectedData
from orchestr8.api.storage.volume import is_locally_provisioned
from orchestr8.applications.boundary import MEMBER_KINDS, WORKLOAD_KINDS, referenced_names
from orchestr8.applications.databases.engines import POSTGRES
from orchestr8.applications.databases.objects import Database, clients_of
from orchestr8.applications.names import digest
from orchestr8.applications.objects import Document
from orchestr8.errors import BadRequest, Conflict, Forbidden, NotFound, Unavailable
from orchestr8.limits import REWIND_SECONDS
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.operation_requests import ACTING_RELEASE, ACTING_REVERT, operation_permission
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.past.branch import find_branch
from orchestr8.master.past.data import ClaimVersions, EarlierClaimData, find_in_archive
from orchestr8.master.past.objects import ObjectChange, find_change
from orchestr8.master.past.versions import NamespaceVersion, label_of, read_revisions, read_version
from orchestr8.master.sources.record import all_sources
from orchestr8.master.status.problems.loaded_images import missing_image_problem
from orchestr8.master.storage.health.unprotected import exclusion_command
from orchestr8.master.storage.rollback.runner import rollback_permissions
from orchestr8.master.storage.transfer.placement import has_copy_on
from orchestr8.master.storage.transfer.sources import present_volume
from orchestr8.master.volume_rules.unprotected import unprotected_among
from orchestr8.store.command import Key

POINT_FORMAT = f"{REWIND_POINT_PREFIX}%Y%m%d-%H%M%S-%f"
_INERT_KINDS = ("Secret", "ConfigMap", "ServiceAccount")  # later ones do no harm, and other workloads may use them


class RewindParameters(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """``to`` is a time, or the restore point of an earlier rewind. ``token`` identifies the data that was confirmed."""

    to: str
    token: str = ""

    @property
    def is_undo(self) -> bool:
        return self.to.startswith(REWIND_POINT_PREFIX)

    @property
    def at(self) -> dt.datetime:
        try:
            if self.is_undo:
                return dt.datetime.strptime(self.to, POINT_FORMAT).replace(tzinfo=dt.UTC)
            if (at := dt.datetime.fromisoformat(self.to)).tzinfo is not None:
                return at
        except ValueError:
            pass
        raise BadRequest(
            f"to: {self.to[:80]!r} must be a time such as 2027-03-01T18:00:00Z, or a rewind's restore point"
        )


@dataclasses.dataclass
class RewindPlan:
    """``wanted`` has None for the objects that did not exist. ``workloads`` stop, and ``claims`` get a snapshot.

    ``kept`` has a sentence for each piece of data that does not go back, although the application had it then.
    """

    name: str
    wanted: dict[Key, Document | None]
    claims: list[str]
    follows_branch: bool
    workloads: list[Key] = dataclasses.field(default_factory=list)
    changes: list[ObjectChange] = dataclasses.field(default_factory=list)
    data: list[EarlierClaimData] = dataclasses.field(default_factory=list)
    kept: list[str] = dataclasses.field(default_factory=list)

    @property
    def later_claims(self) -> list[str]:
        return sorted({*self.claims} - {key.name for key in self.wanted if key.kind == CLAIM})

    @property
    def remarks(self) -> list[str]:
        later = (f"Claim {each} is left as it is: the application did not use it then." for each in self.later_claims)
        return [*self.kept, *later]

    @property
    def token(self) -> str:
        return digest([(each.claim, each.at.timestamp()) for each in self.data])

    @property
    def databases(self) -> list[Database]:
        deployments = (each for key, each in self.wanted.items() if each and key.kind == "Deployment")
        return list(filter(None, map(Database.of, deployments)))


def rewind_api(deps: ApiDeps, user: Identity, namespace: str) -> RequesterApi:
    """Like a release, a rewind takes its own snapshots and sets the options of `deploy`."""
    identity = msgspec.structs.replace(user, extra={**user.extra, ACTING_RELEASE: (), ACTING_REVERT: ()})
    return RequesterApi(dataclasses.replace(deps, before_update=None), identity, namespace)


async def plan_rewind(api: RequesterApi, name: str, parameters: RewindParameters) -> RewindPlan:
    """Add warnings to ``api``. Raises an error, before anything has changed, if the rewind is impossible."""
    read_secrets = Attributes("list", "", "secrets", namespace=api.namespace)
    for permission in (*rollback_permissions(api.namespace, "deployments", name), read_secrets):
        authorization.check(api.identity, permission, api.view)
    at, revisions = parameters.at, await read_revisions(api)
    if not 0 <= (api.deps.clock.now() - at).total_seconds() <= REWIND_SECONDS:
        raise BadRequest(f"{at:%Y-%m-%d %H:%M:%S %z} is not within the last seven days: choose another time")
    if revisions.is_full and at < revisions.complete_since:
        api.warn("the history has overflowed since then, so changes may be missing from this list")
    then = await read_version(api, at)
    now = NamespaceVersion(api)
    keys = then.member_keys(name)
    present = now.member_keys(name)
    if parameters.is_undo:  # the rewind may have reached a database that the application was not using
        keys |= {key for key in present if key.kind == CLAIM or then.find(key)}
    if not any(key.kind in WORKLOAD_KINDS for key in (keys | present if parameters.is_undo else keys)):
        raise NotFound(f"app/{name} did not exist at that time: see `orchestr8 rollback app/{name} -n {api.namespace}`")
    keys |= {key for key in now.own_keys(name) if key.kind not in (*_INERT_KINDS, CLAIM)}
    ordered = sorted(keys, key=lambda key: (MEMBER_KINDS.index(key.kind), key.name))
    plan = RewindPlan(
        name,
        {key: then.find(key) for key in ordered if not (then if then.find(key) else now).is_generated(key)},
        sorted(key.name for key in keys | present if key.kind == CLAIM),
        follows_branch=find_branch(api, revisions, name, at) is not None,
    )
    _check_unmanaged(api, {*keys, Key(APPLICATION_KIND, api.namespace, name)})
    unprotected = _find_unprotected(api, keys | present, (then, now))
    stored = filter(None, (api.view.stored(*key) for key in keys | present))
    running = {label_of(each.key) for each in stored if not is_opted_out(each.obj.metadata.annotations)}
    for data in (each for each in unprotected if not each.claim):
        _leave(plan, data, must_ask=not parameters.is_undo and data.workload in running)
    for key, wanted in plan.wanted.items():
        if key.kind == CLAIM and (wanted or (parameters.is_undo and now.find(key))):
            await _add_data(
                api, plan, key.name, parameters, next((e for e in unprotected if e.claim == key.name), None)
            )
        if change := await find_change(api, key, wanted):
            _check_images(api, change)
            plan.changes.append(change)
    _check_one_node(api, plan)
    _add_workloads(api, plan, keys | present)
    return plan


def _find_unprotected(
    api: RequesterApi, keys: Collection[Key], versions: Collection[NamespaceVersion]
) -> list[UnprotectedData]:
    """Return the data that the backups leave out in any version of the workloads. The last version gives the reason."""
    found = ((key, each.find(key)) for key in sorted(keys) if key.kind in (*WORKLOAD_KINDS, "Job") for each in versions)
    workloads = (with_metadata(codec.from_builtins(key.kind, e), namespace=api.namespace) for key, e in found if e)
    return [each for each in unprotected_among(api.view, workloads) if not each.awaits_backup]


def _leave(plan: RewindPlan, data: UnprotectedData, *, must_ask: bool) -> None:
    """Name data that cannot go back. With ``must_ask``, raises Conflict unless its owner has excluded it."""
    if data.reason == UNSUPPORTED and must_ask:
        raise Conflict(
            f"nothing was changed, because {data.name} has no earlier data: {data.why}. To leave it as it is, and "
            f"rewind the rest, first run: {exclusion_command(data)}"
        )
    fate = "starts empty" if data.reason == TEMPORARY else "is left as it is"
    plan.kept.append(f"The {data.name} {fate} ({data.why}).")


async def _add_data(
    api: RequesterApi, plan: RewindPlan, claim: str, parameters: RewindParameters, unprotected: UnprotectedData | None
) -> None:
    versions = await ClaimVersions(api, claim).read()
    at = parameters.at
    earlier = plan.wanted[Key(CLAIM, api.namespace, claim)]
    had_data = bool(earlier and earlier["spec"].get("volumeName"))
    if parameters.is_undo:
        data = versions.choose_for_undo(parameters.to, at, had_data=had_data)
    elif any((each.claim, each.engine_name) == (claim, POSTGRES) for each in plan.databases):
        data = await find_in_archive(api, claim, at) or await versions.choose(at)
    else:
        data = await versions.choose(at)
    if versions.unread:
        api.warn(f"a trash that cannot be read may have data from nearer that time: {versions.unread}")
    if data is None and api.view.stored(CLAIM, api.namespace, claim) is None:
        raise Conflict(
            f"claim {claim} was deleted, and no trash or backup has its data. To bring it back anyway, or with a "
            f"retained volume, first run `orchestr8 revert pvc/{claim} -n {api.namespace}`. The data of a deleted "
            f"namespace returns with: orchestr8 revert namespace/{api.namespace}"
        )
    # Deleted data is better than none, but other data from a later time would not take the claim back.
    if data and data.at > at and not parameters.is_undo and not (data.entry and data.entry.origin.reason == DELETED):
        data = None
    if data is None:
        if unprotected is not None:
            _leave(plan, unprotected, must_ask=not parameters.is_undo)
        elif parameters.is_undo:
            plan.kept.append(f"Claim {claim} is left as it is: that rewind set none of its data aside.")
        elif had_data or present_volume(api.view, api.namespace, claim):
            raise Conflict(
                f"nothing was changed, because claim {claim} has no snapshot or backup from before that time. Choose "
                f"a later time, or go back without the data: orchestr8 rollout undo app/{plan.name} -n {api.namespace}"
            )
    elif data.at > at and not parameters.is_undo:
        plan.kept.append(f"Claim {claim} has no data from before that time: it returns as it was when it was deleted.")
    elif data.at < at and not parameters.is_undo:
        since = f"{data.at.astimezone(at.tzinfo):%Y-%m-%d %H:%M:%S}"
        api.warn(f"claim {claim} returns to {since}, so it lacks any writes between then and the chosen time")
    if data and not (data.snapshot or data.entry or api.may(operation_permission("create", api.namespace))):
        raise Forbidden(f"restoring claim {claim} from {data.origin} needs the role admin, or `create` on operations")
    plan.data += [data] if data else []


def _check_one_node(api: RequesterApi, plan: RewindPlan) -> None:
    """Raise Conflict if a claim would return on another node than the other claims of its pods."""
    returning = {each.claim: each.node for each in plan.data if each.node}
    for key, wanted in plan.wanted.items():
        names = referenced_names(wanted["spec"]) if wanted and key.kind in WORKLOAD_KINDS else ()
        claims = sorted({name for kind, name in names if kind == CLAIM})
        for claim, other in itertools.product(filter(returning.__contains__, claims), claims):
            node = returning[claim]
            if not (returning[other] == node if other in returning else _can_stay(api, other, node)):
                move = f"First run: orchestr8 volume move {other} -n {api.namespace} --to {node} --stop-pods"
                raise Conflict(
                    f"nothing was changed, because the earlier data of claim {claim} is on node {node}, but "
                    f"{label_of(key)} also needs claim {other}, whose data is not. "
                    f"{'Choose another time' if other in returning else move}"
                )


def _can_stay(api: RequesterApi, claim: str, node_name: str) -> bool:
    """Return whether a pod on the node could use the claim's present volume."""
    volume, node = present_volume(api.view, api.namespace, claim), api.view.get(Node, "", node_name)
    return not (volume and node and is_locally_provisioned(volume)) or has_copy_on(api.view, volume, node)


def _add_workloads(api: RequesterApi, plan: RewindPlan, members: Collection[Key]) -> None:
    """Other workloads stop too if they mount a claim, because the restore point must have their last writes."""
    stored = (each for kind in WORKLOAD_KINDS for each in api.view.stored_list(kind, api.namespace))
    others = {each.key: msgspec.json.decode(each.json) for each in stored if each.key not in plan.wanted}
    replaced = {(CLAIM, each.claim) for each in plan.data}
    plan.workloads = [key for key in plan.wanted if key.kind in WORKLOAD_KINDS]
    plan.workloads += (key for key, each in others.items() if replaced.intersection(referenced_names(each["spec"])))
    for key in (key for key, each in plan.wanted.items() if each and each.get("spec", {}).get("replicas") == 0):
        api.warn(f"{label_of(key)} was stopped at that time, perhaps by a release or an upgrade, so it will not start")
    for database in plan.databases:
        if clients := clients_of(database.name, (each for key, each in others.items() if key not in members)):
            api.warn(f"database {database.name} is also rewound for {', '.join(clients)}, whose version stays")


def _check_unmanaged(api: RequesterApi, keys: Collection[Key]) -> None:
    names = {(key.kind.partition(".")[0], key.namespace, key.name) for key in keys}
    for source in all_sources(api.view):
        if any((each.kind, each.namespace, each.name) in names for each in source.status.objects):
            remove = f"orchestr8 source remove {source.name} -n {source.namespace}"
            raise Conflict(f"a git source would apply the present objects again. Remove it first: {remove}")
    for stored in filter(None, (api.view.stored(*key) for key in keys if key.kind == APPLICATION_KIND)):
        if stored.obj.metadata.deletion_timestamp:
            raise Unavailable(f"app/{stored.name} is still being deleted: try again when it is gone")


def _check_images(api: RequesterApi, change: ObjectChange) -> None:
    if change.body and change.key.kind in ("Deployment", "DaemonSet"):
        for image in (each.get("image", "") for each in change.body["spec"]["template"]["spec"]["containers"]):
            if problem := missing_image_problem(api.view, image):
                raise Conflict(f"{label_of(change.key)} ran {image}, but {problem.cause}: choose a later time")
