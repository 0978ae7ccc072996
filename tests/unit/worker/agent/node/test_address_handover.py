"""Tests of a node's part in handing over the floating address."""

from __future__ import annotations

import pytest
import trio

from orchestr8.api.cluster.api_settings import ApiSettings, ApiStatus, PreviousAnnouncer
from orchestr8.api.cluster.ingress_settings import IngressSettings
from orchestr8.api.cluster.node import Node, NodeAddress, NodeStatus
from orchestr8.api.cluster.settings import NAME, ClusterSettings, ClusterSettingsSpec, ClusterSettingsStatus
from orchestr8.api.meta import ObjectMeta
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.context import AgentSettings
from orchestr8.worker.agent.node.address_handover import handover_route, ingress_ports, wait_for_clients_to_leave
from orchestr8.worker.agent.node.services import NodeServices
from orchestr8.worker.agent.pods.addresses import Addresses
from tests.fakes.host import FakeHost
from tests.fakes.network import FakeNetwork

NODES = {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3", "d": "10.0.0.4"}


def assigned(node: str = "", trusted: tuple[str, ...] = (), **phases: str) -> Assignments:
    previous = tuple(PreviousAnnouncer(node=name, phase=phase) for name, phase in phases.items())
    spec = ClusterSettingsSpec(
        api=ApiSettings(address="10.0.0.100" if node else ""),
        ingress=IngressSettings(enabled=True, trusted_proxies=trusted),
    )
    status = ClusterSettingsStatus(api=ApiStatus(node=node, previous=previous))
    objects = {("ClusterSettings", "", NAME): ClusterSettings(spec=spec, status=status)}
    for name, ip in NODES.items():
        addresses = (NodeAddress(type="InternalIP", address=ip),)
        objects["Node", "", name] = Node(metadata=ObjectMeta(name=name), status=NodeStatus(addresses=addresses))
    return Assignments(objects=objects)


def test_recent_announcers_form_a_ring_and_only_busy_ones_accept_connections():
    assignments = assigned("c", b="Closing", a="Idle")
    routes = {name: route.next_node_ip for name in NODES if (route := handover_route(assignments, name))}
    assert routes == {"a": NODES["b"], "b": NODES["c"], "c": NODES["a"]}
    assert [name for name in NODES if ingress_ports(assignments, name)] == ["b", "c"]
    assert handover_route(assigned("c"), "c") is None


def test_ring_reaches_every_node_although_the_restarting_one_keeps_its_route():
    assert handover_route(assigned("b", a="Idle", c="Idle"), "b") == handover_route(
        assigned("a", b="Moving", c="Idle"), "b"
    )


async def test_node_does_not_claim_an_address_that_has_moved_before_its_rules_are_updated(autojump_clock):
    network, ready, current = FakeNetwork(), trio.Event(), assigned("a")
    services = NodeServices(
        AgentSettings(node_name="a", node_ip=NODES["a"], masters=()),
        FakeHost(),
        network,
        Addresses(on_change=lambda: None),
        lambda: current,
        masters=tuple,
        in_touch=lambda: True,
        ready=ready,
        woken=Wakeup(),
    )
    await network.open((NODES["a"],), (), ())
    ready.set()
    with trio.move_on_after(1):
        await services.run()
    assert (network.outside.addresses, network.outside.masters_reachable()) == (("10.0.0.100",), True)
    current = assigned("b", a="Moving")
    assert not network.outside.masters_reachable()


@pytest.mark.parametrize(
    ("assignments", "seconds"),
    [
        (assigned(), 0),
        (assigned("b", a="Idle"), 0),
        (assigned("a"), 10),  # no other node takes the address
        (assigned("b", a="Closing"), 40),  # the masters stop in the meantime
        (assigned(trusted=("10.0.5.0/24",)), 50),
    ],
)
async def test_shutdown_waits_for_clients_for_a_bounded_time(autojump_clock, assignments, seconds):
    started = trio.current_time()
    await wait_for_clients_to_leave(lambda: assignments, "a")
    assert trio.current_time() - started == pytest.approx(seconds, abs=0.2)
