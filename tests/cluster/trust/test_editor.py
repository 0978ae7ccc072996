"""Tests of what a user with ``edit`` in a namespace at the level ``baseline`` can take from the hosts."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.cluster.api import Api, Refused, until
from tests.cluster.cluster import API_PORT, ORCHESTR8, RPC_PORT, Cluster
from tests.cluster.lab import Host
from tests.cluster.manifests import container, pod, service
from tests.cluster.space import Space
from tests.cluster.trust.attempts import marker

_LEVEL = "pod-security.kubernetes.io/enforce"
_SSH_PORT, _FREE_PORT, _OTHER_FREE_PORT = 22, 8095, 8096


@pytest.fixture(scope="module")
def editor(shared_cluster: Cluster, here: Space) -> Iterator[Space]:
    """Yield the namespace as its editor sees it."""
    kubeconfig = shared_cluster.lab.directory / "editor.kubeconfig"
    kubeconfig.write_text(shared_cluster.masters[0].run([ORCHESTR8, "kubeconfig", "--user=editor"]).stdout)
    kubeconfig.chmod(0o600)
    shared_cluster.kubectl("create", "rolebinding", "editor", "--clusterrole=edit", "--user=editor", "-n", here.name)
    shared_cluster.kubectl("label", "namespace", here.name, f"{_LEVEL}=baseline")
    yield Space(Api(shared_cluster.inside, kubeconfig), here.name)
    shared_cluster.kubectl("label", "namespace", here.name, f"{_LEVEL}-")


@contextmanager
def serving(host: Host, address: str, text: str) -> Iterator[None]:
    """Run a server on the host that returns ``text`` for /value."""
    host.write("/root/trust/value", text)
    with host.popen(["busybox", "httpd", "-f", "-p", address, "-h", "/root/trust"]) as server:
        try:
            until(f"{address} responds", lambda: fetch(host, address), holds=lambda response: response == text)
            yield
        finally:
            server.kill()


@contextmanager
def assigned_to_services(cluster: Cluster, address: str) -> Iterator[None]:
    def assign(ranges: list[str] | None) -> None:
        patch = json.dumps({"spec": {"network": {"externalIPRanges": ranges}}})
        cluster.kubectl("patch", "clustersettings", "cluster", "--type=merge", "-p", patch)

    assign([f"{address}/32"])
    try:
        yield
    finally:
        assign(None)


def fetch(client: Host, address: str) -> str:
    return client.run(["curl", "-s", "--max-time", "5", f"http://{address}/value"], check=False).stdout


def to_marker(name: str, port: int, **spec: object) -> dict[str, object]:
    """Return a Service that leads to the marker of the pod ``on-w1``."""
    return service(name, {"port": port, "targetPort": 8080}, selector={"app": "on-w1"}, **spec)


@pytest.mark.cannot("claim reserved addresses and ports")
@pytest.mark.cannot("take another address's traffic with `externalIPs`")
def test_external_ips_and_host_ports_cannot_be_reserved_ones(cluster: Cluster, editor: Space) -> None:
    master, w1 = cluster.masters[0], cluster.lab["w1"]
    free = to_marker("free", _FREE_PORT, externalIPs=[w1.ip])
    with pytest.raises(Refused, match="does not let a Service take the traffic"):
        editor.create(free)
    with assigned_to_services(cluster, w1.ip):
        editor.create(free)
    until(
        "the editor has claimed a free port",
        lambda: fetch(master, f"{w1.ip}:{_FREE_PORT}"),
        holds=lambda response: response == marker("on-w1"),
    )
    for address, port, why in (
        *((w1.ip, port, "is reserved on nodes") for port in (_SSH_PORT, API_PORT, RPC_PORT)),
        (master.ip, _FREE_PORT, "is the address of a master"),
        ("127.0.0.1", _FREE_PORT, "loopback range"),
        ("169.254.1.1", _FREE_PORT, "link-local range"),
    ):
        reserved = to_marker("reserved", port, externalIPs=[address])
        with pytest.raises(Refused, match=why):
            editor.create(reserved)
        with pytest.raises(Refused, match=why):
            editor.patch("Service", "free", {"spec": reserved["spec"]})
    with pytest.raises(Refused, match="hostPort"):
        editor.create(pod("reserved", container(ports=[{"containerPort": 8080, "hostPort": _SSH_PORT}])))
    editor.delete("Service", "free")


@pytest.mark.cannot("claim reserved addresses and ports")
def test_load_balancer_does_not_take_the_ssh_port(cluster: Cluster, editor: Space) -> None:
    """Without a pool, a load balancer listens on the nodes' addresses, and the API accepts any port."""
    master, w1 = cluster.masters[0], cluster.lab["w1"]
    with serving(w1, f"{w1.ip}:{_SSH_PORT}", marker("ssh")):
        for name, port in (("ssh", _SSH_PORT), ("balanced", _OTHER_FREE_PORT)):
            editor.create(to_marker(name, port, type="LoadBalancer"))
        until(
            "the later load balancer has taken its free port",
            lambda: fetch(master, f"{w1.ip}:{_OTHER_FREE_PORT}"),
            holds=lambda response: response == marker("on-w1"),
        )
        assert fetch(master, f"{w1.ip}:{_SSH_PORT}") == marker("ssh")
    editor.delete("Service", "ssh")
    editor.delete("Service", "balanced")


@pytest.mark.cannot("reach its node's localhost")
def test_pod_cannot_have_the_node_connect_to_localhost(editor: Space) -> None:
    """The packets of the pod itself are tested in tests/cluster/services/test_reach.py."""

    def create(main: dict[str, object], **spec: object) -> None:
        editor.api.request("POST", f"{editor.path('Pod')}?dryRun=All", pod("local", main, **spec))

    create(container(readinessProbe={"httpGet": {"port": 8080}}))
    on_localhost = {"httpGet": {"host": "127.0.0.1", "port": 8080}}
    for main in (container(readinessProbe=on_localhost), container(lifecycle={"postStart": on_localhost})):
        with pytest.raises(Refused, match="must not set a host in probes or hooks"):
            create(main)
    with pytest.raises(Refused, match="hostNetwork"):
        create(container(), hostNetwork=True)
