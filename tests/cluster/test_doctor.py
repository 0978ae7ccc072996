"""Tests that `orchestr8 doctor` finds real faults on hosts, and that the commands it prints fix them."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from tests.cluster import containers
from tests.cluster.api import NODES, until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.conftest import MakeLab
from tests.cluster.faults.shim import Shim
from tests.cluster.firewalls import rules
from tests.cluster.lab import Host
from tests.support.cluster.worker_faults import broken_podman
from tests.support.problems.advice import fixes

pytestmark = pytest.mark.three_masters

SETTINGS = "/apis/orchestr8.io/v1/clustersettings"
Report = dict[str, Any]


def check_cluster(cluster: Cluster) -> Report:
    return cluster.api.at(cluster.masters[0].ip).request("POST", "/orchestr8/v1/doctor", timeout_seconds=60)


def check_host(host: Host, *words: str, prefix: tuple[str, ...] = ()) -> tuple[int, Report]:
    done = host.run([*prefix, ORCHESTR8, "doctor", "--json", *words], check=False)
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout)


def failures(report: Report) -> dict[tuple[str, str], dict[str, Any]]:
    """Return the failures by reason and affected object, ignoring SlowDisk, which a busy machine can cause."""
    of_cluster = (each for each in report["problems"] if not each["outage"])
    found = (each for each in of_cluster if each["severity"] == "failure" and each["reason"] != "SlowDisk")
    return {(each["reason"], each["hurts"]): each for each in found}


def failures_when(cluster: Cluster, *expected: tuple[str, str]) -> dict[tuple[str, str], dict[str, Any]]:
    wanted = set(expected)
    return until(
        f"doctor finds {wanted}",
        lambda: failures(check_cluster(cluster)),
        holds=lambda found: set(found) == wanted,
        seconds=90,
    )


def as_client(cluster: Cluster, line: str, kubeconfig: object = None) -> subprocess.CompletedProcess[str]:
    """Run a shell command on the segment, outside the hosts."""
    path, home = f"{os.path.dirname(ORCHESTR8)}:{os.environ['PATH']}", cluster.lab.directory / "client"
    environment = ["env", f"KUBECONFIG={kubeconfig or cluster.kubeconfig}", f"HOME={home}", f"PATH={path}"]
    command = cluster.lab.outside_command([*environment, "sh", "-c", line])
    return subprocess.run(command, capture_output=True, text=True, timeout=90, check=False)


def apply_remedy(cluster: Cluster, problem: dict[str, Any]) -> None:
    """Run the remedy exactly as printed, on the hosts that the problem names or else as a client."""
    for name in problem["hosts"]:
        cluster.lab[name].run(["sh", "-ec", problem["remedy"]])
    if not problem["hosts"]:
        done = as_client(cluster, problem["remedy"])
        assert done.returncode == 0, done.stderr


def overlay_when(cluster: Cluster, field: str, value: object) -> None:
    until(
        f"all nodes have {field} {value}",
        lambda: {node["status"]["overlay"].get(field) for node in cluster.api.items(NODES)},
        holds=lambda seen: seen == {value},
        seconds=60,
    )


@pytest.fixture
def over_vxlan(cluster: Cluster) -> Iterator[None]:
    before = cluster.api.items(NODES)[0]["status"]["overlay"]
    cluster.cli("patch", "clustersettings", "cluster", "--type=merge", "-p", '{"spec":{"network":{"overlay":"vxlan"}}}')
    overlay_when(cluster, "mode", "vxlan")
    yield
    cluster.lab.heal()
    cluster.api.request("DELETE", f"{SETTINGS}/cluster")
    overlay_when(cluster, "mode", before["mode"])
    overlay_when(cluster, "mtu", before["mtu"])


def test_healthy_cluster_passes_and_only_admins_can_run_doctor(cluster: Cluster) -> None:
    failures_when(cluster)
    done = as_client(cluster, "orchestr8 doctor --all")
    rows = {line.partition("   ")[0]: line.partition("   ")[2].split() for line in done.stdout.splitlines()}
    assert rows["CHECK"] == ["m1", "m2", "m3", "w1", "w2"], done.stdout + done.stderr
    assert rows["podman API"] == ["-", "-", "-", "responding", "responding"]
    assert rows["podman"][3] == cluster.workers[0].run(["podman", "--version"]).stdout.split()[-1]
    assert rows["tcp 6443"] == rows["tcp 7443"] == ["12", "of", "12", "open"]
    assert rows["tcp 10250"] == ["6", "of", "6", "open"]
    assert rows["MTU found"][:3] == ["2", "of", "2"]
    viewer = cluster.lab.directory / "viewer.kubeconfig"
    viewer.write_text(cluster.masters[0].run([ORCHESTR8, "kubeconfig", "--viewer", "vera"]).stdout)
    assert as_client(cluster, "orchestr8 doctor --all", viewer).returncode == 5


@fixes("PortClosed", "FirewallClosesPort", "LargePacketsLost")
def test_blocked_ports_and_a_small_mtu_are_found_and_fixed(cluster: Cluster, over_vxlan: None) -> None:
    m2, w2 = cluster.lab["m2"], cluster.lab["w2"]
    with rules([m2], "-A INPUT -p tcp --dport 6443 -j DROP"), rules([w2], "-A INPUT -p udp --dport 4789 -j DROP"):
        # The node also detects the rule in its own firewall.
        expected = [("PortClosed", "master m2"), ("OverlayCut", "node w1")]
        found = failures_when(cluster, *expected, ("FirewallClosesPort", "node w2"))
        assert "port 6443/tcp (its API) from m1, m3, w1, w2" in found[expected[0]]["cause"]
        with rules([cluster.lab["w1"]]):
            apply_remedy(cluster, found["FirewallClosesPort", "node w2"])
            failures_when(cluster, expected[0])
            for each in expected:
                apply_remedy(cluster, found[each])
            cluster.lab.fault("w2", "udp dport 4789 meta length > 1400 counter drop")
            found = failures_when(cluster, ("LargePacketsLost", "node w1"), ("LargePacketsLost", "node w2"))
    assert "packets of 1450 bytes are lost, 13" in found["LargePacketsLost", "node w1"]["cause"]
    apply_remedy(cluster, found["LargePacketsLost", "node w1"])
    failures_when(cluster)
    assert cluster.lab.fault_packets("w2") > 0


def test_clock_skew_and_dead_podman_are_found_remotely(cluster: Cluster) -> None:
    w1, shim = cluster.lab["w1"], Shim(cluster.lab.directory, "doctor-clock")
    cluster.stop("w2", "worker")
    cluster.programs["w2"] = [*shim.prefix, ORCHESTR8]
    cluster.start_worker("w2")
    try:
        cluster.wait_nodes()
        shim.wrong_clock(600)
        service_pid = containers.podman_service_pid(w1)
        with broken_podman(w1):
            os.kill(service_pid, signal.SIGKILL)
            found = failures_when(cluster, ("ClockSkew", "cluster"), ("RuntimeNotReady", "node w1"))
        assert found["ClockSkew", "cluster"]["hosts"] == ["w2"]
        assert found["RuntimeNotReady", "node w1"]["remedy"].startswith("podman info")
    finally:
        del cluster.programs["w2"]
        cluster.stop("w2", "worker")


@fixes("NoForwarding")
def test_a_worker_without_any_master_checks_itself(cluster: Cluster) -> None:
    w1 = cluster.lab["w1"]

    def without_forwarding() -> dict[tuple[str, str], dict[str, Any]]:
        w1.run(["sysctl", "-w", "net.ipv4.ip_forward=0"])  # repeated in case the worker restores it first
        return failures(check_host(w1)[1])

    found = until(
        "doctor reports NoForwarding", without_forwarding, holds=lambda found: ("NoForwarding", "node w1") in found
    )
    apply_remedy(cluster, found["NoForwarding", "node w1"])
    assert w1.run(["sysctl", "-n", "net.ipv4.ip_forward"]).stdout == "1\n"
    cluster.stop("w1", "worker")
    cluster.lab.isolate("w1")
    exit_code, report = check_host(w1)
    assert exit_code == 11
    assert set(failures(report)) == {("NotRunning", "node w1")} | {
        ("PortClosed", f"master {each.ip}") for each in cluster.masters
    }
    until(  # w2 may still be starting after an earlier test
        "w1 is the only host that is not checked",
        lambda: [each["name"] for each in check_cluster(cluster)["hosts"] if each["notChecked"]],
        holds=lambda names: names == ["w1"],
        seconds=90,
    )


def test_slow_disk_is_a_failure_only_on_a_configured_master(lab_of: MakeLab) -> None:
    with lab_of("h1") as lab:
        host, shim = lab["h1"], Shim(lab.directory, "disk")
        shim.slow_fsync(300)
        exit_code, report = check_host(host, prefix=tuple(shim.prefix))
        assert (exit_code, report["hosts"][0]["roles"]) == (1, ["master", "node"])
        assert "SlowDisk" in [each["reason"] for each in report["problems"]]
        assert host.run(["test", "-e", "/var/lib/orchestr8"], check=False).returncode == 1, "doctor changed the host"
        host.run([ORCHESTR8, "master", "init", f"--address={host.ip}"])
        exit_code, report = check_host(host, prefix=tuple(shim.prefix))
        failed = {each["reason"] for each in report["problems"] if each["severity"] == "failure" and not each["outage"]}
        assert (exit_code, failed) == (11, {"SlowDisk", "NotRunning", "NoMasterAnswers"})
