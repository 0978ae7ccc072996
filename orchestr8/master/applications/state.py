"""The stored state of a release, from which another leader resumes or undoes it."""

from __future__ import annotations

import datetime as dt
import enum

from orchestr8.applications.hosts import HostChange
from orchestr8.applications.objects import Document
from orchestr8.applications.plan import ObjectKey
from orchestr8.applications.procfile_options import ProcfileOptions
from orchestr8.applications.restore_point import PlannedRestorePoint
from orchestr8.master.applications.planners.base import PlannerInputs
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.state.concealment import conceal, reveal
from orchestr8.master.storage.health.deleted_claims import EarlierData


class ReleaseStage(enum.IntEnum):
    """The last step that is complete. Repeating the next one is harmless."""

    PLANNED = 1
    SNAPSHOTTED = 2
    COMMAND_STARTED = 3
    COMMAND_SUCCEEDED = 4
    WRITTEN = 5
    CHECKED = 6


class ReleaseState(PlannerInputs, frozen=True, kw_only=True):
    """It is stored encrypted, because ``random`` becomes a key.

    - ``previous``: the objects that the release updates, as they were before.
    - ``restarted``: the workloads that get new pods.
    - ``restored``: the earlier data that each new claim gets.
    - ``stops_pods``: the old pod stops before the release command, which needs its volume.
    - ``breaks_previous``: a rehearsal has shown that the old version fails on the migrated data. It stops first too.
    - ``was_available``: a version has served, so a failure is undone. Its pod may have been restarting.
    - ``has_restore_point``: volumes were snapshotted.
    - ``kept_image``: the image that ran, if it has replaced a version of the request that is held back.
    - ``error_share``: the share of requests that failed before a release that is to be watched.
    - ``template``: the main pod template as it was written, which reveals a later change by another client.
    """

    stage: ReleaseStage = ReleaseStage.PLANNED
    main: str = ""
    hosts: HostChange = HostChange()
    procfile: ProcfileOptions | None = None
    previous: list[Document]
    created: list[ObjectKey] = []
    restarted: list[ObjectKey] = []
    restored: dict[str, EarlierData] = {}
    restore_point: PlannedRestorePoint | None = None
    changes_pods: bool
    runs_command: bool
    stops_pods: bool
    was_available: bool
    is_new_site: bool
    planned_at: dt.datetime
    breaks_previous: bool = False
    has_restore_point: bool = False
    kept_image: str = ""
    template: Document | None = None
    error_share: float | None = None
    site: Document | None = None
    added_sites: dict[str, Document] = {}

    def find_previous(self, kind: str, name: str) -> Document | None:
        return next((each for each in self.previous if (each["kind"], each["metadata"]["name"]) == (kind, name)), None)


def load_state(session: ReleaseSession) -> ReleaseState:
    """Also give the session's request a commit's Procfile options and a kept image, which it was stored without."""
    state = reveal(session.view, session.run.state(str), ReleaseState)
    if state.procfile is not None:
        session.request = state.procfile.add_to(session.request)
    if state.kept_image:
        session.keep_image(state.kept_image)
    return state


async def store_state(session: ReleaseSession, state: ReleaseState) -> None:
    """Store the state. The first call commits the operation."""
    text = conceal(session.view, state, session.deps.names.uid(), compress=state.project is not None)
    await session.run.commit(text, lambda view: None)
