"""Tests of Services with real packets: from pods, nodes and outside, over TCP, UDP and SCTP."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import msgspec
import pytest

from orchestr8.worker.network.base import Backend, ProxyPort
from tests.cluster.lab import HostProcess
from tests.cluster.network.conftest import HERE, Nodes, Pod, answering, wait_listening
from tests.support.cluster.network.services import WEB, names, service


def inside(pod: Pod, program: str, *arguments: object) -> list[str]:
    """Return the command that runs a program from this directory in the pod's network namespace."""
    return [
        "nsenter",
        "--target",
        str(pod.pid),
        "--net",
        "--",
        sys.executable,
        str(HERE / program),
        *map(str, arguments),
    ]


@contextmanager
def answered_by(program: str, *pods: Pod) -> Iterator[None]:
    with ExitStack() as running:
        for pod in pods:
            process = pod.host.popen(inside(pod, program, "answer", pod.name), stdout=subprocess.PIPE)
            running.callback(process.wait, timeout=30)
            running.callback(process.kill)
            wait_listening(process)
        yield


def test_service_reaches_all_endpoints_and_preserves_the_source_ip(nodes: Nodes) -> None:
    nodes.serve(service(nodes.b, nodes.c, nodes.d))
    assert set(nodes.a.ask(WEB, 80, count=40)) == {"b 10.70.1.5", "c 10.70.1.5", "d 10.70.1.5"}


def test_a_pod_reaches_itself_through_its_service(nodes: Nodes) -> None:
    nodes.serve(service(nodes.a))
    assert nodes.a.ask(WEB, 80, count=5) == ["a 10.77.0.11"] * 5
    nodes.serve(service(nodes.a, protocol="udp"))
    assert nodes.a.ask(WEB, 80, protocol="udp") == ["a 10.77.0.11"]


def test_a_node_reaches_the_service_although_it_has_no_default_route(nodes: Nodes) -> None:
    nodes.serve(service(nodes.a, nodes.c))
    assert set(nodes.w1.ask(WEB, 80, count=40)) == {"a 10.77.0.11", "c 10.77.0.11"}
    assert set(nodes.w2.ask(WEB, 80, count=40)) == {"a 10.77.0.12", "c 10.77.0.12"}


def test_ports_and_protocols_of_one_address_route_independently(nodes: Nodes) -> None:
    nodes.serve(
        service(nodes.a, name="default/dns/tcp", port=53),
        service(nodes.c, name="default/dns/udp", port=53, protocol="udp"),
        service(nodes.d, name="default/dns/metrics", port=9153),
    )
    assert names(nodes.b.ask(WEB, 53, count=5)) == {"a"}
    assert names(nodes.b.ask(WEB, 53, protocol="udp", count=5)) == {"c"}
    assert names(nodes.b.ask(WEB, 9153, count=5)) == {"d"}


def test_node_port_is_reachable_on_every_node(nodes: Nodes) -> None:
    nodes.serve(service(nodes.a, nodes.c, node_port=30080))
    for network in nodes.networks:
        clients = set(nodes.ask_from_outside(network.node_ip, 30080, count=40))
        assert clients == {f"a {network.node_ip}", f"c {network.node_ip}"}
    assert names(nodes.w1.ask(nodes.w1.node_ip, 30080, count=40)) == {"a", "c"}
    assert names(nodes.w1.ask(nodes.w2.node_ip, 30080, count=40)) == {"a", "c"}
    assert names(nodes.b.ask(nodes.w1.node_ip, 30080, count=40)) == {"a", "c"}


def test_external_local_policy_preserves_source_ip_and_needs_a_local_backend(nodes: Nodes) -> None:
    nodes.serve(service(nodes.a, node_port=30080, external_local_only=True))
    assert nodes.ask_from_outside(nodes.w1.node_ip, 30080, count=3) == ["a 10.77.0.1"] * 3
    assert nodes.ask_from_outside(nodes.w2.node_ip, 30080) == ["no answer"]
    assert names(nodes.w2.ask(nodes.w2.node_ip, 30080)) == {"a"}
    assert names(nodes.c.ask(nodes.w2.node_ip, 30080)) == {"a"}


def test_internal_local_policy_never_leaves_the_node(nodes: Nodes) -> None:
    nodes.serve(service(nodes.a, nodes.c, internal_local_only=True, node_port=30080))
    assert names(nodes.b.ask(WEB, 80, count=10)) == {"a"}
    assert names(nodes.d.ask(WEB, 80, count=10)) == {"c"}
    assert names(nodes.ask_from_outside(nodes.w1.node_ip, 30080, count=40)) == {"a", "c"}


def test_service_without_endpoints_refuses_connections(nodes: Nodes) -> None:
    nodes.serve(service(node_port=30080), service(name="default/dns/udp", protocol="udp", port=53))
    refused = ["error Connection refused"]
    assert nodes.a.ask(WEB, 80) == refused
    assert nodes.w1.ask(WEB, 80) == refused
    assert nodes.ask_from_outside(nodes.w1.node_ip, 30080) == refused
    assert nodes.a.ask(WEB, 53, protocol="udp") == refused


def test_session_affinity_survives_table_updates(nodes: Nodes) -> None:
    sticky = service(nodes.a, nodes.c, nodes.d, affinity_seconds=600)
    nodes.serve(sticky)
    first = names(nodes.b.ask(WEB, 80, count=8))
    assert len(first) == 1
    for number in range(6):
        nodes.serve(sticky, service(nodes.a, name=f"default/other-{number}/80", cluster_ip="10.96.0.77"))
        assert names(nodes.b.ask(WEB, 80)) == first


@pytest.mark.conformance(
    "Service, ClusterIP type, session affinity to ClientIP",
    "Service, ClusterIP type, session affinity to None",
    "Service, NodePort type, session affinity to ClientIP",
    "Service, NodePort type, session affinity to None",
)
def test_affinity_can_be_toggled_for_cluster_ip_and_node_port(nodes: Nodes) -> None:
    for affinity_seconds, backends in ((600, 1), (0, 3), (600, 1)):
        nodes.serve(service(nodes.a, nodes.c, nodes.d, node_port=30080, affinity_seconds=affinity_seconds))
        assert len(names(nodes.b.ask(WEB, 80, count=40))) == backends
        assert len(names(nodes.ask_from_outside(nodes.w1.node_ip, 30080, count=40))) == backends


def test_connections_keep_their_backends_while_affinity_is_switched_on_and_off(nodes: Nodes) -> None:
    pods = (nodes.a, nodes.c, nodes.d)

    def serve(affinity_seconds: int) -> None:
        port = service(affinity_seconds=affinity_seconds)
        nodes.serve(msgspec.structs.replace(port, backends=tuple(Backend(pod.ip, 8081) for pod in pods)))

    def backends_of(client: HostProcess) -> list[bytes]:
        assert client.stdin is not None and client.stdout is not None
        client.stdin.write(b"\n")
        client.stdin.flush()
        return client.stdout.readline().split()

    with answered_by("lasting.py", *pods), ExitStack() as running:
        clients: dict[HostProcess, list[bytes]] = {}
        for affinity_seconds, backend_count in ((0, 3), (600, 1), (0, 3), (60, 1)):
            serve(affinity_seconds)
            assert {client: backends_of(client) for client in clients} == clients
            command = inside(nodes.b, "lasting.py", "ask", WEB, 80, 50)
            new = running.enter_context(nodes.b.host.popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
            clients[new] = backends_of(new)
            assert (len(clients[new]), len(set(clients[new]))) == (50, backend_count)


def test_sctp_works_through_cluster_ip_and_node_port(nodes: Nodes) -> None:
    def ask(address: str, port: int, count: int) -> set[str]:
        return set(nodes.b.host.run(inside(nodes.b, "sctp.py", "ask", address, port, count)).stdout.splitlines())

    nodes.serve(service(nodes.a, nodes.c, name="default/web/sctp", protocol="sctp", node_port=30080), service(nodes.d))
    with answered_by("sctp.py", nodes.a, nodes.c):
        assert ask(WEB, 80, 30) == {"a 10.70.1.6", "c 10.70.1.6"}
        assert ask(nodes.w2.node_ip, 30080, 30) == {f"a {nodes.w2.node_ip}", f"c {nodes.w2.node_ip}"}
    assert names(nodes.b.ask(WEB, 80, count=5)) == {"d"}


@pytest.mark.conformance("Service, should serve endpoints on same port and different protocols.")
def test_one_protocol_of_a_shared_port_can_be_removed(nodes: Nodes) -> None:
    both = {
        protocol: service(nodes.a, name=f"default/dns/{protocol}", protocol=protocol) for protocol in ("tcp", "udp")
    }
    for served in (("tcp", "udp"), ("tcp",), ("udp",)):
        nodes.serve(*(both[protocol] for protocol in served))
        for protocol in both:
            answers = nodes.b.ask(WEB, 80, protocol=protocol, reply_seconds=20 if protocol in served else 2)
            assert (names(answers) == {"a"}) is (protocol in served)


def test_sticky_client_moves_when_its_backend_is_removed(nodes: Nodes) -> None:
    nodes.serve(service(nodes.a, nodes.c, affinity_seconds=600))
    (first,) = names(nodes.b.ask(WEB, 80))
    other = nodes.c if first == "a" else nodes.a
    nodes.serve(service(other, affinity_seconds=600))
    assert names(nodes.b.ask(WEB, 80, count=3)) == {other.name}


def test_udp_flow_moves_when_its_backend_is_removed(nodes: Nodes) -> None:
    def dns(*pods: Pod) -> ProxyPort:
        return service(*pods, name="default/dns/udp", protocol="udp", port=53, node_port=30053)

    for address, port in ((WEB, 53), (nodes.w1.node_ip, 30053)):
        nodes.serve(dns(nodes.c))
        assert names(nodes.b.ask(address, port, protocol="udp", source_port=40_000)) == {"c"}
        nodes.serve(dns(nodes.c, nodes.d))
        assert names(nodes.b.ask(address, port, protocol="udp", source_port=40_000)) == {"c"}, (
            "the flow must keep its backend"
        )
        nodes.serve(dns(nodes.d))
        assert names(nodes.b.ask(address, port, protocol="udp", source_port=40_000)) == {"d"}


def test_outbound_traffic_is_masqueraded_to_the_node_address(nodes: Nodes) -> None:
    nodes.serve()
    with subprocess.Popen(nodes.lab.outside_command(answering("world")), stdout=subprocess.PIPE) as world:
        wait_listening(world)
        # The segment has no route to pods, so the response arrives only if the source address is translated.
        assert nodes.a.ask("10.77.0.1") == ["world 10.77.0.11"]
        assert nodes.c.ask("10.77.0.1") == ["world 10.77.0.12"]
        world.kill()


def test_foreign_tables_are_kept_and_a_rejected_update_changes_nothing(nodes: Nodes) -> None:
    host = nodes.lab["w1"]
    host.run(["nft", "-f", "-"], input="table inet theirs {\n}\n")
    nodes.serve(service(nodes.c))
    with pytest.raises(RuntimeError, match="nft -f -"):
        nodes.w1.sync_services([service(nodes.d, cluster_ip="10.96.0.300")])
    assert names(nodes.a.ask(WEB, 80)) == {"c"}
    assert "table inet theirs" in host.run(["nft", "list", "tables"]).stdout
    nodes.w1.sync_services([])
    host.run(["nft", "delete", "table", "inet", "theirs"])


def test_flushed_table_is_restored_by_the_next_sync(nodes: Nodes) -> None:
    nodes.serve(service(nodes.c))
    nodes.lab["w1"].run(["nft", "flush", "ruleset"])
    nodes.serve(service(nodes.c))
    assert names(nodes.a.ask(WEB, 80)) == {"c"}


def test_only_modified_chains_are_restored(nodes: Nodes) -> None:
    nodes.serve(service(nodes.c), service(nodes.d, name="default/other/80", cluster_ip="10.96.0.11"))
    host = nodes.lab["w1"]
    before = host.run(["nft", "-a", "list", "chain", "ip", "o8", "s_default/other/80"]).stdout
    host.run(["nft", "flush", "chain", "ip", "o8", "s_default/web/http"])
    host.run(["nft", "insert", "rule", "ip", "o8", "c_services", "drop"])
    assert nodes.a.ask(WEB, 80) == ["no answer"]
    nodes.serve(service(nodes.c), service(nodes.d, name="default/other/80", cluster_ip="10.96.0.11"))
    assert names(nodes.a.ask(WEB, 80)) == {"c"}
    # The rule has the same kernel handle, so it was not reloaded.
    assert host.run(["nft", "-a", "list", "chain", "ip", "o8", "s_default/other/80"]).stdout == before


def test_external_ips_reach_the_service_and_source_ranges_are_enforced(nodes: Nodes) -> None:
    vip, guarded = "10.77.0.201", "10.77.0.202"
    port = service(nodes.a, nodes.c, external_ips=(vip,), restricted_ips=(guarded,), source_ranges=("10.77.0.11/32",))
    nodes.serve(port)
    with nodes.lab_routes(vip, guarded, by=nodes.w1):
        assert set(nodes.ask_from_outside(vip, 80, count=40)) == {"a 10.77.0.11", "c 10.77.0.11"}
        assert nodes.ask_from_outside(guarded, 80) == ["no answer"]
        nodes.serve(msgspec.structs.replace(port, external_local_only=True, source_ranges=("10.77.0.0/28",)))
        assert nodes.ask_from_outside(vip, 80, count=3) == ["a 10.77.0.1"] * 3, "the source address must be preserved"
        assert nodes.ask_from_outside(guarded, 80, count=3) == ["a 10.77.0.1"] * 3
        nodes.serve(service(external_ips=(vip,)))
        assert nodes.ask_from_outside(vip, 80) == ["error Connection refused"]
    assert nodes.w2.ask(guarded, 80) != ["a 10.77.0.12"]


def test_a_host_reaches_the_real_server_at_a_bypassed_external_ip(nodes: Nodes) -> None:
    server = nodes.c.ip
    for backends in ((nodes.a,), ()):
        nodes.w1.sync_services([_local(service(*backends, port=8080, external_ips=(server,), bypassed_ips=(server,)))])
        assert names(nodes.w1.ask(server, 8080)) == {"c"}
        assert names(nodes.b.ask(server, 8080)) != {"c"}, "the Service still applies to pods"
    nodes.w1.sync_services([_local(service(nodes.a, port=8080, external_ips=(server,)))])
    assert names(nodes.w1.ask(server, 8080)) == {"a"}


def test_host_port_reaches_the_pod_and_preserves_the_source_ip(nodes: Nodes) -> None:
    def on_host(**where: Any) -> ProxyPort:
        return service(nodes.a, name="default/a/uid/tcp", cluster_ip="", external_local_only=True, **where)

    nodes.w1.sync_services([_local(on_host(node_port=8088, port=8088))])
    assert nodes.ask_from_outside(nodes.w1.node_ip, 8088, count=2) == ["a 10.77.0.1"] * 2
    assert names(nodes.b.ask(nodes.w1.node_ip, 8088)) == {"a"}
    assert names(nodes.w1.ask(nodes.w1.node_ip, 8088)) == {"a"}
    nodes.w1.sync_services([_local(on_host(external_ips=(nodes.w1.node_ip,), port=8089))])
    assert nodes.ask_from_outside(nodes.w1.node_ip, 8089) == ["a 10.77.0.1"]
    assert nodes.ask_from_outside(nodes.w1.node_ip, 8088) == ["error Connection refused"]


def test_affinity_expires_after_its_timeout(nodes: Nodes) -> None:
    nodes.serve(service(nodes.a, nodes.c, nodes.d, affinity_seconds=1))
    clients: set[str] = set()
    for _ in range(20):  # the chance of picking the same one of three backends every time is 1 in 10^9
        clients |= names(nodes.b.ask(WEB, 80))
        if len(clients) > 1:
            return
        nodes.wait_gone("w1", "expires")
    raise AssertionError(f"always {clients}")


OLD_TABLE = """
table ip o8 {
    map svc { type ipv4_addr . inet_proto . inet_service : verdict; elements = { 10.96.0.10 . tcp . 80 : goto s_web } }
    set cluster { type ipv4_addr; flags interval; auto-merge; elements = { 10.77.0.11, 10.70.1.0/24 } }
    set a_default/web/http/10.70.2.5/8080 {
        type ipv4_addr; flags dynamic,timeout; timeout 10m
        elements = { 10.70.1.6 timeout 10m expires 9m }
    }
    chain s_web { meta l4proto tcp dnat to 10.70.2.5:8080; }
    chain c_services { ip daddr . meta l4proto . th dport vmap @svc; }
    chain c_pre { type nat hook prerouting priority dstnat; jump c_services; }
}
"""


def test_old_table_is_upgraded_without_failed_requests_or_lost_affinity(
    nodes: Nodes,
) -> None:
    host = nodes.lab["w1"]
    nodes.w1.end()
    host.run(["nft", "-f", "-"], input=f"table ip o8\ndelete table ip o8\n{OLD_TABLE}")
    with nodes.a.continuous_requests(WEB, 80) as answers:
        answers.wait(20)
        nodes.w1 = type(nodes.w2)(host, nodes.w1.node_ip)
        nodes.networks[0] = nodes.w1
        nodes.w1.open([nodes.w1.node_ip], ["10.70.1.0/24"], ["10.96.0.0/16"])
        nodes.serve(service(nodes.c, nodes.d, affinity_seconds=600))
        answers.wait(40)
    assert answers.failed == []
    assert names(nodes.b.ask(WEB, 80, count=5)) == {"c"}


def test_services_outlive_the_agent_and_close_removes_everything(nodes: Nodes) -> None:
    nodes.serve(service(nodes.c))
    for network in nodes.networks:
        network.end()
    assert names(nodes.a.ask(WEB, 80)) == {"c"}
    nodes.networks = [type(network)(network.host, network.node_ip) for network in nodes.networks]
    nodes.w1, nodes.w2 = nodes.networks
    nodes.w1.open([nodes.w1.node_ip], ["10.70.1.0/24"], ["10.96.0.0/16"])
    assert names(nodes.a.ask(WEB, 80)) == {"c"}
    nodes.w1.close()
    shown = nodes.lab["w1"].run(["sh", "-c", "nft list tables; ip route; ip -o link; ip -o -4 addr"]).stdout
    assert [text for text in ("o8", "10.70.", "10.96.", "169.254.") if text in shown] == []


def _local(port: ProxyPort) -> ProxyPort:
    return msgspec.structs.replace(port, local_backends=port.backends)
