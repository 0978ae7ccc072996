"""The interface between a release and its planner."""

from __future__ import annotations

import abc
import hmac

import msgspec

from orchestr8.api.images.builds import ImageDetails
from orchestr8.applications.databases.objects import DatabaseRequest
from orchestr8.applications.facts import ImageFacts
from orchestr8.applications.hosts import host_warnings
from orchestr8.applications.objects import Document
from orchestr8.applications.plan import ReleasePlan
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.session import ReleaseSession


class PlannerInputs(msgspec.Struct, frozen=True, kw_only=True):
    """What a planner has found out before the commit, from which another leader derives the same plan.

    ``random`` is 64 secret hexadecimal digits, which become keys and passwords.
    """

    random: str
    image: str = ""
    details: ImageDetails | None = None
    image_facts: ImageFacts | None = None
    project: ReleasePlan | None = None
    databases: list[DatabaseRequest] = []
    outdated_imports: list[str] = []
    ingress: str = ""

    def secret(self, purpose: str) -> bytes:
        return hmac.digest(self.random.encode(), purpose.encode(), "sha256")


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

    def warnings(self, plan: ReleasePlan, checked: list[Document]) -> list[str]:
        """Return the effects that the user may not expect. ``checked`` are the plan's objects with their defaults."""
        return host_warnings(plan.hosts, plan.live.get(("Ingress", self.inputs.ingress)), plan.site)
