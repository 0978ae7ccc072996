"""Tests of which ResourceClaims a node receives, and that its status reports preserve claim names."""

from __future__ import annotations

from orchestr8.api.devices.pod_claims import claim_names
from orchestr8.api.pods.device_claims import PodResourceClaimStatus
from orchestr8.api.pods.pod import Pod
from orchestr8.master.nodes.assignments import NodeAssignments
from orchestr8.master.nodes.reports import StatusStep, pod_status_step
from orchestr8.master.state.batches import transaction
from orchestr8.rpc.methods.nodes import PodReport
from orchestr8.worker.agent.assignments import Assignments
from tests.support.controllers.cluster import World, node
from tests.support.scheduler.devices import claim, claiming_pod, stored


def reported(world: World) -> set[str]:
    (message,) = NodeAssignments("a").full_state(world.view)
    return {f"{kind} {name}" for kind, _, name in Assignments().accept(message).objects if kind != "Node"}


def world_with_a_pod() -> World:
    world = World()
    world.put(node("a"))
    for each in (claim("used"), claim("other"), claiming_pod("p", "used", nodeName="a")):
        world.put(stored(each))
    return world


def test_a_node_sees_only_the_claims_of_its_pods() -> None:
    assert reported(world_with_a_pod()) == {"Namespace default", "Pod p", "ResourceClaim used"}


def test_status_report_preserves_resource_claim_statuses() -> None:
    world, uses = World(), [{"name": "gpu", "resourceClaimTemplateName": "one-gpu"}]
    made = (PodResourceClaimStatus(name="gpu", resource_claim_name="p-gpu"),)
    pod = world.put(stored(claiming_pod("p", nodeName="a", resourceClaims=uses)))
    world.change(pod, status={"resource_claim_statuses": made})
    step = pod_status_step(world.view, "a", PodReport("default", "p", "uid-p", b'{"phase": "Running"}'))
    assert isinstance(step, StatusStep)
    world.apply(transaction("", [step]))
    assert claim_names(world.get(Pod, "p")) == {"gpu": "p-gpu"}
