"""Tests of network policy edge cases: probes, Services, established connections, reloads, restarts, new pods."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.worker.network import nft_table
from orchestr8.worker.network.base import Backend, ProxyPort
from orchestr8.worker.network.policy.loader import replacements
from orchestr8.worker.network.policy.ruleset import policy_table
from tests.cluster.network.conftest import Network
from tests.cluster.policy.conftest import Nine, Prober
from tests.support.cluster.policy.truth_table import BOTH, OUT, at, block, come, go, labels, spaces
from tests.support.network.policy.policies import anything
from tests.support.network.policy.two_nodes import NODES, TwoNodes, pod

DENY_ALL = tuple(at(space=space, policy_types=BOTH) for space in "xyz")
CONNECT = """
import socket, sys
with socket.create_connection((sys.argv[1], 80), timeout=2): print("connected")
"""
ECHO_SERVER = """
import socket, sys
with socket.create_server(("", 8080)) as server:
    print("listening", flush=True)
    with server.accept()[0] as client:
        while data := client.recv(100): client.sendall(data)
"""
ECHO_CLIENT = """
import socket, sys
with socket.create_connection((sys.argv[1], 8080), timeout=30) as peer:
    print("connected", flush=True)
    for line in sys.stdin:
        peer.sendall(line.encode())
        print(peer.recv(100).decode().strip(), flush=True)
"""
FLOOD = """
import select, socket, sys
with socket.socket(type=socket.SOCK_DGRAM) as sock:
    sock.bind(("", int(sys.argv[2])))
    sock.connect((sys.argv[1], 80))
    sock.send(b"x")
    print("sending", flush=True)
    while not (ready := select.select([sys.stdin, sock], [], [], 0)[0]):
        for _ in range(100): sock.send(b"x")
    print("answered" if sock in ready else "unanswered")
"""


def prober(nine: Nine, name: str) -> Prober:
    return next(each for each in nine.probers if f"{each.pod.metadata.namespace}/{each.pod.metadata.name}" == name)


def address(nine: Nine, name: str) -> str:
    return prober(nine, name).pod.status.pod_ip or ""


def inside(nine: Nine, name: str) -> list[str]:
    return ["nsenter", "--target", str(prober(nine, name).pid), "--net", "--"]


def reaches(nine: Nine, source: str, target: str, *, port: int = 80, expected: bool) -> bool:
    """Return whether the target replies. ``expected`` affects only how long to wait."""
    asking = prober(nine, source)
    asking.begin([(target, port, "tcp")], int(expected))
    return bool(asking.answered())


def node_reaches(nine: Nine, node: str, target: str) -> bool:
    argv = [sys.executable, "-c", CONNECT, target]
    process = nine.lab[node].popen(argv, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    assert process.stdout is not None
    with process.stdout as output:
        printed = output.read()
    process.wait(timeout=30)
    return printed == b"connected\n"


def test_a_node_always_reaches_its_own_pods_but_not_those_of_others(nine: Nine) -> None:
    nine.apply(*DENY_ALL)
    assert node_reaches(nine, "w1", address(nine, "x/a")), "the node's probes must pass"
    assert not node_reaches(nine, "w2", address(nine, "x/a"))
    nine.apply(at(ingress=(come(block(f"{nine.lab['w2'].ip}/32")),)))
    assert node_reaches(nine, "w2", address(nine, "x/a"))


@pytest.fixture
def web(nine: Nine) -> Iterator[str]:
    """Yield the address of a Service whose port 8000 forwards to y/b and whose port 8001 forwards to x/a."""
    behind = Backend(address(nine, "y/b"), 80)
    own_address = Backend(address(nine, "x/a"), 80)
    ports = [
        ProxyPort(name="y/web/a", cluster_ip="10.96.0.50", protocol="tcp", port=8000, backends=(behind,)),
        ProxyPort(
            name="y/web/b",
            cluster_ip="10.96.0.50",
            protocol="tcp",
            port=8001,
            backends=(own_address,),
            local_backends=(own_address,),
        ),
    ]
    nine.networks["w1"].sync_services(ports)
    yield "10.96.0.50"
    nine.networks["w1"].sync_services([])


def test_policy_applies_to_the_pods_behind_a_service(nine: Nine, web: str) -> None:
    nine.apply(at(egress=(go(spaces(labels(ns="y"))),), policy_types=OUT))
    assert reaches(nine, "x/a", web, port=8000, expected=True)
    nine.apply(at(egress=(go(spaces(labels(ns="z"))),), policy_types=OUT))
    assert not reaches(nine, "x/a", web, port=8000, expected=False)


def test_a_pod_reaches_itself_through_its_service_whatever_the_policies(nine: Nine, web: str) -> None:
    nine.apply(*DENY_ALL)
    assert reaches(nine, "x/a", web, port=8001, expected=True)
    assert not reaches(nine, "x/c", web, port=8001, expected=False)


def test_established_connection_survives_and_new_ones_are_blocked(nine: Nine) -> None:
    nine.apply()
    server = nine.lab["w2"].popen([*inside(nine, "y/b"), sys.executable, "-c", ECHO_SERVER], stdout=subprocess.PIPE)
    assert server.stdout is not None
    assert server.stdout.readline() == b"listening\n"
    talk = [*inside(nine, "x/a"), sys.executable, "-c", ECHO_CLIENT, address(nine, "y/b")]
    client = nine.lab["w1"].popen(talk, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert client.stdin is not None
    assert client.stdout is not None
    assert client.stdout.readline() == b"connected\n"
    nine.apply(*DENY_ALL)
    client.stdin.write(b"still there?\n")
    client.stdin.flush()
    assert client.stdout.readline() == b"still there?\n"
    assert not reaches(nine, "x/a", address(nine, "y/b"), expected=False)
    client.stdin.close()
    for process in (client, server):
        assert process.stdout is not None
        process.stdout.close()
        process.wait(timeout=30)


@pytest.mark.parametrize("what", ["whole", "by what changed"])
def test_no_traffic_leaks_during_repeated_rule_reloads(nine: Nine, what: str) -> None:
    """Send continuously from both an allowed and a denied pod."""
    only_y = at(ingress=(come(spaces(labels(ns="y"))),))
    nine.apply(only_y, at(name="q", ingress=(come(block("192.0.2.0/24")),)))
    both = policy_table(nine.reported.policies("w1"))
    nine.apply(only_y)
    one = policy_table(nine.reported.policies("w1"))
    texts = there_and_back(what, one, both)
    target = address(nine, "x/a")
    with loading(nine, "w1", texts) as wait_for_round:
        for _ in range(5):
            asking, allowed = prober(nine, "z/b"), prober(nine, "y/b")
            asking.begin([(target, 80, "udp"), (target, 81, "tcp")] * 50, 0)
            allowed.begin([(target, 80, "tcp"), (target, 81, "tcp")] * 10, 20)
            assert (asking.answered(), len(allowed.answered())) == (set(), 20)
            wait_for_round()


@pytest.mark.parametrize(("what", "source_port"), [("whole", 998), ("by what changed", 999)])
def test_no_packet_of_a_flood_gets_through_while_a_policy_changes(nine: Nine, what: str, source_port: int) -> None:
    """A packet that is traversing the rules during an update sees a mix of the old and new rules."""
    tables = []
    for space in "xy":
        nine.apply(at(ingress=(come(spaces(labels(ns=space))),)))
        tables.append(policy_table(nine.reported.policies("w1")))
    texts = there_and_back(what, tables[1], tables[0])
    with flooding(nine, "z/c", "x/a", source_port) as was_answered:
        with loading(nine, "w1", texts) as wait_for_round:
            for _ in range(200 // len(texts)):
                wait_for_round()
        assert not was_answered()
    with flooding(nine, "y/c", "x/a", source_port) as was_answered:
        asking = prober(nine, "y/c")
        asking.begin([(address(nine, "x/a"), 80, "udp")], 1)  # its reply arrives after the flood's first reply
        assert asking.answered() == {0}
        assert was_answered(), "precondition: an allowed flood must get a reply"


@contextmanager
def flooding(nine: Nine, source: str, target: str, source_port: int) -> Iterator[Callable[[], bool]]:
    """Send datagrams continuously until the yielded function is called. It returns whether any got a reply."""
    argv = [*inside(nine, source), sys.executable, "-c", FLOOD, address(nine, target), str(source_port)]
    process = nine.lab["w1"].popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert process.stdin is not None
    assert process.stdout is not None
    with process.stdin as orders, process.stdout as output:

        def was_answered() -> bool:
            orders.close()
            return {b"answered\n": True, b"unanswered\n": False}[output.readline()]

        assert output.readline() == b"sending\n"
        yield was_answered
    process.wait(timeout=30)


def there_and_back(what: str, in_force: nft_table.NftTable, other: nft_table.NftTable) -> list[str]:
    """Return nft scripts that switch to the other table and back, as full replacements or as diffs."""
    if what == "whole":
        return [*replacements(other), *replacements(in_force)]
    there, back = nft_table.difference(in_force, other), nft_table.difference(other, in_force)
    assert there and back
    return [there, back]


@contextmanager
def loading(nine: Nine, node: str, texts: list[str]) -> Iterator[Callable[[], None]]:
    """Load the scripts in a loop while the block runs. The loop always finishes with the last script.

    The yielded function waits for one more complete round, however slow the machine is.
    """
    files = [nine.lab.directory / f"rules{number}" for number in range(len(texts))]
    for file, text in zip(files, texts, strict=True):
        file.write_text(text)
    stop = nine.lab.directory / "rules-stop"
    loads = "; ".join(f"nft -f {file} || exit 1" for file in files)
    process = nine.lab[node].popen(
        ["sh", "-c", f"while ! test -e {stop}; do {loads}; echo; done"], stdout=subprocess.PIPE
    )
    assert process.stdout is not None
    output = process.stdout

    def wait_for_round() -> None:
        assert output.readline() == b"\n", "the reload loop exited early"

    wait_for_round()
    try:
        yield wait_for_round
    finally:
        stop.touch()
        with output:
            output.read()
        assert process.wait(timeout=10) == 0, "a reload failed"
        stop.unlink()


def test_rules_outlive_the_agent_and_the_next_agent_adopts_them(nine: Nine) -> None:
    nine.apply(*DENY_ALL)
    nine.networks["w1"].end()
    assert not reaches(nine, "x/a", address(nine, "x/c"), expected=False)
    assert not reaches(nine, "y/b", address(nine, "x/a"), expected=False)
    nine.networks["w1"] = Network(nine.lab["w1"], nine.lab["w1"].ip)
    nine.load()
    assert nine.mismatches() == []
    nine.apply()
    assert nine.mismatches() == []
    nine.open("w1")


def test_a_new_pod_has_its_rules_before_its_network(nine: Nine) -> None:
    old, link = prober(nine, "x/a"), nine.networks["w1"]
    new = pod("x", "a", "w1", pod="new")
    link.detach(old.pod.metadata.uid)
    nine.reported.world.put(new)
    nine.apply(at(labels(pod="new")))
    assert [each.pod_uid for each in nine.reported.policies("w1").pods] == [new.metadata.uid]
    ips = [ip.ip for ip in new.status.pod_ips]
    fresh = Prober(nine.lab["w1"], new)
    link.attach(new.metadata.uid, fresh.pid, ips)
    assert not reaches(nine, "x/c", ips[0] or "", expected=False)
    fresh.begin([(address(nine, "x/c"), 80, "tcp")], 1)
    assert fresh.answered() == {0}, "precondition: the new pod must have a network"
    fresh.end()
    link.detach(new.metadata.uid)
    link.attach(new.metadata.uid, old.pid, ips)
    nine.reported.world.put(old.pod)
    nine.apply()
    assert nine.mismatches() == []


def test_spoofed_source_address_does_not_bypass_egress_policy(nine: Nine) -> None:
    """Egress depends on the pod's link, so a pod gains nothing by using another source address."""
    other, w1 = "10.70.1.250", nine.lab["w1"]
    arguments = w1.run(["ip", "route", "get", address(nine, "x/a")]).stdout.split()
    w1.run(["ip", "route", "add", f"{other}/32", "dev", arguments[arguments.index("dev") + 1]])
    w1.run([*inside(nine, "x/a"), "ip", "addr", "add", f"{other}/32", "dev", "eth0"])
    change = [*inside(nine, "x/a"), "ip", "route", "change", "default", "via", "169.254.1.1"]
    w1.run([*change, "src", other])
    nine.apply(at(labels(pod="a"), policy_types=OUT))
    assert not reaches(nine, "x/a", address(nine, "y/b"), expected=False)
    nine.apply()
    assert reaches(nine, "x/a", address(nine, "y/b"), expected=True), (
        "precondition: the address must work without a policy"
    )
    w1.run(change)
    w1.run([*inside(nine, "x/a"), "ip", "addr", "delete", f"{other}/32", "dev", "eth0"])
    w1.run(["ip", "route", "delete", f"{other}/32"])


@settings(max_examples=40)
@given(st.lists(anything, min_size=6, max_size=14))
def test_nft_accepts_the_rules_for_random_policies(nine: Nine, objects: list[Any]) -> None:
    for name in NODES:
        nine.lab[name].run(
            ["nft", "-c", "-f", "-"], input=nft_table.replacement(policy_table(TwoNodes(*objects).policies(name)))
        )
