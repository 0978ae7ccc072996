"""Tests of choosing the node that announces the API's floating address."""

from __future__ import annotations

from datetime import timedelta

import msgspec

from orchestr8 import limits
from orchestr8.api.cluster.api_settings import ApiSettings, ApiStatus
from orchestr8.api.cluster.ingress_settings import HAPROXY_FEATURE, TEMPLATE_ANNOTATION, IngressSettings
from orchestr8.api.cluster.node import Node, NodeAddress
from orchestr8.api.cluster.settings import DEFAULTS, ClusterSettings
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.ingress import Ingress, IngressRule, IngressSpec
from orchestr8.api.network.service import Endpoint, EndpointSlice
from orchestr8.api.pods.pod import Pod
from orchestr8.cli.objects.site import site_summary
from orchestr8.master.controllers.network import api_address
from orchestr8.master.controllers.node.failure_detector import FailureDetector, HostEvidence
from orchestr8.master.controllers.node.host_loss import SimulatedHeartbeats
from orchestr8.master.ingress.classic.controller import affected, site_addresses
from orchestr8.master.ingress.host_route import host_report
from orchestr8.master.ingress.proxy import pods
from orchestr8.master.state.record_keys import UPGRADE_KEY
from orchestr8.master.upgrade import record
from orchestr8.store.command import Key
from orchestr8.store.view import Change
from tests.support.controllers.cluster import EPOCH, World, node

ADDRESS = "10.77.0.100"
NODES = {"master": "10.77.0.1", "worker": "10.77.0.2", "distant-master": "10.88.0.1"}
PROXIES = pods.node_proxies(IngressSettings())


class Floating(World):
    """A cluster whose leader has just been elected."""

    def __init__(self) -> None:
        super().__init__()
        self.silent: tuple[str, ...] = ()
        for name, ip in NODES.items():
            status = {"addresses": (NodeAddress(type="InternalIP", address=ip),)}
            self.change(self.put(node(name)), status=status, metadata={"labels": {"name": name}})
        masters = tuple(Endpoint(addresses=(ip,)) for name, ip in NODES.items() if "master" in name)
        self.put(EndpointSlice(metadata=ObjectMeta(name="kubernetes", namespace="default"), endpoints=masters))
        self.put(DEFAULTS)
        self.use(ApiSettings(address=ADDRESS))

    def use(self, settings: ApiSettings) -> None:
        self.change(DEFAULTS, spec={"api": settings})

    def last_seen(self, name: str) -> float:
        return self.seconds - (limits.ANNOUNCER_SILENCE_SECONDS + 0.01 if name in self.silent else 0)

    def expected_until(self, name: str) -> float:
        return 0.0

    def announcer(self, *silent: str) -> str:
        self.silent = silent
        self.plan = self.step(
            api_address.decide, Key("ClusterSettings", "", "cluster"), FailureDetector(self, self.seconds)
        )
        return str(self.get(ClusterSettings, "cluster", "").status.api.node)


def test_new_leader_moves_the_address_at_once_within_the_subnet_and_not_back():
    world = Floating()
    assert world.announcer() == "master"
    assert world.announcer("master") == "worker"
    assert world.announcer() == "worker"
    assert not world.plan.writes


def test_address_stays_while_all_nodes_reconnect_and_is_checked_again_soon():
    world = Floating()
    assert world.announcer() == world.announcer(*NODES) == "master"
    assert world.plan.wake_at <= world.now.wall + timedelta(seconds=0.2)


def test_node_selector_moves_the_address_or_withdraws_it():
    world = Floating()
    for name, expected in (("master", "master"), ("worker", "worker"), ("typo", "")):
        world.use(ApiSettings(address=ADDRESS, node_selector={"name": name}))
        assert world.announcer() == expected


def test_removing_the_address_clears_the_status_and_stops_the_timer():
    world = Floating()
    assert world.announcer()
    world.use(ApiSettings())
    assert world.announcer() == ""
    assert world.plan.wake_at is None


class Serving(Floating):
    """Two workers with ready proxies on the address's subnet, and one on another subnet."""

    def __init__(self) -> None:
        super().__init__()
        self.restarting: tuple[str, ...] = ()
        self.change(DEFAULTS, spec={"ingress": IngressSettings(enabled=True)})
        for name in NODES:
            self.change(self.node(name), status={"declared_features": (HAPROXY_FEATURE,)})
            self.set_ready(self.put(pods.haproxy_pod(PROXIES, name)))
        assert self.announcer() == "master"

    def expected_until(self, name: str) -> float:
        return self.seconds + 10 if name in self.restarting else 0.0

    def node(self, name: str) -> Node:
        return self.get(Node, name, "")

    def proxy(self, name: str) -> Pod:
        return self.get(Pod, f"ingress-{name}", "kube-system")

    def cordon(self, name: str) -> None:
        self.change(self.node(name), spec={"unschedulable": True})

    def status(self, after_seconds: float = 0) -> ApiStatus:
        self.seconds += after_seconds
        self.announcer()
        return self.get(ClusterSettings, "cluster", "").status.api

    def phases(self, after_seconds: float = 0) -> dict[str, str]:
        return {each.node: each.phase for each in self.status(after_seconds).previous}

    def obstacle(self, name: str) -> str:
        return api_address.handover_obstacle(self.view, name)

    def outdate(self, *names: str) -> None:
        for name in names:
            self.change(self.proxy(name), metadata={"annotations": {TEMPLATE_ANNOTATION: "old"}})

    def replaced(self) -> list[str]:
        return [each.obj.spec.node_name for each in pods.proxy_writes(self.view, PROXIES, self.list(Node))]


def test_cordoned_node_hands_over_and_may_stop_once_it_reports_no_connections():
    world = Serving()
    world.cordon("master")
    assert "is moving" in world.obstacle("master")
    assert world.phases() == {"master": "Moving"}
    assert (world.status().node, world.status().proxy_generation) == ("worker", 0)
    assert world.phases(5) == {"master": "Closing"}
    assert world.status().proxy_generation == 1
    assert "finishing its open requests" in world.obstacle("master")
    world.change(world.node("master"), status={"finished_handover": world.status().previous[0].since})
    assert world.phases() == {"master": "Idle"}
    assert world.obstacle("master") == ""
    assert world.phases(600) == {}


def test_open_connections_delay_a_stop_only_for_a_bounded_time():
    world = Serving()
    world.cordon("master")
    world.announcer()
    assert world.phases(25) == {"master": "Closing"}
    assert world.phases(5) == {"master": "Idle"}


def test_cordon_keeps_the_address_and_blocks_nothing_if_no_node_on_the_subnet_can_serve():
    world = Serving()
    world.cordon("master")
    world.set_ready(world.proxy("worker"), False)
    assert (world.announcer(), world.obstacle("master")) == ("master", "")


def test_cordon_moves_an_address_on_a_subnet_that_is_larger_than_assumed():
    world = Serving()
    world.use(ApiSettings(address="10.77.9.100"))
    world.cordon("master")
    assert world.announcer() != "master"


def test_address_leaves_a_proxy_that_is_not_ready():
    world = Serving()
    world.set_ready(world.proxy("master"), False)
    assert world.announcer() == "worker"


def test_restarting_worker_hands_over():
    world = Serving()
    world.restarting = ("master",)
    assert world.phases() == {"master": "Moving"}


def test_failover_does_not_wait_for_the_silent_node():
    world = Serving()
    world.announcer("master")
    assert world.phases() == {"master": "Closing"}


def test_outdated_proxy_behind_the_address_is_replaced_after_its_handover():
    world = Serving()
    world.outdate("master")
    world.seconds += 10
    world.remove(world.proxy("worker"))
    replacement = pods.haproxy_pod(PROXIES, "worker")
    world.change(world.set_ready(world.put(replacement)), metadata={"creation_timestamp": world.now.wall})
    assert world.replaced() == []
    assert (world.announcer(), world.replaced()) == ("worker", [])
    assert (world.phases(30), world.replaced()) == ({"master": "Idle"}, ["master"])


def test_outdated_proxy_that_is_not_ready_also_finishes_its_connections():
    world = Serving()
    world.outdate("master")
    world.set_ready(world.proxy("master"), False)  # as when a slow restart makes its node NotReady
    assert (world.announcer(), world.replaced()) == ("worker", [])
    assert (world.phases(30), world.replaced()) == ({"master": "Idle"}, ["master"])


def test_outdated_proxy_behind_the_address_waits_while_the_other_nodes_are_cordoned():
    world = Serving()
    world.outdate("master")
    world.cordon("worker")
    world.cordon("distant-master")
    assert (world.announcer(), world.replaced()) == ("master", [])


def test_outdated_proxies_wait_for_the_end_of_an_upgrade():
    world = Serving()
    world.outdate(*NODES)
    for state, replaced in ((record.RUNNING, []), (record.DONE, ["distant-master"])):
        upgrade = record.Upgrade(id="1", version="2", from_version="1", old_level=1, started_at=EPOCH, state=state)
        world.apply(record.write(world.view, upgrade, record.read(world.view)[1], state))
        assert world.replaced() == replaced
    assert list(affected(Change(1, UPGRADE_KEY, None, world.view.stored(*UPGRADE_KEY)), world.view))


def test_only_ready_proxy_keeps_the_address_until_the_lease_of_its_node_expires():
    world = Serving()
    for name in ("worker", "distant-master"):
        world.set_ready(world.proxy(name), False)
    world.restarting = ("master",)
    assert world.announcer("master") == "master"
    world.restarting = ()
    assert world.announcer("master") == "master"
    assert status_without_heartbeats(world, answered_seconds_ago=60).node == "worker"


def test_silent_node_gets_its_connections_while_its_host_responds():
    world = Serving()
    assert [each.node for each in status_without_heartbeats(world, answered_seconds_ago=1).previous] == ["master"]
    assert status_without_heartbeats(world, answered_seconds_ago=60).previous == ()


def status_without_heartbeats(world: Serving, answered_seconds_ago: float) -> ApiStatus:
    """Reconcile after the node "master" has been silent for a minute."""
    heartbeats = SimulatedHeartbeats(world.view)
    heartbeats.seconds, heartbeats.silent_since["master"] = world.seconds, world.seconds - 60

    class Probes:
        def evidence(self, node: str) -> HostEvidence:
            return HostEvidence(answered_at=world.seconds - answered_seconds_ago)

    world.step(
        api_address.decide, Key("ClusterSettings", "", "cluster"), FailureDetector(heartbeats, 0, hosts=Probes())
    )
    return world.get(ClusterSettings, "cluster", "").status.api


def test_sites_use_the_floating_address_only_if_it_leads_to_a_proxy():
    world = Serving()
    assert site_addresses(world.view) == (ADDRESS,)
    world.change(world.node("master"), status={"declared_features": ()})
    assert site_addresses(world.view) == tuple(NODES.values())


def test_private_floating_address_does_not_replace_public_addresses():
    world = Serving()
    addresses = (*world.node("worker").status.addresses, NodeAddress(type="ExternalIP", address="203.0.113.7"))
    world.change(world.node("worker"), status={"addresses": addresses})
    assert "203.0.113.7" in site_addresses(world.view)


def test_host_report_advises_how_to_survive_a_node_without_a_floating_address():
    world = Serving()
    world.put(
        Ingress(
            metadata=ObjectMeta(name="web", namespace="default"), spec=IngressSpec(rules=(IngressRule(host="a.lab"),))
        )
    )
    report = host_report(world.view, "default", "a.lab", world.now.wall)
    assert (report.addresses, report.address_advice) == ((ADDRESS,), "")
    assert f"Point a.lab at {ADDRESS} " in site_summary(msgspec.to_builtins(report), "a.lab", "default", is_new=True)
    world.use(ApiSettings())
    document = msgspec.to_builtins(host_report(world.view, "default", "a.lab", world.now.wall))
    assert "orchestr8 cluster set-address" in site_summary(document, "a.lab", "default", is_new=True)
