"""The stored form of a release, from which another leader resumes or undoes it.

It holds findings and the last checkpoint instead of steps. The steps can therefore differ between versions, and a
leader of the previous version can take over during an upgrade or its rollback. That version must be able to read every
field that it needs, and drops those that it does not know.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence

from msgspec.structs import replace

from orchestr8.api.pods.pod import PodTemplateSpec
from orchestr8.applications.hosts import HostChange
from orchestr8.applications.objects import Document
from orchestr8.applications.plan import ObjectKey
from orchestr8.applications.procfile_options import ProcfileOptions
from orchestr8.applications.release_request import ReleaseResult
from orchestr8.applications.restore_point import PlannedRestorePoint
from orchestr8.master.applications.planners.inputs import PlannerInputs
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.state import PreviousVersion, ReleaseStage, ReleaseState, ReleaseStep, position_after
from orchestr8.master.state.concealment import conceal, reveal
from orchestr8.master.storage.health.deleted_claims import EarlierData


class ReleaseRecord(PlannerInputs, frozen=True, kw_only=True):
    """It is stored encrypted, because ``random`` becomes a key. ``ReleaseState`` describes the fields that it shares.

    - ``restored``: the earlier data that each new claim gets.
    - ``stops_pods``: the old pod stops before the release command, which needs its volume.
    - ``breaks_previous``: a rehearsal has shown that the old version fails on the migrated data. It stops first too.
    - ``kept_image``: the image that ran, if it has replaced a version of the request that is held back.
    - ``error_share``: the share of requests that failed before a release that is to be watched.
    """

    # The findings of the preparation, from which the planner chooses the steps.
    main: str = ""
    hosts: HostChange = HostChange()
    procfile: ProcfileOptions | None = None
    restarted: list[ObjectKey] = []
    restored: dict[str, EarlierData] = {}
    restore_point: PlannedRestorePoint | None = None
    changes_pods: bool
    runs_command: bool
    stops_pods: bool
    breaks_previous: bool = False
    is_new_site: bool
    planned_at: dt.datetime
    kept_image: str = ""
    error_share: float | None = None

    # The progress at the last checkpoint.
    stage: ReleaseStage = ReleaseStage.PLANNED
    previous: list[Document]
    was_available: bool
    created: list[ObjectKey] = []
    has_restore_point: bool = False
    template: PodTemplateSpec | None = None
    site: Document | None = None
    added_sites: dict[str, Document] = {}

    def to_state(self, steps: Sequence[ReleaseStep]) -> ReleaseState:
        return ReleaseState(
            steps=steps,
            position=position_after(steps, self.stage),
            main=self.main,
            ingress=self.ingress,
            hosts=self.hosts,
            previous=PreviousVersion(self.previous, self.was_available),
            created=self.created,
            restarted=self.restarted,
            restore_point=self.restore_point if self.has_restore_point else None,
            template=self.template,
            result=ReleaseResult(
                image=self.image, site=self.site, is_new_site=self.is_new_site, added_sites=self.added_sites
            ),
        )

    def with_progress(self, state: ReleaseState) -> ReleaseRecord:
        return replace(
            self,
            stage=state.stage,
            previous=state.previous.documents,
            was_available=state.previous.has_served,
            created=state.created,
            has_restore_point=state.restore_point is not None,
            template=state.template,
            site=state.result.site,
            added_sites=state.result.added_sites,
        )


def load_record(session: ReleaseSession) -> ReleaseRecord:
    """Also give the session's request a commit's Procfile options and a kept image, which it was stored without."""
    record = reveal(session.view, session.run.state(str), ReleaseRecord)
    if record.procfile is not None:
        session.request = record.procfile.add_to(session.request)
    if record.kept_image:
        session.keep_image(record.kept_image)
    return record


async def store_record(session: ReleaseSession, record: ReleaseRecord) -> None:
    """Store the record. The first call commits the operation."""
    await session.run.commit(conceal(session.view, record, session.deps.names.uid(), compress=True), lambda view: None)
