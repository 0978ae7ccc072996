"""Tests of mirroring user-managed Endpoints into EndpointSlices, which nodes use for routing."""

from __future__ import annotations

import msgspec
import pytest

from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.network.service import (
    EndpointAddress,
    EndpointPort,
    Endpoints,
    EndpointSlice,
    EndpointSubset,
    Service,
)
from orchestr8.master.controllers.network import endpoint_mirroring
from orchestr8.store.command import Key
from tests.support.controllers.cluster import World

WEB = Key("Endpoints", "default", "web")


def subset(*addresses: str, port: int = 80) -> EndpointSubset:
    return EndpointSubset(
        addresses=tuple(EndpointAddress(ip=address) for address in addresses),
        ports=(EndpointPort(name="http", port=port, protocol="TCP"),),
    )


def mirrored(world: World) -> list[tuple[str | None, list[str], int | None]]:
    """Reconcile until nothing changes, then return the IP family, addresses and port of each slice."""
    world.settle(endpoint_mirroring.decide, WEB)
    return [
        (each.address_type, [endpoint.addresses[0] for endpoint in each.endpoints], each.ports[0].port)
        for each in world.list(EndpointSlice)
    ]


@pytest.fixture
def world() -> World:
    made = World()
    made.put(Service(metadata=ObjectMeta(name="web", namespace="default")))
    made.put(Endpoints(metadata=ObjectMeta(name="web", namespace="default"), subsets=(subset("10.1.2.3", "fd00::1"),)))
    return made


@pytest.mark.conformance("EndpointSlice Mirroring")
def test_slices_follow_creation_update_and_deletion_of_endpoints(world: World) -> None:
    assert mirrored(world) == [("IPv4", ["10.1.2.3"], 80), ("IPv6", ["fd00::1"], 80)]
    assert {each.metadata.labels["kubernetes.io/service-name"] for each in world.list(EndpointSlice)} == {"web"}
    made = world.get(Endpoints, "web")
    world.put(msgspec.structs.replace(made, subsets=(subset("10.2.3.4", port=81),)))
    assert mirrored(world) == [("IPv4", ["10.2.3.4"], 81)]
    world.remove(made)
    assert mirrored(world) == []


def test_slices_have_the_labels_of_their_endpoints(world: World) -> None:
    for tier in ("first", "second"):
        world.put(with_metadata(world.get(Endpoints, "web"), labels={"tier": tier}))
        mirrored(world)
        assert [each.metadata.labels["tier"] for each in world.list(EndpointSlice)] == [tier, tier]


def test_skip_mirror_label_or_service_selector_disables_mirroring(world: World) -> None:
    made = world.get(Endpoints, "web")
    world.put(with_metadata(made, labels={endpoint_mirroring.SKIP_MIRROR: "true"}))
    assert mirrored(world) == []
    world.put(made)
    world.change(world.get(Service, "web"), spec={"selector": {"app": "web"}})
    assert mirrored(world) == []
