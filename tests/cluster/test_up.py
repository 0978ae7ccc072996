"""Tests of a single host without systemd: `orchestr8 up`, then the example."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import yaml

from tests.cluster.api import until
from tests.cluster.conftest import MakeLab
from tests.cluster.lab import Host

THEIRS = """\
clusters: [{name: kind-a, cluster: {server: "https://127.0.0.1:40001"}}]
contexts: [{name: kind-a, context: {cluster: kind-a, user: kind-a}}]
current-context: kind-a
users: [{name: kind-a, user: {token: t}}]
"""
ORCHESTR8, KUBECTL = (str(Path(sys.executable).parent / name) for name in ("orchestr8", "kubectl"))


def test_quick_start_runs_the_example_on_one_host(lab_of: MakeLab) -> None:
    with lab_of("h1") as lab:
        host = lab["h1"]

        def orchestr8(*arguments: str) -> str:
            return host.run([ORCHESTR8, *arguments], check=False, timeout_seconds=120).stdout

        host.write("/root/.kube/config", THEIRS)
        with (lab.directory / "up.log").open("wb") as log:
            process = host.popen([ORCHESTR8, "up"], stdout=log, stderr=log)
        until(
            "`up` is ready",
            (lab.directory / "up.log").read_text,
            holds=lambda log: "orchestr8 is ready" in log,
            seconds=90,
        )
        nodes = ("get", "nodes", "--context=orchestr8")
        until("the node is ready", lambda: orchestr8(*nodes), holds=lambda text: " Ready " in text)
        kubeconfig = yaml.safe_load(host.run(["cat", "/root/.kube/config"]).stdout)
        assert [each["name"] for each in kubeconfig["contexts"]] == ["orchestr8", "kind-a"]
        assert kubeconfig["current-context"] == "kind-a"
        assert "orchestr8 kubectl config use-context orchestr8\n" in (lab.directory / "up.log").read_text()
        host.run([KUBECTL, "config", "use-context", "orchestr8"])
        assert f"server: https://{host.ip}:6443" in orchestr8("kubeconfig")
        assert f"orchestr8 join {host.ip}:7443 o8." in orchestr8("token", "create")
        file = lab.directory / "web.yaml"
        file.write_text(orchestr8("example"))
        assert "rolled out: 3 of 3 available" in orchestr8("apply", "-f", str(file), "--wait")
        curl = "curl -sS --max-time 5 http://$(hostname -I | cut -d' ' -f1):30080/"
        assert curl.partition("http")[2] in file.read_text()
        names = {pod.split("/")[1] for pod in orchestr8("get", "pods", "-o", "name").split()}
        _wait_for_node_port(host, curl)
        until(  # the node loads the last pod's endpoint shortly after the rollout has finished
            "all pods respond",
            lambda: {host.run(["sh", "-c", curl]).stdout.split()[3] for _ in range(20)},
            holds=lambda answered: answered == names,
        )
        host.run(["ip", "address", "flush", "dev", "eth0"])  # before the host gets another address
        assert " Ready " in orchestr8("get", "nodes")
        _change_address(host)
        _wait_for_node_port(host, curl)
        process.terminate()
        assert process.wait(timeout=30) == 0
        left = json.loads(host.run(["podman", "ps", "--format=json"]).stdout)
        assert len(left) >= len(names), "the pods stopped with the process"


def _wait_for_node_port(host: Host, curl: str) -> None:
    until("the node port responds", lambda: host.run(["sh", "-c", curl], check=False).stdout, holds=bool)


def _change_address(host: Host) -> None:
    """Check that the node, the API endpoints and the API's certificate follow the new address."""
    address = "10.77.0.99"
    host.run(["ip", "address", "add", f"{address}/24", "dev", "eth0"])

    def kubectl(*arguments: str) -> str:
        return host.run([KUBECTL, "--context=orchestr8", *arguments], check=False).stdout

    query = "jsonpath={.items[*].status.addresses[?(@.type=='InternalIP')].address}"
    until("the node has the new address", lambda: kubectl("get", "nodes", "-o", query), holds=lambda ip: ip == address)
    until(
        "pods reach the API at the new address",
        lambda: kubectl("get", "endpoints", "kubernetes", "-o", "jsonpath={.subsets[*].addresses[*].ip}"),
        holds=lambda ip: ip == address,
    )
    until(
        "the API at the new address lists the node as ready",
        lambda: kubectl(f"--server=https://{address}:6443", "get", "nodes"),
        holds=lambda text: " Ready " in text,
    )
    assert f"orchestr8 join {address}:7443 o8." in host.run([ORCHESTR8, "token", "create"]).stdout
