"""Tests of the API's floating address with kubectl, on three hosts that are both masters and workers."""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from contextlib import suppress

import pytest
import yaml

from orchestr8.worker.network.services import neighbour_frames
from tests.cluster.api import until
from tests.cluster.cluster import API_PORT, KUBECTL, ORCHESTR8, RPC_PORT, Cluster
from tests.cluster.conftest import MakeLab
from tests.cluster.lab import LabFailed
from tests.cluster.services.conftest import mac
from tests.support.cluster.api_address import ADDRESS, NAME, SETTINGS, announcer, make_leader, set_address

pytestmark = [pytest.mark.slow, pytest.mark.three_masters]

HOSTS = ("a", "b", "c")
SERVER = f"https://{ADDRESS}:{API_PORT}"


@pytest.fixture(scope="module")
def shared_cluster(session_lab_of: MakeLab) -> Iterator[Cluster]:
    with session_lab_of(*HOSTS) as lab, Cluster(lab, HOSTS, HOSTS) as cluster:
        cluster.start_masters()
        cluster.start_workers()
        yield cluster


@pytest.fixture(scope="module")
def floating(shared_cluster: Cluster) -> str:
    """Return the --kubeconfig option for the floating address."""
    return set_address(shared_cluster)


def get(cluster: Cluster, *options: str, path: str = "/api/v1/nodes") -> str:
    """Wait until kubectl succeeds, and return its output."""
    command = (*options, "get", "--raw", path, "--request-timeout=3s")
    return until("kubectl succeeds", lambda: cluster.kubectl(*command, check=False), holds=bool, seconds=60)


def responders(cluster: Cluster) -> set[str]:
    """Return the MACs of all hosts that respond to an ARP request for the address."""
    (route,) = json.loads(cluster.lab.outside(["ip", "-j", "route", "get", ADDRESS]))

    def ask() -> set[str]:
        found = set()
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sock, suppress(TimeoutError):
            sock.bind((route["dev"], neighbour_frames.ETH_ARP))
            sock.settimeout(0.3)
            sock.send(neighbour_frames.probe(ADDRESS, sock.getsockname()[4]))
            for _ in range(50):
                message = neighbour_frames.parse(sock.recv(2048))
                if message is not None and message.advertised_ip == ADDRESS:
                    found.add(message.mac.hex(":"))
        return found

    return cluster.inside(ask)


def wait_for_one_responder(cluster: Cluster) -> None:
    until(
        "only the announcer responds",
        lambda: (responders(cluster), {mac(cluster, announcer(cluster))}),
        holds=lambda macs: macs[0] == macs[1],
    )


def wait_moved(cluster: Cluster, old: str) -> None:
    survivor = cluster.api.at(cluster.lab[min(set(HOSTS) - {old})].ip)
    until("the address moves", lambda: survivor.get(SETTINGS)["status"]["api"]["node"], holds=lambda node: node != old)


def test_running_masters_serve_the_name_and_new_kubeconfigs_use_the_address(cluster: Cluster, floating: str) -> None:
    assert f"server: {SERVER}" in cluster.kubectl(floating, "config", "view", "--minify")
    for host in HOSTS:
        status = get(cluster, f"--context=orchestr8-{host}", f"--tls-server-name={NAME}", path="/orchestr8/v1/masters")
        assert json.loads(status)["answeredBy"] == host
    assert cluster.cli(floating, "dashboard").startswith(f"{SERVER}/ui/")
    cluster.inside(lambda: socket.create_connection((ADDRESS, RPC_PORT), 30).close())
    report = json.loads(cluster.cli("doctor", "--all", "--json", check=False, timeout_seconds=120))
    checks = [check for host in report["hosts"] for check in host["checks"] if check["name"] == "API address"]
    assert [check["value"].partition(" on ")[0] for check in checks] == [ADDRESS] * 3


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        (["10.77.0.1"], "already in use by another device"),
        (["10.78.0.100", "--timeout=1s"], "previous settings were restored"),
    ],
)
def test_bad_address_leaves_the_working_one(cluster: Cluster, floating: str, arguments: list[str], why: str) -> None:
    before = cluster.api.get(SETTINGS)["spec"]
    with pytest.raises(LabFailed, match=why):
        cluster.cli(floating, "cluster", "set-address", "--name=other.example.org", *arguments)
    assert cluster.api.get(SETTINGS)["spec"] == before
    get(cluster, floating)


def test_kubectl_and_the_dashboard_survive_a_power_cut_of_the_announcing_leader(
    cluster: Cluster, floating: str
) -> None:
    first, cookies = announcer(cluster), str(cluster.lab.directory / "cookies")
    make_leader(cluster, first)
    curl = ["curl", "-sfk", "-b", cookies, "-c", cookies]
    code = cluster.cli(floating, "dashboard").strip().partition("login=")[2]
    key = json.loads(cluster.lab.outside([*curl, "-XPOST", "-H", f"orchestr8-login: {code}", f"{SERVER}/ui/login"]))[
        "key"
    ]
    cluster.lab[first].power_off()
    wait_moved(cluster, first)
    get(cluster, floating)
    assert "NodeList" in cluster.lab.outside([*curl, "-H", f"Authorization: Session {key}", f"{SERVER}/api/v1/nodes"])
    cluster.repair()
    wait_for_one_responder(cluster)


def test_partitioned_announcer_yields_and_only_one_host_responds_after_it_returns(
    cluster: Cluster, floating: str
) -> None:
    first = announcer(cluster)
    for other in set(HOSTS) - {first}:
        cluster.lab.cut(first, other)
    wait_moved(cluster, first)
    old_mac = mac(cluster, first)
    until(f"{first} yields", lambda: responders(cluster), holds=lambda macs: len(macs) == 1 and old_mac not in macs)
    get(cluster, floating)
    cluster.repair()
    wait_for_one_responder(cluster)
    get(cluster, floating)


def test_address_leads_to_the_last_master_without_a_quorum(cluster: Cluster, floating: str) -> None:
    wait_for_one_responder(cluster)
    survivor = min(set(HOSTS) - {announcer(cluster)})
    for host in HOSTS:
        cluster.kill(host, "master")
    cluster.start_master(survivor)
    cluster.lab.outside(["ip", "neigh", "flush", "to", ADDRESS])
    status = json.loads(get(cluster, floating, path="/orchestr8/v1/masters"))
    assert (status["answeredBy"], status["quorum"]) == (survivor, False)


def test_unset_releases_the_address_and_then_the_name(cluster: Cluster, floating: str) -> None:
    """This test comes last, because it removes the address that the others share."""
    first = cluster.masters[0]
    cluster.cli(floating, "cluster", "unset-address")
    until("no host responds", lambda: responders(cluster), holds=lambda macs: not macs)
    until(
        "the forwarding rules are removed",
        lambda: "".join(host.run(["nft", "list", "ruleset"]).stdout for host in cluster.workers),
        holds=lambda rules: ADDRESS not in rules,
    )
    get(cluster, floating, "--context=orchestr8-b")

    named = first.run([ORCHESTR8, "kubeconfig"]).stdout
    assert yaml.safe_load(named)["clusters"][0]["cluster"]["server"] == f"https://{NAME}:{API_PORT}"
    first.run(["sh", "-c", f"echo {first.ip} {NAME} >>/etc/hosts; cat >/root/named"], input=named)
    cluster.cli("cluster", "unset-address", "--name", NAME.upper())
    until(
        "the certificate no longer has the name",
        lambda: first.run([KUBECTL, "--kubeconfig=/root/named", "get", "--raw", "/readyz"], check=False).stderr,
        holds=lambda error: f"not {NAME}" in error,
    )
    assert "Ready" in first.run([ORCHESTR8, "--kubeconfig=/root/named", "get", "nodes"]).stdout
