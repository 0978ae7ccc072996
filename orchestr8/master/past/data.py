"""Plan the data of a rewind: what each claim returns to, on which node, and which data cannot go back."""

from __future__ import annotations

import datetime as dt
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from shlex import quote

from orchestr8.api.cluster.node import Node
from orchestr8.api.operation import CLAIM
from orchestr8.api.storage.trash_entry import DELETED
from orchestr8.api.storage.unprotected_data import TEMPORARY, UNSUPPORTED, UnprotectedData
from orchestr8.api.storage.volume import is_locally_provisioned
from orchestr8.applications.boundary import referenced_names
from orchestr8.applications.objects import Document
from orchestr8.errors import Conflict, Forbidden
from orchestr8.master.access.operation_requests import operation_permission
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.past.scope import RewindSubject
from orchestr8.master.storage.health.unprotected import exclusion_command
from orchestr8.master.storage.recovery.choice import ClaimVersions, DataMoment, EarlierClaimData
from orchestr8.master.storage.recovery.instants import DataSpan, describe_gap
from orchestr8.master.storage.recovery.versions import check_settled, snapshot_volume, with_target
from orchestr8.master.storage.transfer.sources import present_volume
from orchestr8.master.volume_rules.matching import node_holding

_CANDIDATES_MAX = 50


class DataPlan:
    """``kept`` has a sentence for each piece of data that does not go back, although the subject had it then."""

    def __init__(self, api: RequesterApi, subject: RewindSubject) -> None:
        self._api, self._subject = api, subject
        self._versions: list[ClaimVersions] = []
        self.items: list[EarlierClaimData] = []
        self.kept: list[str] = []
        self.without_undo: list[str] = []  # the claims whose replaced data has left the trash

    async def add_claim(
        self,
        versions: ClaimVersions,
        moment: DataMoment,
        unprotected: UnprotectedData | None,
        *,
        had_data: bool,
        may_create: bool = False,
    ) -> None:
        """Raises Conflict if the claim has no earlier data, unless its owner has excluded it from backups."""
        api, claim, at = self._api, versions.claim, moment.at
        check_settled(api.view, api.namespace, claim)
        versions = await with_target(api.deps, api.identity, api.namespace, versions, moment)
        data = versions.choose(moment) if had_data or not moment.is_undo else None
        if versions.unread and not (data and data.snapshot and data.snapshot == moment.point):
            api.warn(f"a node that cannot be read may have data from nearer that time: {versions.unread}")
        if data is None and moment.is_undo and had_data and self._had_snapshots(claim, at):
            raise Conflict(
                f"nothing was changed, because the restore point {moment.point} of claim {claim} has been deleted: "
                "use --at with a time before that rewind"
            )
        if data is None and not may_create and api.view.stored(CLAIM, api.namespace, claim) is None:
            raise Conflict(
                f"claim {claim} was deleted, and no trash or backup has its data. To bring it back anyway, or with a "
                f"retained volume, first run `orchestr8 revert pvc/{quote(claim)} -n {api.namespace}`. The data of a "
                f"deleted namespace returns with: orchestr8 revert namespace/{api.namespace}"
            )
        # Deleted data is better than none, but other data from a later time would not take the claim back.
        if data and data.at > at and not moment.is_undo and not (data.entry and data.entry.origin.reason == DELETED):
            data = None
        if data is not None:
            if data.at > at and not moment.is_undo:
                self.kept.append(
                    f"Claim {claim} has no data from before that time: it returns as it was when it was deleted."
                )
            self.add(data)
            self._versions.append(versions)
            self._warn_of_writes_in_trash(versions, data)
        elif unprotected is not None:
            self.leave(unprotected, must_ask=not moment.is_undo)
        elif moment.is_undo and had_data:
            self.without_undo.append(claim)
            self.kept.append(f"Claim {claim} is left as it is: the trash has no data that the rewind set aside.")
        elif moment.is_undo:
            self.kept.append(f"Claim {claim} is left as it is: that rewind set none of its data aside.")
        elif had_data or present_volume(api.view, api.namespace, claim):
            raise Conflict(
                f"nothing was changed, because claim {claim} has no snapshot or backup from before that time: "
                f"{versions.describe_earliest(at)}. To go back without the data: orchestr8 rollout undo "
                f"{self._subject.arguments}"
            )

    def _had_snapshots(self, claim: str, at: dt.datetime) -> bool:
        bound = snapshot_volume(self._api.view, self._api.namespace, claim)
        return bound is not None and bound.volume.metadata.created_seconds < int(at.timestamp())

    def _warn_of_writes_in_trash(self, versions: ClaimVersions, data: EarlierClaimData) -> None:
        """If a deleted claim returns from a backup, the rewind has no present data that its undo could bring back."""
        api, later = self._api, versions.first_trashed_after(data.at)
        if later and later.entry and not data.entry and not present_volume(api.view, api.namespace, data.claim):
            api.warn(
                f"the later writes to the deleted claim {data.claim} stay in the trash. To get them instead: "
                f"orchestr8 volume restore {quote(data.claim)} -n {api.namespace} --from {quote(later.entry.id)}"
            )

    async def add_deleted_claim(self, versions: ClaimVersions, since: dt.datetime) -> None:
        """Give a claim that was deleted after a time the last data that it had."""
        deleted = (each for each in versions.stored if each.entry and each.entry.origin.reason == DELETED)
        if last := max((each.at for each in deleted if each.snapshot is None and each.at > since), default=None):
            check_settled(self._api.view, self._api.namespace, versions.claim)
            self.items += filter(None, [versions.first_trashed_after(last - dt.timedelta.resolution)])
        else:
            await self.add_claim(versions, DataMoment(self._api.deps.clock.now()), None, had_data=True)

    def add(self, data: EarlierClaimData) -> None:
        if data.backup and not self._api.may(operation_permission("create", self._api.namespace)):
            raise Forbidden(
                f"restoring claim {data.claim} from {data.origin} needs the role admin, or `create` on operations. "
                f"A restore point needs neither: see `orchestr8 rollback {self._subject.arguments} --dry-run`"
            )
        if data.record is not None and data.record.replay is not None:
            self._api.warn(
                f"PostgreSQL's archive has no settings: those from ALTER SYSTEM return to backup {data.record.id}, "
                "so repeat any later change"
            )
        self.items.append(data)

    def leave(self, data: UnprotectedData, *, must_ask: bool) -> None:
        """Name data that cannot go back. With ``must_ask``, raises Conflict unless its owner has excluded it."""
        if data.reason == UNSUPPORTED and must_ask:
            raise Conflict(
                f"nothing was changed, because {data.name} has no earlier data: {data.why}. To leave it as it is, and "
                f"rewind the rest, first run: {exclusion_command(data)}"
            )
        fate = "starts empty" if data.reason == TEMPORARY else "is left as it is"
        self.kept.append(f"The {data.name} {fate} ({data.why}).")

    def spans(self, at: dt.datetime | None) -> list[DataSpan]:
        """Return the times for which each claim's data stands, given the time for which it was chosen."""
        versions, now = {each.claim: each for each in self._versions}, self._api.deps.clock.now()
        return [
            versions[each.claim].span_of(each, at, now)
            if at and each.claim in versions
            else DataSpan(each.claim, each.at, each.at)
            for each in self.items
        ]

    def agreeing_time(self, at: dt.datetime, earliest: dt.datetime) -> dt.datetime | None:
        """If the claims return to different times, return the last second in this range that gives them the same."""
        now, spans = self._api.deps.clock.now(), self.spans(at)
        if not describe_gap(spans):
            return None
        seconds = {_next_second(time) for each in self._versions for time in each.times()}
        seconds |= {each.until.replace(microsecond=0) for each in spans if each.until > each.at}
        for candidate in sorted((each for each in seconds if earliest < each <= at), reverse=True)[:_CANDIDATES_MAX]:
            with suppress(Conflict):  # the archive has a gap there
                chosen = ((each, each.choose(DataMoment(candidate))) for each in self._versions)
                spans = [each.span_of(data, candidate, now) for each, data in chosen if data and data.at <= candidate]
                if len(spans) == len(self._versions) and not describe_gap(spans):
                    return candidate
        return None

    def destinations(self, workloads: Collection[Document]) -> dict[str, str]:
        """Return the node for each claim's data, or "" for any node.

        Data comes to its claim's node, wherever it was before. A claim without one joins those of its pods.
        """
        groups = [
            {each.name for each in referenced_names(workload.get("spec")) if each.kind == CLAIM}
            for workload in workloads
        ]
        nodes: dict[str, str] = {}
        for data in self.items:
            together = sorted({name for group in groups if data.claim in group for name in group})
            known = (self._present_node(each) or nodes.get(each, "") for each in (data.claim, *together))
            nodes[data.claim] = next(filter(None, known), data.node)
        return nodes

    def _present_node(self, claim: str) -> str:
        view = self._api.view
        volume = present_volume(view, self._api.namespace, claim)
        node = node_holding(volume, view.list(Node)) if volume and is_locally_provisioned(volume) else None
        return node.metadata.name if node is not None and node.is_ready else ""


def by_claim(unprotected: Iterable[UnprotectedData]) -> Mapping[str, UnprotectedData]:
    return {each.claim: each for each in unprotected if each.claim}


def _next_second(time: dt.datetime) -> dt.datetime:
    return time.replace(microsecond=0) + dt.timedelta(seconds=1)
