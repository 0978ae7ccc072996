"""Plan the return to a time, at which every object within the boundary gets its version from the history."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from shlex import quote

from orchestr8.api.access.rules import Attributes
from orchestr8.api.application import STORED_KIND as APPLICATION_KIND
from orchestr8.api.operation import CLAIM, REWIND_POINT_PREFIX, RewindParameters
from orchestr8.api.storage.backup_policy import is_opted_out
from orchestr8.api.storage.unprotected_data import UnprotectedData
from orchestr8.applications.boundary import APPLICATION, DATABASE, MEMBER_KINDS, WORKLOAD_KINDS, Ref, Scope
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.objects import Document
from orchestr8.errors import Conflict, NotFound, Unavailable
from orchestr8.master.apiserver import authorization
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.past.branch import find_branch
from orchestr8.master.past.data import by_claim
from orchestr8.master.past.moments import PastMoment
from orchestr8.master.past.objects import find_change
from orchestr8.master.past.plan import RewindPlan, describe_left_alone, find_unprotected, key_in, new_plan
from orchestr8.master.past.scope import RewindSubject
from orchestr8.master.past.versions import NamespaceVersion, label_of, read_revisions, read_version
from orchestr8.master.sources.record import all_sources
from orchestr8.master.storage.recovery.choice import ClaimVersions
from orchestr8.master.storage.recovery.versions import read_versions
from orchestr8.store.command import Key

_INERT_KINDS = ("Secret", "ConfigMap", "ServiceAccount")  # later ones do no harm, and other workloads may use them


async def plan_history(
    api: RequesterApi,
    subject: RewindSubject,
    moment: PastMoment,
    parameters: RewindParameters,
    known: Mapping[str, ClaimVersions],
) -> RewindPlan:
    assert moment.at is not None
    at, scope, is_undo = moment.at, subject.scope, parameters.to.startswith(REWIND_POINT_PREFIX)
    if scope.kind != DATABASE:
        authorization.check(api.identity, Attributes("list", "", "secrets", namespace=api.namespace), api.view)
    revisions = await read_revisions(api)
    if revisions.is_full and at < revisions.complete_since:
        api.warn("the history has overflowed since then, so changes may be missing from this list")
    then, now = await read_version(api, at, is_undo=is_undo), NamespaceVersion(api)
    earlier, present = then.boundaries(), now.boundaries()
    plan = new_plan(api, subject, moment, parameters, earlier)
    members, later = (
        {key_in(api, ref) for ref in each.of(scope).members if ref.kind in MEMBER_KINDS} for each in (earlier, present)
    )
    if not (earlier.of(scope).workloads or (is_undo and present.of(scope).workloads)):
        listing = f"rollback {subject.arguments}" if subject.workloads else f"history -n {api.namespace} --deleted"
        now_too = "" if subject.workloads else ", and does not exist now"
        raise NotFound(f"{subject.target} did not exist at that time{now_too}: see `orchestr8 {listing}`")
    keys = members | {key_in(api, ref) for ref in plan.sharing.others if moment.data and then.find(key_in(api, ref))}
    if is_undo:  # the rewind may have reached a database that the application was not using
        keys |= {key for key in later if key.kind == CLAIM or then.find(key)}
    keys |= {
        key_in(api, ref)
        for ref in present.of(scope).own
        if ref.kind in MEMBER_KINDS and ref.kind not in (*_INERT_KINDS, CLAIM)
    }
    if scope.kind == DATABASE:
        keys = {key for key in keys if key.kind in ("Deployment", CLAIM)}
    elif not moment.data:  # a database that still runs keeps its present settings too
        databases = {ref for name in present.of(scope).databases for ref in present.of(Scope(DATABASE, name)).members}
        keys -= {key_in(api, ref) for ref in databases if now.find(key_in(api, ref))}
        keys -= {key for key in keys if DATABASE_LABEL in _labels(now.find(key))}
    for key in sorted(keys, key=lambda key: (MEMBER_KINDS.index(key.kind), key.name)):
        if not (then if then.find(key) else now).is_generated(key):
            await _add_object(api, plan, key, then.find(key), replaces_data=moment.data is not None)
    _check_unmanaged(
        api, {*plan.wanted, *([Key(APPLICATION_KIND, api.namespace, scope.name)] if scope.kind == APPLICATION else ())}
    )
    claims = {key.name: wanted for key, wanted in plan.wanted.items() if key.kind == CLAIM}
    if moment.data:
        used = (
            key.name
            for key in later - members
            if key.kind == CLAIM and not plan.sharing.is_left_alone(Ref(CLAIM, key.name))
        )
        plan.later_claims = sorted(set(used) - claims.keys())
    kept = () if moment.data else (key.name for key in members if key.kind == CLAIM and now.find(key))
    plan.claims = sorted({*claims, *plan.later_claims, *kept})  # the undo needs a snapshot of each
    versions = {**known, **await read_versions(api.deps, api.namespace, sorted(claims.keys() - known.keys()))}
    await _add_history_data(
        api, plan, versions, find_unprotected(api, {*plan.wanted, *later} if moment.data else (), (then, now))
    )
    plan.workloads = [key for key in plan.wanted if key.kind in WORKLOAD_KINDS]
    plan.pauses_branch = (
        scope.kind == APPLICATION and bool(moment.data) and find_branch(api, revisions, scope.name, at) is not None
    )
    for key in (key for key, each in plan.wanted.items() if each and each.get("spec", {}).get("replicas") == 0):
        api.warn(f"{label_of(key)} was stopped at that time, perhaps by a release or an upgrade, so it will not start")
    return plan


async def _add_object(
    api: RequesterApi, plan: RewindPlan, key: Key, wanted: Document | None, *, replaces_data: bool
) -> None:
    """A shared object needs a confirmation only if it would change, or if its data would."""
    ref, change = Ref(key.kind, key.name), await find_change(api, key, wanted)
    has_data = key.kind == CLAIM and replaces_data
    if key.kind == CLAIM and not (replaces_data or (change and change.live is None)):
        return
    if plan.may_change(ref) if change or has_data else not plan.sharing.is_left_alone(ref):
        plan.wanted[key] = wanted
        plan.changes += [change] if change else []
    elif change and change.live is None and (part := plan.sharing.part_of(ref)):
        plan.refusal = (
            f"nothing was changed, because {plan.subject.target} needs the deleted {ref}. {describe_left_alone(part)}"
        )


async def _add_history_data(
    api: RequesterApi, plan: RewindPlan, versions: Mapping[str, ClaimVersions], unprotected: list[UnprotectedData]
) -> None:
    moment = plan.moment.data
    stored = (each for kind in WORKLOAD_KINDS for each in api.view.stored_list(kind, api.namespace))
    running = {label_of(each.key) for each in stored if not is_opted_out(each.obj.metadata.annotations)}
    for data in (each for each in unprotected if not each.claim):
        plan.data.leave(data, must_ask=bool(moment and not moment.is_undo) and data.workload in running)
    for key, wanted in plan.wanted.items():
        had_data = bool(wanted and wanted["spec"].get("volumeName")) if key.kind == CLAIM else False
        if key.kind == CLAIM and moment is None and plan.moment.at is not None:
            await plan.data.add_deleted_claim(versions[key.name], plan.moment.at)
        elif key.kind == CLAIM and moment and (wanted or (moment.is_undo and api.view.stored(*key))):
            await plan.data.add_claim(
                versions[key.name], moment, by_claim(unprotected).get(key.name), had_data=had_data
            )


def _check_unmanaged(api: RequesterApi, keys: Collection[Key]) -> None:
    names = {(key.kind.partition(".")[0], key.namespace, key.name) for key in keys}
    for source in all_sources(api.view):
        if any((each.kind, each.namespace, each.name) in names for each in source.status.objects):
            remove = f"orchestr8 source remove {quote(source.name)} -n {source.namespace}"
            raise Conflict(f"a git source would apply the present objects again. Remove it first: {remove}")
    for stored in filter(None, (api.view.stored(*key) for key in keys if key.kind == APPLICATION_KIND)):
        if stored.obj.metadata.deletion_timestamp:
            raise Unavailable(f"app/{stored.name} is still being deleted: try again when it is gone")


def _labels(document: Document | None) -> Mapping[str, str]:
    return document["metadata"].get("labels", {}) if document else {}
