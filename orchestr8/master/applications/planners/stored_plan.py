"""The base of the planners that release several services together."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from orchestr8.applications.hosts import HostChange
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.applications.plan import ObjectKey, ReleasePlan, Removal
from orchestr8.compose.objects import ingress_name
from orchestr8.master.applications.planners.base import Planner
from orchestr8.master.applications.planners.schedules import project_steps
from orchestr8.master.applications.record import ReleaseRecord
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.state import ReleaseStep
from orchestr8.master.applications.waiting import WorkloadWaiter
from orchestr8.master.clones.record import find_production


class StoredPlanner(Planner):
    """``prepare`` stores the plan in the inputs, because another leader could not derive it again."""

    retries_pods = True

    @property
    def stored_plan(self) -> ReleasePlan:
        assert self.inputs.project is not None
        return self.inputs.project

    async def _with_site_choice(self, plan: ReleasePlan) -> ReleasePlan:
        """Delete the project's site if an edit has removed its last host name."""
        if self.request.project is None or not self.request.application.removes_site:
            return plan
        name = ingress_name(self.request.project.name)
        site = await self.api.find_each(dict.fromkeys(("Ingress", "Service", "NetworkPolicy"), name))
        own = (each for each in site.values() if PROJECT_LABEL in each["metadata"].get("labels", {}))
        return replace(plan, site=[], hosts=HostChange(), leftovers=[*plan.leftovers, *map(Removal.of, own)])

    def steps(self, record: ReleaseRecord) -> list[ReleaseStep]:
        is_preview = bool(find_production(self.api.view, self.api.namespace))
        return project_steps(self.stored_plan, record, retries_pods=self.retries_pods, is_preview=is_preview)

    def waiter(self, session: ReleaseSession, restarted: Collection[ObjectKey]) -> WorkloadWaiter:
        return WorkloadWaiter(session, self.stored_plan.workloads, restarted)
