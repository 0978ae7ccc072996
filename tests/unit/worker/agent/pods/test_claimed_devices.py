"""Tests of how a node assigns the devices of ResourceClaims to containers."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.devices.claims import ResourceClaim
from orchestr8.api.devices.node_devices import DRIVER, device_name
from orchestr8.api.pods.container import ContainerResourceClaim
from orchestr8.api.pods.device_claims import PodResourceClaim
from orchestr8.api.pods.pod import Container, Pod, ResourceRequirements
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.environment import ConfigMissing
from orchestr8.worker.agent.pods.claimed_devices import allocated_device_names, claimed_devices
from orchestr8.worker.agent.pods.devices import ClaimedDevice
from tests.support.agent.devices import devices
from tests.support.agent.world import container, pod
from tests.support.scheduler.devices import claim, stored

TTY = "a.b/tty"
A, B = (device_name(TTY, path) for path in ("/dev/ttyA", "/dev/ttyB"))
USER = pod("p", resource_claims=(PodResourceClaim(name="lines", resource_claim_name="c"),))


def allocated(user: Pod = USER, **of_second: Any) -> Assignments:
    results = [
        {"request": "first", "driver": DRIVER, "pool": "n", "device": A},
        {"request": "second/way", "driver": DRIVER, "pool": "n", "device": B, **of_second},
    ]
    status = {"allocation": {"devices": {"results": results}}, "reservedFor": [{"uid": user.metadata.uid}]}
    its_claim: ResourceClaim = stored({**claim("c"), "status": status})
    return Assignments(objects={("ResourceClaim", USER.metadata.namespace, "c"): its_claim})


def naming(request: str | None) -> Container:
    return container(resources=ResourceRequirements(claims=(ContainerResourceClaim(name="lines", request=request),)))


@pytest.mark.parametrize(
    ("asking", "names"), [(container(), []), (naming(None), [A, B]), (naming("first"), [A]), (naming("second"), [B])]
)
def test_a_container_gets_the_devices_of_the_requests_that_it_names(asking: Container, names: list[str]) -> None:
    assert [each.name for each in claimed_devices(USER, asking, allocated(), "n")] == names


@pytest.mark.parametrize(
    ("assignments", "why"),
    [
        (Assignments(), "is not allocated and reserved for the pod"),
        (allocated(pod("other")), "is not allocated and reserved for the pod"),
        (allocated(pool="elsewhere"), "has a device of node elsewhere"),
    ],
)
def test_unusable_claim_blocks_all_containers_of_the_pod(assignments: Assignments, why: str) -> None:
    with pytest.raises(ConfigMissing, match=why):
        claimed_devices(USER, container(), assignments, "n")


async def test_allocated_device_is_skipped_before_any_container_uses_it() -> None:
    kept = set(allocated_device_names(allocated(adminAccess=True), "n"))
    assert (await devices()).take("q", "main", {TTY: 1}, instead_of=(), allocated=kept) == {TTY: ("/dev/ttyB",)}


async def test_only_users_of_one_claim_share_a_device_even_after_restart() -> None:
    before, known = await devices(), await devices()
    assert before.take_claimed("p", "main", [ClaimedDevice(A, "c")]) == ("/dev/ttyA",)
    known.adopt("p", "main", before.labels("p", "main"))
    assert known.take("x", "main", {TTY: 1}, instead_of=()) == {TTY: ("/dev/ttyB",)}
    for device in (ClaimedDevice(A, "d"), ClaimedDevice(B, "d")):
        with pytest.raises(ConfigMissing, match="still in use by another container"):
            known.take_claimed("r", "main", [device])
    assert known.take_claimed("q", "main", [ClaimedDevice(A, "c")]) == ("/dev/ttyA",)
    assert known.take_claimed("admin", "main", [ClaimedDevice(A, "e", has_admin_access=True)]) == ("/dev/ttyA",)
    known.release("p")
    known.release("q")
    assert known.take_claimed("r", "main", [ClaimedDevice(A, "d")]) == ("/dev/ttyA",)


async def test_error_names_a_missing_claimed_device() -> None:
    with pytest.raises(ConfigMissing, match="unplugged is no longer on this node"):
        (await devices()).take_claimed("p", "main", [ClaimedDevice("unplugged", "c")])
