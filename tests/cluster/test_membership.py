"""Tests of adding, removing, replacing and readdressing masters, and of recovery from a single survivor.

The tests run in order on one dedicated cluster. It starts with m1, m2, m3 and a worker, and m4 and m5 join later. One
pod runs throughout and must not be disturbed.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from tests.cluster.api import Refused, Unreachable, until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.conftest import MakeLab
from tests.cluster.lab import registry
from tests.cluster.lab.segment import PREFIX
from tests.cluster.manifests import config_map, pod
from tests.cluster.space import Space

pytestmark = [pytest.mark.slow, pytest.mark.three_masters]

_HOSTS = ("m1", "m2", "m3", "m4", "m5", "w1")
_CLI_POLL_SECONDS = 0.3  # each poll starts a process, which competes with the masters for CPU


@pytest.fixture(scope="module")
def grown(session_lab_of: MakeLab) -> Iterator[Cluster]:
    with session_lab_of(*_HOSTS, registry=True) as lab, Cluster(lab, _HOSTS[:3], _HOSTS[-1:]) as cluster:
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        yield cluster


@pytest.fixture(scope="module")
def container_id(grown: Cluster) -> str:
    """Return the container id of the pod that runs throughout."""
    space = Space(grown.api, "default")
    space.create(pod("p"))
    return _container(space.pod_when("p", "runs", lambda pod: pod["status"].get("phase") == "Running"))


@pytest.fixture
def cluster(grown: Cluster, container_id: str) -> Iterator[Cluster]:
    """Yield the cluster with all voters healthy. Check afterwards that the pod is undisturbed and writes work."""
    healthy(grown)
    yield grown
    now = healthy(grown)
    result = client(grown, "get", "pod/p", "-o", "json")
    assert _container(json.loads(result.stdout)) == container_id
    applied = client(grown, "apply", "-f", "-", stdin=json.dumps(config_map("c", at=str(now["revision"]))))
    assert "configmap/c" in applied.stdout


def test_learner_becomes_a_voter_despite_leader_failures(cluster: Cluster) -> None:
    address = cluster.lab["m4"].ip
    first = cluster.leader()
    adding = cluster.lab.popen_outside(_argv(cluster, ORCHESTR8, "master", "add", "m4", address))
    cluster.kill(first, "master")
    assert adding.wait(timeout=60) in (0, 6, 8), "expected success, Unavailable or OutcomeUnknown"
    line = until("m4 is added", lambda: client(cluster, "master", "add", "m4", address, check=False), holds=_succeeded)
    wait_roles(cluster, "m4 is a learner", lambda by_master: by_master.get("m4") == "learner")
    assert "m4 was added but has not joined yet" in client(cluster, "status").stderr
    cluster.start_master(first)
    healthy(cluster, voters={"m1", "m2", "m3"})
    cluster.join("m4", line.stdout)
    cluster.start_master("m4")
    second = cluster.leader()
    cluster.kill(second, "master")
    wait_roles(cluster, "m4 votes", lambda by_master: by_master.get("m4") in ("voter", "leader"))
    assert "4 voting masters tolerate no more failures than 3" in client(cluster, "status").stderr
    cluster.start_master(second)
    healthy(cluster, voters={"m1", "m2", "m3", "m4"})


def test_demote_promote_transfer_leadership_and_remove(cluster: Cluster) -> None:
    client(cluster, "master", "revoke-vote", "m4")
    wait_roles(cluster, "m4 is a learner", lambda by_master: by_master.get("m4") == "learner")
    refused = client(cluster, "master", "transfer-leadership", "--to", "m4", check=False)
    assert refused.returncode == 4 and "orchestr8 master grant-vote m4" in refused.stderr
    client(cluster, "master", "grant-vote", "m4")
    healthy(cluster, voters={"m1", "m2", "m3", "m4"})  # m4 must know that it votes: a transfer has only one second
    assert "m4 is the leader" in client(cluster, "master", "transfer-leadership", "--to", "m4").stdout
    before = healthy(cluster)
    assert before["leader"] == "m4"
    client(cluster, "master", "remove", "m4")
    wait_roles(cluster, "m4 is removed", lambda by_master: set(by_master) == {"m1", "m2", "m3"})
    settled = healthy(cluster)
    # Restart the removed master with its old disk and certificate.
    _stop(cluster, "m4")
    cluster.start_master("m4")
    alone = cluster.lab["m4"].ip
    warnings = until(
        "m4 reports its removal", lambda: _status_at(cluster, alone), holds=lambda warnings: "not a member" in warnings
    )
    assert "warning" in warnings
    after = healthy(cluster)
    assert (after["term"], after["leader"]) == (settled["term"], settled["leader"]), (
        "the removed master caused an election"
    )
    _stop(cluster, "m4")


def test_removal_that_would_lose_quorum_is_rejected(cluster: Cluster) -> None:
    cluster.kill("m3", "master")
    until(
        "the status reports m3", lambda: client(cluster, "status").stderr, holds=lambda stderr: "master m3 " in stderr
    )
    other = "m1" if cluster.leader() == "m2" else "m2"
    refused = client(cluster, "master", "remove", other, check=False)
    assert refused.returncode == 4 and "not a majority" in refused.stderr and "m3" in refused.stderr
    assert set(roles(cluster)) == {"m1", "m2", "m3"}
    cluster.start_master("m3")


def test_a_dead_master_is_replaced_by_a_new_host(cluster: Cluster) -> None:
    cluster.kill("m3", "master")
    until("another master leads", cluster.leader, holds=lambda name: name != "m3", seconds=60)
    client(cluster, "master", "remove", "m3")
    line = client(cluster, "token", "create", "--role=master", f"--address={cluster.lab['m1'].ip}:7443").stdout
    cluster.join("m5", line.replace("--name NAME", "--name m5"))
    cluster.start_master("m5")
    healthy(cluster, voters={"m1", "m2", "m5"})


def test_all_masters_change_their_addresses_one_after_another(cluster: Cluster) -> None:
    for number, name in enumerate(("m1", "m2", "m5"), start=201):
        host, new = cluster.lab[name], f"{PREFIX}.{number}"
        _stop(cluster, name)
        host.run(["ip", "address", "add", f"{new}/24", "dev", "eth0"])
        host.run(["ip", "address", "delete", f"{host.ip}/24", "dev", "eth0"])
        # deleting a primary address also deletes its secondaries
        host.run(["ip", "address", "add", f"{new}/24", "dev", "eth0"], check=False)
        host.write("/etc/orchestr8/master.d/90-address.toml", f'[master]\naddress = "{new}"\n')
        cluster.start_master(name)
        until(
            f"{name} is listed at {new}",
            lambda: {each["name"]: each["address"] for each in listed(cluster)["masters"]},
            holds=lambda addresses, name=name, new=new: addresses[name] == f"{new}:7443",  # type: ignore[misc]
            seconds=60,
            step=_CLI_POLL_SECONDS,
        )
        healthy(cluster)
    # None of the addresses in the kubeconfig or the worker's settings exist now, so both have learned the new ones.
    until(
        "w1 is ready",
        lambda: client(cluster, "get", "nodes", "--no-headers").stdout.split()[:2],
        holds=lambda columns: columns == ["w1", "Ready"],
        step=_CLI_POLL_SECONDS,
    )
    written = cluster.lab["m1"].run([ORCHESTR8, "kubeconfig"]).stdout
    assert all(f"https://{PREFIX}.{number}:6443" in written for number in (201, 202, 203))
    cluster.kubeconfig.write_text(written)


def test_survivor_of_three_masters_recovers_in_a_new_epoch(cluster: Cluster) -> None:
    for name in ("m2", "m5"):
        cluster.kill(name, "master")
    survivor = cluster.lab["m1"]
    running = survivor.run([ORCHESTR8, "master", "recover", "--yes"], check=False)
    assert running.returncode == 2 and "systemctl stop orchestr8-master" in running.stderr
    _stop(cluster, "m1")
    output = survivor.run([ORCHESTR8, "master", "recover", "--lost", "m2,m5"]).stdout
    assert "May be lost: any write that m2 and m5 acknowledged" in output and "m1 is now the only voter" in output
    cluster.start_master("m1")
    alone = healthy(cluster, voters={"m1"})
    assert alone["epoch"] == 1
    # A lost master restarts with its old data. It is rejected, and gets a fresh copy once it is added again.
    cluster.start_master("m2")
    until(
        "m2 reports that it was replaced",
        lambda: _status_at(cluster, f"{PREFIX}.202"),
        holds=lambda output: "master m2 was replaced" in output and "epoch 1" in output,
    )
    now = healthy(cluster, voters={"m1"})
    assert (now["term"], now["leader"]) == (alone["term"], "m1")
    client(cluster, "master", "add", "m2", f"{PREFIX}.202")
    healthy(cluster, voters={"m1", "m2"})
    line = client(cluster, "master", "add", "m3", cluster.lab["m3"].ip).stdout
    cluster.join("m3", f"{line.strip()} --force")
    cluster.start_master("m3")
    healthy(cluster, voters={"m1", "m2", "m3"})


def healthy(cluster: Cluster, voters: set[str] | None = None) -> dict[str, Any]:
    """Wait until all voters (exactly ``voters``, if given) are connected and caught up. Return the list."""

    def holds(listing: dict[str, Any]) -> bool:
        masters = [each for each in listing["masters"] if each["role"] != "learner"]
        connected = all(each["connected"] for each in masters)  # a master that was just killed has a recent contact too
        recent = all(each["lastContactSeconds"] is not None and each["lastContactSeconds"] < 2 for each in masters)
        caught_up = all(each["lagEntries"] == 0 for each in masters)
        expected = voters is None or {each["name"] for each in masters} == voters
        return bool(listing["quorum"]) and connected and recent and caught_up and expected

    return until("all voters are healthy", lambda: listed(cluster), holds=holds, seconds=60, step=_CLI_POLL_SECONDS)


def listed(cluster: Cluster) -> dict[str, Any]:
    result = client(cluster, "master", "list", "-o", "json", check=False)
    if result.returncode:
        raise Refused(result.returncode, result.stderr)
    listing: dict[str, Any] = json.loads(result.stdout)
    return listing


def roles(cluster: Cluster) -> dict[str, str]:
    return {each["name"]: each["role"] for each in listed(cluster)["masters"]}


def wait_roles(cluster: Cluster, what: str, holds: Callable[[dict[str, str]], bool]) -> None:
    """Wait for the masters' roles. A follower lists its own copy, which may not have the latest change yet."""
    until(what, lambda: roles(cluster), holds=holds, seconds=60, step=_CLI_POLL_SECONDS)


def client(
    cluster: Cluster, *words: str, check: bool = True, stdin: str | None = None
) -> subprocess.CompletedProcess[str]:
    """Run `orchestr8 ...` as the administrator, on the segment."""
    command = cluster.lab.outside_command(_argv(cluster, ORCHESTR8, *words))
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=60)
    assert not check or done.returncode == 0, f"{' '.join(words)}: {done.returncode}\n{done.stdout}{done.stderr}"
    return done


def _argv(cluster: Cluster, *words: str) -> list[str]:
    home = cluster.lab.directory / "client"
    return ["env", f"KUBECONFIG={cluster.kubeconfig}", f"HOME={home}", *words]


def _status_at(cluster: Cluster, ip: str) -> str:
    """Return the warnings, or the error, from the master at this address."""
    try:
        status = cluster.api.at(ip).get("/orchestr8/v1/status")
    except Unreachable as error:  # includes the error from a replaced master
        return str(error)
    return "".join(f"warning: {each}\n" for each in status["warnings"])


def _stop(cluster: Cluster, name: str) -> None:
    process = cluster.processes.pop(f"{name}-master")
    if process.poll() is None:
        process.terminate()
    process.wait(timeout=20)


def _succeeded(done: subprocess.CompletedProcess[str]) -> bool:
    return done.returncode == 0


def _container(pod: dict[str, Any]) -> str:
    return str(pod["status"]["containerStatuses"][0]["containerID"])
