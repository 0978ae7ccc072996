"""Choose the revisions to which a rollback without data returns."""

from __future__ import annotations

from orchestr8.api.encoding import codec
from orchestr8.api.workloads.revision_list import Revision, revision_by_number
from orchestr8.applications.boundary import APPLICATION, Ref
from orchestr8.applications.project_rollback import ServiceRevisions, plan_project_rollback
from orchestr8.errors import BadRequest, NotFound
from orchestr8.master.apiserver.fairness.executor import TimeSlice
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.history.workload_revisions import WorkloadRevisions
from orchestr8.master.past.removed_services import check_no_removed_services
from orchestr8.master.past.scope import RewindSubject
from orchestr8.master.past.versions import caught_up_history
from orchestr8.master.storage.restore_points.notes import Workload, name_of, revisions_of


def ref_of(workload: Workload) -> Ref:
    return Ref(workload.kind, workload.metadata.name)


def numbered_revision(api: RequesterApi, subject: RewindSubject, number: int) -> dict[Ref, Revision]:
    check_has_own_numbers(subject)
    workload = subject.workloads[0]
    return {ref_of(workload): revision_by_number(name_of(workload), revisions_of(api.view, workload), number)}


def check_has_own_numbers(subject: RewindSubject) -> None:
    if subject.named[1:]:
        undo = f"orchestr8 rollout undo {subject.arguments}"
        raise BadRequest(f"each service has its own revisions: specify deploy/SERVICE, or run `{undo}`")


async def previous_revisions(api: RequesterApi, subject: RewindSubject) -> tuple[dict[Ref, Revision], list[str]]:
    """Return the revisions from before the last release, and warnings. Raises NotFound or Conflict."""
    history, turn = await caught_up_history(api), TimeSlice(api.deps.clock.processor_seconds)
    known = {}
    for workload in subject.named:
        known[name_of(workload)] = WorkloadRevisions(history, api.view, workload, api.deps.clock.now())
        await turn.pause_if_due()
    if subject.target.kind != APPLICATION or len(known) == 1:
        (own,) = known.values()
        if (suggested := own.suggested) is None:
            raise NotFound(own.describe_no_suggestion())
        return {ref_of(own.workload): own.revisions[suggested]}, []
    services = {
        name: ServiceRevisions(codec.to_builtins(each.workload), each.revisions, each.never_served)
        for name, each in known.items()
    }
    plan = plan_project_rollback(subject.scope.name, services)
    check_no_removed_services(api.view, history.revisions, api.namespace, subject.scope.name, plan.released_at)
    warnings = [f"{each} was created by this release, and keeps running as it is" for each in plan.added]
    return {ref_of(known[name].workload): revision for name, revision in plan.targets.items()}, warnings
