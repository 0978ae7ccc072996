"""Plan the databases of `database create` and of a Compose file."""

from __future__ import annotations

from msgspec.structs import replace

from orchestr8.applications.databases import objects as databases
from orchestr8.applications.databases.objects import database_objects, object_names
from orchestr8.applications.plan import PlannedWorkload, ReleasePlan, object_key
from orchestr8.master.applications.planners.base import PlanInputs, Planner
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.clones.released_objects import adjust_for_copy

_PASSWORD_BYTES = 24


class DatabasePlanner(Planner):
    async def prepare(self, session: ReleaseSession | None) -> ReleasePlan:
        self.inputs = replace(self.inputs, databases=list(filter(None, [self.request.database])))
        return await self.plan()

    async def plan(self) -> ReleasePlan:
        return await with_databases(self.api, ReleasePlan(), self.inputs)


async def with_databases(api: RequesterApi, plan: ReleasePlan, inputs: PlanInputs) -> ReleasePlan:
    """Return the plan with the databases before its other workloads. Raises Conflict and Invalid."""
    for each in reversed(inputs.databases):
        databases.check_request(request := replace(each, namespace=api.namespace))
        live = await api.find_each(object_names(request, await api.find("Deployment", request.name)))
        objects = database_objects(request, live, inputs.secret(request.name)[:_PASSWORD_BYTES].hex())
        *others, deployment = (
            adjust_for_copy(api.view, api.namespace, objects) if inputs.project and not live else objects
        )
        plan = replace(
            plan,
            shared=[*others, *plan.shared],
            workloads=[PlannedWorkload(title=request.name, objects=[deployment]), *plan.workloads],
            live=plan.live | {object_key(each): each for each in live.values()},
        )
    return plan
