"""Tests of creating ResourceClaims from templates and releasing them when their pods finish."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from orchestr8.api.devices.claims import AllocationResult, ResourceClaim
from orchestr8.api.devices.pod_claims import PROTECTION, claim_names, reserved_for
from orchestr8.api.fields import change
from orchestr8.api.meta import owner_reference, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.master.controllers.devices import resource_claims
from orchestr8.store.plan import PlannedEvent
from tests.support.controllers.cluster import World, pod
from tests.support.scheduler.devices import claim, claiming_pod, exactly, manifest, stored

SHARED = stored(claim("shared", exactly("r", "gpus")))
TEMPLATE = stored(
    manifest(
        "ResourceClaimTemplate",
        "one-gpu",
        {"metadata": {"labels": {"team": "a"}}, "spec": {"devices": {"requests": [exactly("r", "gpus")]}}},
        "default",
    )
)


@contextmanager
def followed(world: World) -> Iterator[list[PlannedEvent]]:
    """On exit, reconcile the changes made in the block and the controller's own writes, without a full pass."""
    revision, events = world.state.revision, []
    yield events
    while changes := list(world.state.since(revision)):
        revision = changes[-1].revision
        for each in (each for each in changes if each.key.kind in resource_claims.WATCHED_KINDS):
            for key in list(resource_claims.affected(each, world.view)):
                events += world.step(resource_claims.decide, key).events


def from_template(name: str) -> Pod:
    return stored(claiming_pod(name, resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": "one-gpu"}]))


def allocate(world: World, its_claim: ResourceClaim, *users: Any) -> None:
    its_claim = change(its_claim, status=change(its_claim.status, allocation=AllocationResult()))
    for user in users:
        its_claim = reserved_for(its_claim, user)
    world.put(with_metadata(its_claim, finalizers=(PROTECTION,)))


@pytest.mark.parametrize("name", ["web", "w" * 56 + "." + "w" * 100])
def test_claim_is_created_for_a_pod_once_the_template_exists(name: str) -> None:
    world = World()
    with followed(world) as events:
        made_for = world.put(from_template(name))
    assert [each.reason for each in events] == ["FailedResourceClaimCreation"]
    with followed(world):
        world.put(TEMPLATE)
    (made,) = world.list(ResourceClaim)
    meta = made.metadata
    assert claim_names(world.get(Pod, name)) == {"gpu": meta.name}
    assert meta.name[:-6] == ("web-gpu" if name == "web" else "w" * 56)
    assert (meta.labels, meta.annotations) == ({"team": "a"}, {"resource.kubernetes.io/pod-claim-name": "gpu"})
    assert (meta.owner_references, made.spec) == ((owner_reference(made_for),), TEMPLATE.spec.spec)
    with followed(world):
        world.remove(made)
    assert [each.metadata.name for each in world.list(ResourceClaim)] == [meta.name]


def test_generated_claim_is_deleted_only_after_the_pod_has_finished() -> None:
    world = World()
    with followed(world):
        world.put(TEMPLATE)
        user = world.put(from_template("web"))
    with followed(world):
        allocate(world, *world.list(ResourceClaim), user)
        user = world.change(user, spec={"node_name": "a"})
        world.put(with_metadata(user, deletion_timestamp=world.now.wall))
    assert [bool(each.status.reserved_for) for each in world.list(ResourceClaim)] == [True]
    with followed(world):
        world.change(user, status={"phase": "Succeeded"})
    assert world.list(ResourceClaim) == []


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_shared_claim_keeps_its_devices_until_its_last_pod_is_gone(is_deleted: bool) -> None:
    world = World()
    users = [world.put(stored(claiming_pod(name, "shared", nodeName="a"))) for name in "pq"]
    with followed(world):
        allocate(world, with_metadata(SHARED, deletion_timestamp=world.now.wall if is_deleted else None), *users)
        world.remove(users[0])
    status = world.get(ResourceClaim, "shared").status
    assert status.allocation is not None and [each.name for each in status.reserved_for] == ["q"]
    with followed(world):
        world.remove(users[1])
    left = [(each.status.allocation, each.metadata.finalizers) for each in world.list(ResourceClaim)]
    assert left == ([] if is_deleted else [(None, ())])


def test_claim_is_reserved_for_a_prebound_pod_once_allocated() -> None:
    world = World()
    with followed(world):
        world.put(SHARED)
        world.put(stored(claiming_pod("p", "shared", nodeName="a")))
    assert world.get(ResourceClaim, "shared").status.reserved_for == ()
    with followed(world):
        allocate(world, SHARED)
    assert [each.name for each in world.get(ResourceClaim, "shared").status.reserved_for] == ["p"]


def test_pods_without_claims_trigger_no_reconcile() -> None:
    world = World()
    before = world.state.revision
    world.remove(world.put(pod("web")))
    world.put(pod("other"))
    woken = [key for each in world.state.since(before) for key in resource_claims.affected(each, world.view)]
    assert [*woken, *resource_claims.all_keys(world.view)] == []
