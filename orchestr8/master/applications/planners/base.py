"""The interface between a release and its planner."""

from __future__ import annotations

import abc
from collections.abc import Collection, Iterable

from orchestr8.api.encoding import codec
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.applications.hosts import HostChange, host_warnings
from orchestr8.applications.objects import Document
from orchestr8.applications.plan import ObjectKey, ReleasePlan, object_key
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.applications.update import CLAIM
from orchestr8.compose.objects import claims_in
from orchestr8.master.applications.carry_over import carry_over_files
from orchestr8.master.applications.claims import check_claims
from orchestr8.master.applications.planners.inputs import PlannerInputs
from orchestr8.master.applications.record import ReleaseRecord
from orchestr8.master.applications.references import check_options, check_references
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.state import ReleaseState, ReleaseStep, UndoStep
from orchestr8.master.applications.validation import CheckedPlan, dry_run
from orchestr8.master.applications.waiting import WorkloadWaiter
from orchestr8.master.clones.calls import check_calls
from orchestr8.master.storage.health.deleted_claims import EarlierData


class Planner(abc.ABC):
    """Everything in which the kinds of source differ. The procedure never asks which kind it releases.

    - ``where`` names the user's files in errors.
    - ``respects_holds``: a version that was rolled back does not return unasked (holds.py).
    - ``checks_updates``: a new version is rehearsed if the user wants that, and must keep PostgreSQL's C library.
    """

    where = ""
    respects_holds = True
    checks_updates = True

    def __init__(self, api: RequesterApi, request: ReleaseRequest, inputs: PlannerInputs) -> None:
        self.api, self.request, self.inputs = api, request, inputs

    @property
    def can_keep_image(self) -> bool:
        """Return whether the release can change its options while the image that runs stays."""
        return False

    @property
    def known_hosts(self) -> HostChange | None:
        """Return the host names, or None if only the plan has them, because the user's files may add some."""
        return HostChange.of(self.request.application) if self.request.project is None else None

    async def prepare(self, session: ReleaseSession | None) -> ReleasePlan:
        """Complete ``inputs``, and return the first plan. A preview has no session, so it starts no pod."""
        return await self.plan()

    @abc.abstractmethod
    async def plan(self) -> ReleasePlan:
        """Return the plan for the objects as they are now, so that the changes of other clients are kept."""

    async def check(self, plan: ReleasePlan) -> CheckedPlan:
        """Guard the data, and send every change as a dry run."""
        check_options(self.api, self.request.application)
        check_calls(self.api.view, self.api.namespace, self.request.application.calls or ())
        manifests = (each for each in plan.shared if each["kind"] == CLAIM and object_key(each) not in plan.live)
        new = [codec.from_builtins(CLAIM, each) for each in manifests]
        used = sorted({name for each in plan.workloads for name in claims_in(each.objects[-1])})
        restored = await self._check_claims(new, used)
        checked = CheckedPlan(plan, await dry_run(self.api, plan, self.where), restored)
        check_references(self.api, checked)
        self.api.warn(*self.warnings(plan, list(checked.results.values())))
        return checked

    async def carry_over_files(self, session: ReleaseSession, checked: CheckedPlan) -> bool:
        """Save the files that would go with the old pods. Return whether that has made the plan outdated."""
        return self.request.is_for_container and await carry_over_files(session, checked)

    async def plan_again(self, state: ReleaseState) -> ReleasePlan:
        """Return the plan after the commit, when the release may have changed the objects itself."""
        return await self.plan()

    @abc.abstractmethod
    def steps(self, record: ReleaseRecord) -> list[ReleaseStep]:
        """Return all steps after the commit, including those that are complete."""

    @abc.abstractmethod
    def undo_steps(self, state: ReleaseState) -> Iterable[UndoStep]:
        """Return the steps that take back whatever the release may have changed up to its next checkpoint."""

    def waiter(self, session: ReleaseSession, restarted: Collection[ObjectKey]) -> WorkloadWaiter:
        return WorkloadWaiter(session)

    def warnings(self, plan: ReleasePlan, checked: list[Document]) -> list[str]:
        """Return the effects that the user may not expect. ``checked`` are the plan's objects with their defaults."""
        return host_warnings(plan.hosts, plan.live.get(("Ingress", self.inputs.ingress)), plan.site)

    async def _check_claims(self, new: list[PersistentVolumeClaim], used: list[str]) -> dict[str, EarlierData]:
        choice = "refuse" if self.request.images else self.request.deleted_data  # an update cannot ask a user
        return await check_claims(self.api, new, used, choice, self.inputs.versioned_databases)
