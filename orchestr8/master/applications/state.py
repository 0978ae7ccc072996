"""A committed release: its steps, its position among them, and the data that they share.

A planner chooses the steps (planners/schedules.py). record.py stores what another leader needs to choose them again.
"""

from __future__ import annotations

import abc
import enum
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

from orchestr8.api.meta import K
from orchestr8.api.pods.pod import PodTemplateSpec
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.hosts import HostChange
from orchestr8.applications.objects import Document
from orchestr8.applications.plan import ObjectKey, ReleasePlan, object_key
from orchestr8.applications.release_request import ReleaseResult
from orchestr8.applications.restore_point import PlannedRestorePoint
from orchestr8.master.applications.pods import Workload
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.site import ReleaseSites
from orchestr8.master.applications.typed import as_type
from orchestr8.master.applications.waiting import WorkloadWaiter
from orchestr8.master.applications.writing import PlanWriter


class ReleaseStage(enum.IntEnum):
    """The name of a checkpoint. Every release passes all of them."""

    PLANNED = 1
    SNAPSHOTTED = 2
    COMMAND_STARTED = 3
    COMMAND_SUCCEEDED = 4
    WRITTEN = 5
    CHECKED = 6


class ReleaseStep(abc.ABC):
    """One action of a release. A new leader repeats all steps since the last checkpoint, which must be harmless."""

    @abc.abstractmethod
    def describe(self) -> str: ...

    @abc.abstractmethod
    async def run(self, release: ReleaseContext) -> None: ...


class UndoStep(abc.ABC):
    """One action of an undo. A new leader repeats all of them."""

    @abc.abstractmethod
    def describe(self) -> str: ...

    @abc.abstractmethod
    async def run(self, session: ReleaseSession) -> str | None:
        """Return a sentence about the version that runs now to end the undo, or None to continue."""


@dataclass(frozen=True)
class Checkpoint(ReleaseStep):
    stage: ReleaseStage

    def describe(self) -> str:
        return f"checkpoint: {self.stage.name.lower().replace('_', ' ')}"

    async def run(self, release: ReleaseContext) -> None:
        release.state.position = position_after(release.state.steps, self.stage)
        await release.save()


@dataclass(frozen=True)
class PreviousVersion:
    """The objects that the release updates, as they were before. Its pod may be restarting although it has served."""

    documents: list[Document]
    has_served: bool

    def find_document(self, kind: str, name: str) -> Document | None:
        return next((each for each in self.documents if object_key(each) == (kind, name)), None)

    def find(self, cls: type[K], name: str) -> K | None:
        document = self.find_document(cls.__name__, name)
        return None if document is None else as_type(cls, document)


@dataclass(kw_only=True)
class ReleaseState:
    """The steps before ``position`` are complete. It only moves at a checkpoint.

    - ``restarted``: the workloads that get new pods.
    - ``restore_point``: the point that the release has taken, if it found volumes with snapshots.
    - ``template``: the main pod template as it was written, which reveals a later change by another client.
    """

    steps: Sequence[ReleaseStep]
    position: int
    main: str
    ingress: str
    hosts: HostChange
    previous: PreviousVersion
    created: list[ObjectKey]
    restarted: list[ObjectKey]
    restore_point: PlannedRestorePoint | None
    template: PodTemplateSpec | None
    result: ReleaseResult

    @property
    def stage(self) -> ReleaseStage:
        passed = (each.stage for each in self.steps[: self.position] if isinstance(each, Checkpoint))
        return max(passed, default=ReleaseStage.PLANNED)

    @property
    def main_key(self) -> ObjectKey:
        return "Deployment", self.main

    @property
    def previous_main(self) -> Deployment | None:
        return self.previous.find(Deployment, self.main)

    @property
    def previous_ingress(self) -> Document | None:
        return self.previous.find_document("Ingress", self.ingress)

    def includes(self, cls: type[ReleaseStep]) -> bool:
        return any(isinstance(each, cls) for each in self.steps)

    def has_completed(self, cls: type[ReleaseStep]) -> bool:
        return any(isinstance(each, cls) for each in self.steps[: self.position])


@dataclass(kw_only=True)
class ReleaseContext:
    """The context of a step in one attempt. ``plan`` plans for the present objects, and ``save`` stores the state."""

    session: ReleaseSession
    state: ReleaseState
    sites: ReleaseSites
    waiter: WorkloadWaiter
    writer: PlanWriter
    plan: Callable[[], Awaitable[ReleasePlan]]
    save: Callable[[], Awaitable[None]]
    ready: dict[ObjectKey, Workload] = field(default_factory=dict)


def position_after(steps: Sequence[ReleaseStep], stage: ReleaseStage) -> int:
    return 0 if stage == ReleaseStage.PLANNED else steps.index(Checkpoint(stage)) + 1
