"""The inputs from which a planner derives its plan."""

from __future__ import annotations

import hmac

import msgspec

from orchestr8.api.images.builds import ImageDetails
from orchestr8.applications.databases.objects import DatabaseRequest
from orchestr8.applications.facts import ImageFacts
from orchestr8.applications.plan import ReleasePlan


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

    @property
    def versioned_databases(self) -> list[str]:
        """Return the databases whose version the user has chosen."""
        return [each.name for each in self.databases if each.version or each.image]

    def secret(self, purpose: str) -> bytes:
        return hmac.digest(self.random.encode(), purpose.encode(), "sha256")
