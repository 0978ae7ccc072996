"""The plan of a rewind: the objects that change, the data of each claim, and the workloads that stop."""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Iterable
from shlex import quote

from orchestr8.api.encoding import codec
from orchestr8.api.meta import with_metadata
from orchestr8.api.operation import RewindParameters
from orchestr8.api.storage.unprotected_data import UnprotectedData
from orchestr8.applications.boundary import WORKLOAD_KINDS, Boundaries, Ref, SharedPart
from orchestr8.applications.databases.objects import Database
from orchestr8.applications.names import digest
from orchestr8.applications.objects import Document
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.past.data import DataPlan
from orchestr8.master.past.moments import PastMoment
from orchestr8.master.past.objects import Change
from orchestr8.master.past.scope import RewindSubject, SharedParts
from orchestr8.master.past.versions import NamespaceVersion
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.volume_rules.unprotected import unprotected_among
from orchestr8.store.command import Key


@dataclasses.dataclass
class RewindPlan:
    """``wanted`` has the objects that get their earlier versions, with None for those that did not exist.

    ``workloads`` stop, and ``claims`` get a snapshot. ``database`` is set if one switches to another claim. ``shared``
    has the parts that would change if the user included them. A plan with a ``refusal`` must not run as it is.
    """

    subject: RewindSubject
    moment: PastMoment
    data: DataPlan
    sharing: SharedParts
    wanted: dict[Key, Document | None] = dataclasses.field(default_factory=dict)
    changes: list[Change] = dataclasses.field(default_factory=list)
    claims: list[str] = dataclasses.field(default_factory=list)
    later_claims: list[str] = dataclasses.field(default_factory=list)
    workloads: list[Key] = dataclasses.field(default_factory=list)
    shared: dict[str, SharedPart] = dataclasses.field(default_factory=dict)
    database: Database | None = None
    pauses_branch: bool = False
    refusal: str = ""

    @property
    def left_alone(self) -> list[SharedPart]:
        return [each for name, each in sorted(self.shared.items()) if name not in self.sharing.included]

    @property
    def remarks(self) -> list[str]:
        later = (f"Claim {each} is left as it is: the application did not use it then." for each in self.later_claims)
        return [*self.data.kept, *later, *map(describe_left_alone, self.left_alone)]

    @property
    def token(self) -> str:
        """Return a summary that the client sends back, so that only the plan that the user confirmed can run."""
        revisions = sorted((str(ref), each.metadata["name"]) for ref, each in (self.moment.revisions or {}).items())
        users = [(name, [*map(str, part.users)]) for name, part in sorted(self.shared.items())]
        return digest([[(each.claim, each.at.timestamp()) for each in self.data.items], revisions, users])

    def may_change(self, ref: Ref) -> bool:
        """Return whether an object that would change may, and record the shared part that it belongs to."""
        if (part := self.sharing.part_of(ref)) is not None:
            self.shared[part.name] = part
        return not self.sharing.is_left_alone(ref)


def new_plan(
    api: RequesterApi, subject: RewindSubject, moment: PastMoment, parameters: RewindParameters, *earlier: Boundaries
) -> RewindPlan:
    sharing = SharedParts(api.view, subject, [*earlier, boundaries_in(api.view, api.namespace)], parameters.include)
    return RewindPlan(subject, moment, DataPlan(api, subject), sharing)


def find_unprotected(
    api: RequesterApi, keys: Iterable[Key], versions: Collection[NamespaceVersion]
) -> list[UnprotectedData]:
    """Return the data that the backups leave out in any version of the workloads. The last version gives the reason."""
    found = ((key, each.find(key)) for key in sorted(keys) if key.kind in WORKLOAD_KINDS for each in versions)
    workloads = (with_metadata(codec.from_builtins(key.kind, e), namespace=api.namespace) for key, e in found if e)
    return [each for each in unprotected_among(api.view, workloads) if not each.awaits_backup]


def describe_left_alone(part: SharedPart) -> str:
    users = ", ".join(map(str, part.users))
    why = f"{users} also uses it" if len(part.users) == 1 else f"{users} also use it" if users else "it is not mounted"
    if users == part.name:
        why = "it no longer belongs to the application"
    return f"{part.name} is left as it is, because {why}. To take it back too, add --include {quote(part.name)}"


def key_in(api: RequesterApi, ref: Ref) -> Key:
    return Key(ref.kind, api.namespace, ref.name)
