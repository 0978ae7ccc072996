"""Plan `compose up`, which behaves as in Docker where `deploy` has a safeguard."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.applications.plan import ObjectKey
from orchestr8.master.applications.claims import check_claims
from orchestr8.master.applications.planners.project import ProjectPlanner
from orchestr8.master.applications.planners.undo_schedules import compose_up_undo_steps
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.state import ReleaseState, UndoStep
from orchestr8.master.applications.waiting import WorkloadWaiter
from orchestr8.master.storage.health.deleted_claims import EarlierData


class ComposeUpPlanner(ProjectPlanner):
    respects_holds = False
    checks_updates = False
    retries_pods = False  # the waiter would take the new pod's first moment for a success

    @property
    def _is_moving(self) -> bool:
        """Return whether the project comes from Docker, to which it returns unless its services are healthy."""
        return bool(self.request.up and self.request.up.docker_host)

    def undo_steps(self, state: ReleaseState) -> Iterable[UndoStep]:
        return compose_up_undo_steps(state)

    def waiter(self, session: ReleaseSession, restarted: Collection[ObjectKey]) -> WorkloadWaiter:
        return WorkloadWaiter(session, self.stored_plan.workloads, restarted, tolerates_crashes=not self._is_moving)

    async def _check_claims(self, new: list[PersistentVolumeClaim], used: list[str]) -> dict[str, EarlierData]:
        """The claims of a move are unfinished copies until it has succeeded."""
        checked, versioned = () if self._is_moving else used, self.inputs.versioned_databases
        return await check_claims(self.api, new, checked, self.request.deleted_data, versioned, respects_discards=True)
