"""The steps that save the data and run the release command."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial

from orchestr8.api.encoding import codec
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.plan import object_key
from orchestr8.applications.restore_point import PlannedRestorePoint
from orchestr8.applications.update import CLAIM
from orchestr8.master.applications import command, rollout
from orchestr8.master.applications.claims import create_with_data
from orchestr8.master.applications.last_served import has_served, with_last_served_version
from orchestr8.master.applications.restore_points import back_up_claims, take_snapshots
from orchestr8.master.applications.state import PreviousVersion, ReleaseContext, ReleaseStep
from orchestr8.master.applications.typed import as_type, with_spec
from orchestr8.master.storage.health.deleted_claims import EarlierData


class BackUpClaims(ReleaseStep):
    def describe(self) -> str:
        return "back up the claims that have no snapshots"

    async def run(self, release: ReleaseContext) -> None:
        await back_up_claims(release.session, await release.plan())
        release.session.start_timeout()


@dataclass(frozen=True)
class RestoreClaims(ReleaseStep):
    data: Mapping[str, EarlierData]

    def describe(self) -> str:
        return f"create {', '.join(f'pvc/{name}' for name in self.data)} with earlier data"

    async def run(self, release: ReleaseContext) -> None:
        for each in (await release.plan()).shared:
            kind, name = object_key(each)
            if kind == CLAIM and name in self.data:
                await create_with_data(release.session, each, self.data[name])
                release.session.start_timeout()


@dataclass(frozen=True)
class StopDeployment(ReleaseStep):
    name: str

    def describe(self) -> str:
        return f"stop deployment/{self.name}"

    async def run(self, release: ReleaseContext) -> None:
        session = release.session
        await session.run.write(stops_target=release.state.previous.has_served, main_workload=self.name)
        await session.edit(Deployment, self.name, partial(with_spec, replicas=0))
        await rollout.wait_until_stopped(session, self.name)


@dataclass(frozen=True)
class TakeRestorePoint(ReleaseStep):
    """Only a release that migrates has this step. For any other, the change of an image takes the point."""

    point: PlannedRestorePoint

    def describe(self) -> str:
        return "take a restore point"

    async def run(self, release: ReleaseContext) -> None:
        if await take_snapshots(release.session, await release.plan(), self.point):
            release.session.skip_automatic_snapshots()
            release.state.restore_point = self.point


class StartCommand(ReleaseStep):
    def describe(self) -> str:
        return "start the release command"

    async def run(self, release: ReleaseContext) -> None:
        await command.start_command(release.session, (await release.plan()).main_deployment())


class WaitForCommand(ReleaseStep):
    def describe(self) -> str:
        return "wait for the release command"

    async def run(self, release: ReleaseContext) -> None:
        await command.wait_for_command(release.session)


class RemoveCommand(ReleaseStep):
    def describe(self) -> str:
        return "remove the pod of the release command"

    async def run(self, release: ReleaseContext) -> None:
        await command.stop_command(release.session)


class RefreshPrevious(ReleaseStep):
    """Other clients may have changed the objects since the commit, and an undo must not discard that."""

    def describe(self) -> str:
        return "read the previous version again"

    async def run(self, release: ReleaseContext) -> None:
        session, state = release.session, release.state
        documents, served = [], state.previous.has_served
        for document in state.previous.documents:
            latest = await session.find(*object_key(document)) or document
            if object_key(document) == state.main_key:
                earlier, main = as_type(Deployment, document), as_type(Deployment, latest)
                if state.includes(StopDeployment):
                    main = with_replicas_of(earlier, main)
                served = served or has_served(session.view, main)  # it may have been scaled up since the commit
                if served and main.spec.template == earlier.spec.template:
                    main = with_last_served_version(session.view, main)
                latest = codec.to_builtins(main)
            documents.append(latest)
        state.previous = PreviousVersion(documents, served)


def with_replicas_of(before: Deployment, live: Deployment) -> Deployment:
    """Take back the stop of a Deployment, unless another client has started it."""
    return with_spec(live, replicas=live.spec.replicas or before.spec.replicas)
