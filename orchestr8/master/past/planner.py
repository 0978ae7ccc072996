"""Plan a rewind from its scope, its moment, and whether data goes too. Nothing changes here."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Iterator, Mapping

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import Object
from orchestr8.api.operation import BACKUP_PREFIX, CLAIM, PREVIOUS, REVISION_PREFIX, RewindParameters
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.applications.boundary import APPLICATION, DATABASE, WORKLOAD_KINDS, Ref, Scope
from orchestr8.errors import BadRequest, Conflict
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.operation_requests import ACTING_RELEASE, ACTING_REVERT, ACTING_UNDO
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.past.data import by_claim
from orchestr8.master.past.databases import choose_backup, find_database, switched_database, versions_at, warn_of_damage
from orchestr8.master.past.history_planner import plan_history
from orchestr8.master.past.moments import PastMoment, resolve_moment
from orchestr8.master.past.objects import Change, database_changes
from orchestr8.master.past.plan import RewindPlan, find_unprotected, key_in, new_plan
from orchestr8.master.past.scope import find_subject
from orchestr8.master.past.stopping import resumed
from orchestr8.master.past.template_planner import check_not_paused, plan_templates
from orchestr8.master.past.versions import NamespaceVersion, label_of
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.state.object_state import pods_of
from orchestr8.master.status.problems.loaded_images import missing_image_problem
from orchestr8.master.storage.recovery.choice import ClaimVersions
from orchestr8.master.storage.recovery.versions import read_versions
from orchestr8.master.storage.restore_points.claims import claims_of_point
from orchestr8.store.command import Key


def rewind_api(deps: ApiDeps, user: Identity, namespace: str, *, uses_history: bool) -> RequesterApi:
    """A rewind takes its own snapshots. With the history it also sets the options of `deploy`, as a release does."""
    marks = (ACTING_REVERT, ACTING_RELEASE) if uses_history else (ACTING_REVERT,)
    identity = msgspec.structs.replace(user, extra={**user.extra, **dict.fromkeys(marks, ())})
    return RequesterApi(dataclasses.replace(deps, before_update=None), identity, namespace)


def rollout_api(deps: ApiDeps, user: Identity, namespace: str) -> RequesterApi:
    """A rollback without data is admitted like the user's own patch, and is preceded by a restore point."""
    return RequesterApi(
        deps, user if ACTING_UNDO in user.extra else msgspec.structs.replace(user, extra={ACTING_REVERT: ()}), namespace
    )


def workload_permission(verb: str, namespace: str, target: Scope) -> Attributes:
    plural = "deployments" if target.kind in (APPLICATION, DATABASE) else f"{target.kind}s"
    return Attributes(verb, "apps", plural, namespace=namespace, name=target.name)


def check_permissions(api: RequesterApi, target: Scope, parameters: RewindParameters) -> None:
    """Replacing data needs the permission to delete claims, which discards their data too."""
    authorization.check(api.identity, workload_permission("patch", api.namespace, target), api.view)
    if not parameters.rolls_out:
        may_discard = Attributes("delete", "", "persistentvolumeclaims", namespace=api.namespace)
        authorization.check(api.identity, may_discard, api.view)


async def plan_rewind(api: RequesterApi, target: Scope, parameters: RewindParameters) -> RewindPlan:
    """Add warnings to ``api``. Raises an error if the rewind is impossible."""
    await api.deps.store.read_barrier()
    subject = find_subject(api.view, api.namespace, target)
    if not parameters.objects and not (parameters.data and parameters.names_time and subject.workloads):
        raise BadRequest("objects: only the data of an existing application can go back alone, and only to a time")
    is_database = subject.scope.kind == DATABASE
    if is_database and parameters.data and parameters.to.startswith(BACKUP_PREFIX):
        plan = new_plan(api, subject, PastMoment(None, None, {}), parameters)
        plan.data.add(await choose_backup(api, find_database(subject), parameters.to))
        await _plan_database(api, plan, plan.data.items[0].claim, parameters)
    else:
        needs_points = parameters.data or not (
            parameters.names_time or parameters.to.startswith((PREVIOUS, REVISION_PREFIX))
        )
        claims = claims_of_point(api.view, api.namespace, subject.scope) if needs_points else []
        versions = await read_versions(api.deps, api.namespace, claims)
        moment = await resolve_moment(api, subject, parameters, versions)
        if not parameters.objects:
            plan = await _plan_data(api, new_plan(api, subject, moment._replace(revisions={}), parameters), versions)
        elif moment.revisions is not None:
            plan = await plan_templates(api, new_plan(api, subject, moment, parameters), versions)
        elif is_database and moment.data and not moment.data.is_undo:
            plan, database = new_plan(api, subject, moment._replace(revisions={}), parameters), find_database(subject)
            then = await versions_at(
                api, database, moment.data, versions.get(database.claim) or ClaimVersions(database.claim)
            )
            await plan.data.add_claim(then, moment.data, None, had_data=True, may_create=then.claim != database.claim)
            await _plan_database(api, plan, then.claim, parameters)
        else:
            plan = await plan_history(api, subject, moment, parameters, versions)
    if plan.data.without_undo and not (plan.data.items or plan.changes):
        raise Conflict(
            f"nothing was changed, because the trash has no data of claim {plan.data.without_undo[0]} that the rewind "
            "set aside: use --at with a time before that rewind"
        )
    for data in plan.data.items:
        warn_of_damage(api, data)
    for change in plan.changes:
        _check_images(api, change)
    if not parameters.rolls_out:
        _add_other_workloads(api, plan)
        _check_can_stop(api, plan)
    return plan


async def _plan_data(api: RequesterApi, plan: RewindPlan, versions: Mapping[str, ClaimVersions]) -> RewindPlan:
    """Only the claims that the subject uses now go back. All its workloads stop, so that none sees a part of that."""
    boundary, moment = boundaries_in(api.view, api.namespace).of(plan.subject.scope), plan.moment.data
    assert moment is not None
    plan.claims = [each for each in boundary.claims if each in versions and plan.may_change(Ref(CLAIM, each))]
    plan.workloads = [key_in(api, each) for each in boundary.workloads]
    unprotected = by_claim(find_unprotected(api, plan.workloads, [NamespaceVersion(api)]))
    for claim in plan.claims:
        await plan.data.add_claim(
            versions[claim], moment._replace(may_be_of_backup=True), unprotected.get(claim), had_data=True
        )
    return plan


async def _plan_database(api: RequesterApi, plan: RewindPlan, claim: str, parameters: RewindParameters) -> None:
    """Only the data goes back. The server keeps its settings and its password."""
    key, present = Key("Deployment", api.namespace, plan.subject.scope.name), find_database(plan.subject).claim
    plan.claims, plan.workloads = sorted({claim, present}), [key]
    if (database := switched_database(api, plan.subject, claim, parameters)) is not None:
        check_not_paused(plan.subject.workloads[0])
        plan.database, plan.changes = database, await database_changes(api, database, resumed)
        plan.wanted = {each.key: each.body for each in plan.changes}


def _add_other_workloads(api: RequesterApi, plan: RewindPlan) -> None:
    """Every workload that mounts a replaced claim stops, because the restore point must have its last writes."""
    boundaries, replaced = boundaries_in(api.view, api.namespace), {Ref(CLAIM, each.claim) for each in plan.data.items}
    mounting = {
        key_in(api, each) for ref in replaced for each in boundaries.referrers(ref) if each.kind in WORKLOAD_KINDS
    }
    plan.workloads += sorted(mounting.difference(plan.workloads))
    if plan.subject.scope.kind == DATABASE:
        users = {user for ref in replaced for user in boundaries.users_of(ref)} - {plan.subject.scope}
        if len(users) > 1:
            api.warn(f"the data goes back for all users of the database: {', '.join(map(str, sorted(users)))}")
    for part in (each for name, each in plan.shared.items() if name in plan.sharing.included and each.users):
        api.warn(f"{part.name} also goes back for {', '.join(map(str, part.users))}, whose version stays")


def _check_can_stop(api: RequesterApi, plan: RewindPlan) -> None:
    """A lost node cannot stop its pods. That is harmless only if they write to a copy of data that is replaced."""
    replaced = {each.claim for each in plan.data.items}
    for pod in (pod for each in _stored(api, plan.workloads) for pod in pods_of(api.view, each)):
        node = api.view.get(Node, "", pod.spec.node_name or "")
        if node is not None and not node.is_ready and replaced.isdisjoint(claims_of(pod)):
            raise Conflict(
                f"pod {pod.metadata.name} cannot be stopped because node {node.metadata.name} is not ready: "
                "wait for the node to return, or remove it"
            )


def _check_images(api: RequesterApi, change: Change) -> None:
    if change.body and change.key.kind in ("Deployment", "StatefulSet", "DaemonSet"):
        pod = change.body["spec"]["template"]["spec"]
        for image in (each.get("image", "") for each in (*pod.get("initContainers", ()), *pod["containers"])):
            if problem := missing_image_problem(api.view, image, api.namespace):
                raise Conflict(
                    f"nothing was changed: {label_of(change.key)} ran {image}, but {problem.cause}. Choose a later "
                    f"version, or run: {problem.remedy}"
                )


def _stored(api: RequesterApi, keys: Iterable[Key]) -> Iterator[Object]:
    return (each.obj for key in keys if (each := api.view.stored(*key)) is not None)
