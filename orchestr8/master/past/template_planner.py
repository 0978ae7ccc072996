"""Plan the return to a revision or a restore point, at which only the pod templates and the data go back."""

from __future__ import annotations

from collections.abc import Mapping
from shlex import quote

from orchestr8.api.operation import CLAIM
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.revision_list import Revision
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.compose.file_versions import rollback_warnings
from orchestr8.errors import BadRequest, Conflict
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.past.data import by_claim
from orchestr8.master.past.objects import template_changes
from orchestr8.master.past.plan import RewindPlan, describe_left_alone, find_unprotected, key_in
from orchestr8.master.past.stopping import resumed
from orchestr8.master.past.versions import NamespaceVersion
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.storage.recovery.choice import ClaimVersions
from orchestr8.master.storage.restore_points import notes
from orchestr8.master.storage.transfer.sources import present_volume
from orchestr8.store.command import Key


async def plan_templates(api: RequesterApi, plan: RewindPlan, versions: Mapping[str, ClaimVersions]) -> RewindPlan:
    subject, moment = plan.subject, plan.moment.data
    boundary = boundaries_in(api.view, api.namespace).of(subject.scope)
    revisions = {key_in(api, ref): each for ref, each in (plan.moment.revisions or {}).items()}
    own = [key_in(api, each) for each in boundary.workloads]
    for workload in subject.workloads:
        revision = revisions.get(Key(workload.kind, api.namespace, workload.metadata.name))
        if revision is not None and not revision.is_current:
            _check_revision(api, workload, revision, with_data=moment is not None)
    # Without data, the followers' controller updates them once the rollout is complete.
    plan.changes = [*template_changes(api, revisions, own if moment else (), resumed)]
    plan.wanted = {each.key: each.body for each in plan.changes}
    if moment is None:
        return plan
    unprotected = find_unprotected(api, (key_in(api, each) for each in boundary.members), [NamespaceVersion(api)])
    for data in (each for each in unprotected if not each.claim):
        plan.data.leave(data, must_ask=False)
    for ref in sorted({each for each in boundary.members if each.kind == CLAIM} | plan.sharing.others):
        found, stored = versions.get(ref.name), api.view.stored(*key_in(api, ref))
        if found is None or stored is None or not present_volume(api.view, api.namespace, ref.name):
            continue
        has_point = any(each.id == moment.point for each in found.snapshots)
        is_later = stored.obj.metadata.created_seconds >= int(moment.at.timestamp()) and not found.stored_before(
            moment.at
        )
        if ref in plan.sharing.others and not has_point and plan.sharing.is_left_alone(ref):
            continue
        if not plan.may_change(ref):
            continue
        plan.claims.append(ref.name)
        is_database = ref in plan.sharing.others or DATABASE_LABEL in stored.obj.metadata.labels
        if is_later and not has_point and not is_database:
            plan.later_claims.append(ref.name)
        else:
            await plan.data.add_claim(found, moment, by_claim(unprotected).get(ref.name), had_data=True)
    plan.workloads = own
    if not plan.data.items and plan.left_alone:
        parts = ". ".join(map(describe_left_alone, plan.left_alone))
        plan.refusal = f"nothing was changed, because no data would go back. {parts}"
    return plan


def _check_revision(api: RequesterApi, workload: notes.Workload, revision: Revision, *, with_data: bool) -> None:
    """Raise an error if the revision could not start, or if pods with the present images could outlive the rollback."""
    check_not_paused(workload)
    notes.check_claims_exist(api.view, workload, revision)
    strategy = workload.spec.update_strategy if isinstance(workload, StatefulSet) and with_data else None
    if strategy is not None and strategy.rolling_update is not None and strategy.rolling_update.partition:
        name = notes.name_of(workload)
        raise BadRequest(f"{name} has a partition, so some pods would keep their image: set the partition to 0")
    if PROJECT_LABEL in workload.metadata.labels:
        api.warn(*rollback_warnings(notes.revisions_of(api.view, workload), revision.number))


def check_not_paused(workload: notes.Workload) -> None:
    if isinstance(workload, Deployment) and workload.spec.paused:
        name, namespace = notes.name_of(workload), workload.metadata.namespace
        raise Conflict(f"{name} is paused; resume it first: orchestr8 rollout resume {quote(name)} -n {namespace}")
