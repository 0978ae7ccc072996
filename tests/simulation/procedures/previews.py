"""Previews in the simulated cluster, which has neither git nor builds."""

from __future__ import annotations

from orchestr8.applications.git_release import FollowRequest, GitLocation
from orchestr8.applications.objects import DeployOptions
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.owners import new_owner
from orchestr8.master.sources import record
from orchestr8.master.sources.spec import SourceSpec
from orchestr8.master.state.concealment import conceal

URL = "https://git.example.org/shop.git"


async def follow_with_preview(cluster, **options):
    """Store the source of "shop" as `deploy URL --previews` leaves it, with a branch "cart"."""
    deps, view = cluster.world.api()[0], cluster.view
    release = ReleaseRequest(application=DeployOptions(name="shop", namespace="default", image="", **options))
    released = record.CommitRelease(commit="a" * 40, operation="first", generation=0, started_at=deps.clock.now())
    source = record.Source(
        namespace="default",
        name="shop",
        id="source",
        spec=SourceSpec(url=URL),
        owner=new_owner(Identity("admin", ("system:masters",)), view, deps.clock.now()),
        webhook_digest="",
        application=record.FollowedApplication(
            options=conceal(view, FollowRequest(location=GitLocation(url=URL), release=release), "nonce"),
            released=released,
            branches={"cart": "b" * 40},
        ),
    )
    await deps.store.propose(record.write(view, source, "record"))
