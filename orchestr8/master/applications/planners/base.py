"""The interface between a release and its planner."""

from __future__ import annotations

import abc
from collections.abc import Collection, Iterable

from orchestr8.applications.hosts import host_warnings
from orchestr8.applications.objects import Document
from orchestr8.applications.plan import ObjectKey, ReleasePlan
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.master.applications.planners.inputs import PlannerInputs
from orchestr8.master.applications.record import ReleaseRecord
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.state import ReleaseState, Step, UndoStep
from orchestr8.master.applications.waiting import WorkloadWaiter


class Planner(abc.ABC):
    """``where`` names the user's files in errors."""

    where = ""

    def __init__(self, api: RequesterApi, request: ReleaseRequest, inputs: PlannerInputs) -> None:
        self.api, self.request, self.inputs = api, request, inputs

    async def prepare(self, session: ReleaseSession | None) -> ReleasePlan:
        """Complete ``inputs``, and return the first plan. A preview has no session, so it starts no pod."""
        return await self.plan()

    @abc.abstractmethod
    async def plan(self) -> ReleasePlan:
        """Return the plan for the objects as they are now, so that the changes of other clients are kept."""

    async def plan_again(self, state: ReleaseState) -> ReleasePlan:
        """Return the plan after the commit, when the release may have changed the objects itself."""
        return await self.plan()

    @abc.abstractmethod
    def steps(self, record: ReleaseRecord) -> list[Step]:
        """Return all steps after the commit, including those that are complete."""

    @abc.abstractmethod
    def undo_steps(self, state: ReleaseState) -> Iterable[UndoStep]:
        """Return the steps that take back whatever the release may have changed up to its next checkpoint."""

    def waiter(self, session: ReleaseSession, restarted: Collection[ObjectKey]) -> WorkloadWaiter:
        return WorkloadWaiter(session)

    def warnings(self, plan: ReleasePlan, checked: list[Document]) -> list[str]:
        """Return the effects that the user may not expect. ``checked`` are the plan's objects with their defaults."""
        return host_warnings(plan.hosts, plan.live.get(("Ingress", self.inputs.ingress)), plan.site)
