"""The stored state of a release, from which another leader resumes or undoes it."""

from __future__ import annotations

import datetime as dt
import enum

import msgspec

from orchestr8.api.images.builds import ImageDetails
from orchestr8.applications.facts import ImageFacts
from orchestr8.applications.objects import Document
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.operations.concealment import conceal, reveal


class ReleaseStage(enum.IntEnum):
    """The last step that is complete. Repeating the next one is harmless."""

    PLANNED = 1
    SNAPSHOTTED = 2
    COMMAND_STARTED = 3
    COMMAND_SUCCEEDED = 4
    WRITTEN = 5
    CHECKED = 6


class ReleaseState(msgspec.Struct, frozen=True, kw_only=True):
    """It is stored encrypted, because ``random`` becomes a key.

    - ``previous``: the objects that the release updates, as they were before.
    - ``stops_pods``: the old pod stops before the release command, which needs its volume.
    - ``was_available``: a version has served, so a failure is undone. Its pod may have been restarting.
    - ``has_restore_point``: volumes were snapshotted, or that was attempted.
    - ``template``: the pod template as it was written, which reveals a later change by another client.
    """

    stage: ReleaseStage = ReleaseStage.PLANNED
    image: str
    details: ImageDetails | None
    image_facts: ImageFacts | None
    random: str
    previous: list[Document]
    changes_pods: bool
    runs_command: bool
    stops_pods: bool
    was_available: bool
    is_new_site: bool
    planned_at: dt.datetime | None = None  # earlier releases did not store it
    has_restore_point: bool = False
    template: Document | None = None
    site: Document | None = None
    added_sites: dict[str, Document] = {}

    def find_previous(self, kind: str, name: str) -> Document | None:
        return next((each for each in self.previous if (each["kind"], each["metadata"]["name"]) == (kind, name)), None)


def load_state(session: ReleaseSession) -> ReleaseState:
    return reveal(session.view, session.run.state(str), ReleaseState)


async def store_state(session: ReleaseSession, state: ReleaseState) -> None:
    """Store the state. The first call commits the operation."""
    await session.run.commit(conceal(session.view, state, session.deps.names.uid()), lambda view: None)
