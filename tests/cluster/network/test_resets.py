"""Real sockets fail as soon as their pod is declared dead, and no others do."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from contextlib import ExitStack

import pytest

from orchestr8.worker.network.base import Backend, ProxyPort
from tests.cluster.api import until
from tests.cluster.network.conftest import HERE, PODS_V6

PORT, NODE_PORT = 8082, 30082


class Holder:
    """holding.py, in a pod or on a host."""

    def __init__(self, stack, host, pod=None):
        inside = ["nsenter", "--target", str(pod.pid), "--net", "--"] if pod else []
        command = [*inside, sys.executable, str(HERE / "holding.py")]
        self._process = stack.enter_context(host.popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        self("show")

    def __call__(self, line):
        self._process.stdin.write(f"{line}\n".encode())
        self._process.stdin.flush()
        return json.loads(self._process.stdout.readline())

    def states(self):
        return {name: state for name, (state, _) in self("show").items()}


def silence(stack, pod):
    """Drop the pod's packets, as a host without power does."""
    nft = ["nsenter", "--target", str(pod.pid), "--net", "--", "nft"]
    rules = "".join(
        f"chain {each} {{ type filter hook {each} priority 0; policy drop; }};" for each in ("input", "output")
    )
    pod.host.run([*nft, f"table inet silent {{ {rules} }}"])
    stack.callback(pod.host.run, [*nft, "delete table inet silent"])


def serve(nodes, family, service_ip, pod_ip):
    fields = {"name": "default/db/main", "protocol": "tcp", "port": 5432, "node_port": NODE_PORT}
    nodes.w1.sync_services(
        [ProxyPort(family=family, cluster_ip=service_ip, backends=(Backend(pod_ip, PORT),), **fields)]
    )


@pytest.mark.parametrize("family", ["IPv4", "IPv6"])
def test_every_connection_with_a_dead_pod_fails(dual, family):
    a, b, c, d = (PODS_V6[each.name] if family == "IPv6" else each.ip for each in (dual.a, dual.b, dual.c, dual.d))
    service, w1, w2 = "fd00:96::10" if family == "IPv6" else "10.96.0.10", dual.lab["w1"], dual.lab["w2"]
    namespaces = {a: f"/proc/{dual.a.pid}/ns/net", b: f"/proc/{dual.b.pid}/ns/net"}
    serve(dual, family, service, c)
    with ExitStack() as stack:
        dying, _neighbour = Holder(stack, w2, dual.c), Holder(stack, w2, dual.d)
        clients, server = (Holder(stack, w1, dual.a), Holder(stack, w1)), Holder(stack, w1, dual.b)
        targets = {"idle": f"{service} 5432", "busy": f"{service} 5432", "direct": f"{c} {PORT}"}
        targets |= {"mapped": f"::ffff:{service} 5432"} if family == "IPv4" else {}
        for client in clients:
            for name, target in (*targets.items(), ("neighbour", f"{d} {PORT}")):
                assert client(f"open {name} {target}")[name][0] == "open"
        dying(f"open out {b} {PORT}")
        silence(stack, dual.c)
        for client in clients:
            client("send busy")
            client(f"dial late {service} 5432")
        serve(dual, family, service, d)
        until("TCP has backed off", lambda: clients[1]("show")["busy"], holds=lambda seen: seen[1] >= 3)
        assert [*server.states().values()] == ["open"]

        assert dual.w1.reset_connections({c: None}, namespaces)
        for client in clients:
            assert client.states() == dict.fromkeys((*targets, "late"), "failed") | {"neighbour": "open"}
            assert client(f"open again {service} 5432")["again"][0] == "open"
        assert [*server.states().values()] == ["failed"]
        assert clients[0](f"open listener {b} {PORT}")["listener"][0] == "open"
        assert not dual.w1.reset_connections({c: None}, namespaces)


def test_a_restarted_pod_keeps_the_connections_of_its_new_processes(dual):
    serve(dual, "IPv4", "10.96.0.10", dual.c.ip)
    with ExitStack() as stack:
        Holder(stack, dual.lab["w2"], dual.c)
        client = Holder(stack, dual.lab["w1"], dual.a)
        client("open old 10.96.0.10 5432")
        with ExitStack() as outage:
            silence(outage, dual.c)
            client(f"dial waiting {dual.c.ip} {PORT}")
            until("the outage has lasted", lambda: client("show")["waiting"], holds=lambda seen: seen[1] >= 2)
            restarted_at = time.monotonic() - 1
        client("open new 10.96.0.10 5432")
        dual.w1.reset_connections(
            {dual.c.ip: time.monotonic() - restarted_at}, {dual.a.ip: f"/proc/{dual.a.pid}/ns/net"}
        )
        assert (client.states()["old"], client.states()["new"]) == ("failed", "open")


def test_a_client_of_another_nodes_port_fails_with_its_next_packet(dual):
    serve(dual, "IPv4", "10.96.0.10", dual.c.ip)
    with ExitStack() as stack:
        Holder(stack, dual.lab["w2"], dual.c)
        client = Holder(stack, dual.lab["w2"])
        assert client(f"open outside {dual.w1.node_ip} {NODE_PORT}")["outside"][0] == "open"
        silence(stack, dual.c)
        serve(dual, "IPv4", "10.96.0.10", dual.d.ip)
        dual.w1.reset_connections({dual.c.ip: None}, {})
        client("send outside")
        until("the connection fails", client.states, holds=lambda states: states == {"outside": "failed"})
