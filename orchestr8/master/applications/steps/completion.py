"""The steps after the check: update the followers, and remove what only the previous version needed."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from orchestr8.api.encoding import codec
from orchestr8.api.operation import RESULT
from orchestr8.api.patch import MERGE_PATCH
from orchestr8.api.well_known import BROKEN_BY_MIGRATION
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.followers import updated_follower
from orchestr8.applications.plan import object_key
from orchestr8.compose.from_docker.images import imports_name
from orchestr8.master.applications import followers
from orchestr8.master.applications.last_served import mark_revision
from orchestr8.master.applications.pods import main_container_of
from orchestr8.master.applications.state import ReleaseContext, ReleaseStep
from orchestr8.master.applications.typed import as_object
from orchestr8.master.applications.waiting import TemplateReplaced, WorkloadWaiter, describe_rollout
from orchestr8.master.applications.writing import remove_objects


class UpdateFollowers(ReleaseStep):
    """Make sure that the followers have the new version. A controller may have updated them already."""

    def describe(self) -> str:
        return "update the followers"

    async def run(self, release: ReleaseContext) -> None:
        session, state = release.session, release.state
        main = codec.to_builtins(await _written_deployment(release))
        for document in followers.outdated_followers(await followers.other_workloads(session), main):
            await session.change(*object_key(document), partial(updated_follower, deployment=main))
        session.start_timeout()
        waiter = WorkloadWaiter(session, tolerates_crashes=release.waiter.tolerates_crashes)
        for each in map(as_object, state.previous.documents):
            if followers.follows(each, state.main):
                session.print_change(key := (each.kind, each.metadata.name), "configured")
                if isinstance(each, Deployment) and each.status.available_replicas and not each.spec.paused:
                    session.run.print(RESULT, describe_rollout(await waiter.wait(key)))
        await _written_deployment(release)  # the followers may have taken minutes


class WarnAboutStaleImages(ReleaseStep):
    def describe(self) -> str:
        return "name the other users of an earlier image"

    async def run(self, release: ReleaseContext) -> None:
        session, before = release.session, release.state.previous_main
        image = main_container_of(await _written_deployment(release)).image or ""
        old_image = (main_container_of(before).image or "") if before else ""
        others = await followers.other_workloads(session)
        session.warn(*followers.stale_image_warnings(others, session, image, old_image))


class RemoveLeftovers(ReleaseStep):
    """An edit names its removed objects, so only a new plan has their UIDs."""

    def describe(self) -> str:
        return "delete the objects that the edit removes"

    async def run(self, release: ReleaseContext) -> None:
        await remove_objects(release.session, (await release.plan()).leftovers)


class MarkPreviousBroken(ReleaseStep):
    def describe(self) -> str:
        return "mark the previous revision as broken by the migration"

    async def run(self, release: ReleaseContext) -> None:
        if before := release.state.previous_main:
            await mark_revision(release.session, before, BROKEN_BY_MIGRATION)


@dataclass(frozen=True)
class ForgetImports(ReleaseStep):
    """Keep later releases from going back to the images that came from Docker."""

    keys: Sequence[str]

    def describe(self) -> str:
        return "forget the images that came from Docker"

    async def run(self, release: ReleaseContext) -> None:
        session = release.session
        target = session.target("ConfigMap", imports_name(session.name))
        await session.client.request("PATCH", target, {"data": dict.fromkeys(self.keys)}, MERGE_PATCH)


async def _written_deployment(release: ReleaseContext) -> Deployment:
    deployment = await release.session.get(Deployment, release.state.main)
    if deployment is None or deployment.spec.template != release.state.template:
        raise TemplateReplaced(release.state.main)
    return deployment
