"""Plan the databases of `database create` and of a Compose file."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from orchestr8.applications.databases import objects as databases
from orchestr8.applications.databases.objects import database_objects, object_names
from orchestr8.applications.plan import PlannedWorkload, ReleasePlan, object_key
from orchestr8.master.applications.planners.base import Planner
from orchestr8.master.applications.planners.inputs import PlannerInputs
from orchestr8.master.applications.planners.schedules import database_steps
from orchestr8.master.applications.record import ReleaseRecord
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.state import ReleaseState, ReleaseStep, UndoStep
from orchestr8.master.clones.record import find_copy
from orchestr8.master.clones.released_objects import adjust_for_copy

_PASSWORD_BYTES = 24


class DatabasePlanner(Planner):
    respects_holds = False

    async def prepare(self, session: ReleaseSession | None) -> ReleasePlan:
        random = self.api.deps.names.random_bytes(32).hex()  # also in a preview, because users apply its Secret
        self.inputs = replace(self.inputs, databases=list(filter(None, [self.request.database])), random=random)
        return await self.plan()

    async def plan(self) -> ReleasePlan:
        return await with_databases(self.api, ReleasePlan(), self.inputs)

    def steps(self, record: ReleaseRecord) -> list[ReleaseStep]:
        return database_steps(record)

    def undo_steps(self, state: ReleaseState) -> Iterable[UndoStep]:
        """A database stays as it is, because its new version may have changed the data."""
        return ()


async def with_databases(api: RequesterApi, plan: ReleasePlan, inputs: PlannerInputs) -> ReleasePlan:
    """Return the plan with the databases before its other workloads. Raises Conflict and Invalid."""
    for each in reversed(inputs.databases):
        databases.check_request(request := replace(each, namespace=api.namespace))
        if inputs.project and find_copy(api.view, api.namespace):
            request = replace(request, storage_class="")  # the clone has replaced a class that is not on a node's disk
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
