"""Tests of DNS and network policies in pods of a full cluster, including while all masters are down."""

from __future__ import annotations

import re
from typing import Any

import pytest

from tests.cluster.api import is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import container, pod, service, stateful_set, web_container
from tests.cluster.space import Space

KUBERNETES_NAMES = "names.svc.cluster.local"


@pytest.fixture(scope="module")
def pods(here: Space) -> Space:
    """Run ``client`` on w1, ``web`` behind a Service on w2, and two ``db`` pods behind a headless Service."""
    here.create(
        pod("client", nodeSelector={"kubernetes.io/hostname": "w1"}),
        pod("web", web_container(), nodeSelector={"kubernetes.io/hostname": "w2"}),
        service("web", {"name": "http", "port": 80, "targetPort": 8080}),
        stateful_set("db", replicas=2),
        service("db", {"name": "sql", "port": 5432}, clusterIP="None"),
        service("outside", type="ExternalName", externalName=f"web.{KUBERNETES_NAMES}", selector=None, ports=None),
    )
    for name in ("client", "web", "db-0", "db-1"):
        here.pod_when(name, "is live", is_live)
    here.backends_when("db", {_ip(here, "db-0"), _ip(here, "db-1")})
    here.backends_when("web", {_ip(here, "web")})
    return here


def _ip(space: Space, name: str) -> str:
    output: str = space.get("Pod", name)["status"]["podIP"]
    return output


def look_up(cluster: Cluster, name: str, kind: str = "a") -> set[str]:
    """Return the data that nslookup prints for ``name`` in the pod ``client``, with the pod's own resolv.conf."""
    command = ("exec", "-n", "names", "client", "--", "nslookup", f"-type={kind}", name)
    text = cluster.kubectl(*command, check=False).partition("\n\n")[2]
    output = re.findall(r"Address: (\S+)|service = ([^\n]+)|name = (\S+)|canonical name = (\S+)", text)
    return {part.strip() for each in output for part in each if part}


def fetch(cluster: Cluster, address: str, *, seconds: int = 2) -> bool:
    """Return whether ``client`` reaches the address. A request that must succeed needs a longer timeout."""
    command = ("exec", "-n", "names", "client", "--", "timeout", str(seconds), "wget", "-q", "-O", "-")
    return "ok" in cluster.kubectl(*command, f"http://{address}:8080/healthz", check=False)


@pytest.mark.conformance("DNS, cluster", "DNS, resolve the hostname", "DNS, resolve the subdomain", "DNS, services")
def test_pods_resolve_service_statefulset_srv_and_ptr_records(cluster: Cluster, pods: Space) -> None:
    web, db_0, db_1 = pods.address("web"), _ip(pods, "db-0"), _ip(pods, "db-1")

    def answers(name: str, kind: str, wanted: set[str]) -> None:
        until(f"{name} is {wanted}", lambda: look_up(cluster, name, kind), holds=lambda answer: answer >= wanted)

    answers(f"web.{KUBERNETES_NAMES}", "a", {web})
    answers(f"db.{KUBERNETES_NAMES}", "a", {db_0, db_1})
    answers(f"db-1.db.{KUBERNETES_NAMES}", "a", {db_1})
    answers(f"_http._tcp.web.{KUBERNETES_NAMES}", "srv", {f"0 100 80 web.{KUBERNETES_NAMES}"})
    answers(f"_sql._tcp.db.{KUBERNETES_NAMES}", "srv", {f"0 50 5432 db-0.db.{KUBERNETES_NAMES}"})
    answers(f"{'.'.join(reversed(db_0.split('.')))}.in-addr.arpa", "ptr", {f"db-0.db.{KUBERNETES_NAMES}"})
    answers("kubernetes.default.svc.cluster.local", "a", {"10.96.0.1"})
    answers(f"outside.{KUBERNETES_NAMES}", "a", {f"web.{KUBERNETES_NAMES}", web})


def test_pod_reaches_the_api_through_the_kubernetes_service(cluster: Cluster, pods: Space) -> None:
    script = "nc -w 2 10.96.0.1 443 </dev/null && echo reached"
    command = ("exec", "-n", pods.name, "client", "--", "sh", "-c", script)
    until("the API is reached", lambda: cluster.kubectl(*command, check=False), holds=lambda text: "reached" in text)


def test_kube_dns_address_serves_pods_and_host_network_pods(cluster: Cluster, pods: Space) -> None:
    listed = ("get", "services", "-n", "kube-system", "-l", "k8s-app=kube-dns", "-o", "jsonpath={..clusterIP}")
    assert cluster.kubectl(*listed) == "10.96.0.10"
    assert "10.96.0.10" in look_up(cluster, "kube-dns.kube-system.svc.cluster.local")
    pods.create(pod("on-host", hostNetwork=True))
    pods.pod_when("on-host", "is live", is_live)
    for client in ("client", "on-host"):
        inside = ("exec", "-n", pods.name, client, "--")
        assert pods.address("web") in cluster.kubectl(
            *inside, "nslookup", "-type=a", f"web.{KUBERNETES_NAMES}", "10.96.0.10"
        )
        cluster.kubectl(*inside, "sh", "-c", "nc -w 1 10.96.0.10 53 </dev/null")
    pods.delete("Pod", "on-host")


def test_resolv_conf_points_to_the_node_local_server(cluster: Cluster, pods: Space) -> None:
    text = cluster.kubectl("exec", "-n", pods.name, "client", "--", "cat", "/etc/resolv.conf")
    lines = text.splitlines()
    assert lines[0] == "nameserver 169.254.1.1"
    assert "search names.svc.cluster.local svc.cluster.local cluster.local" in lines[1]
    assert "ndots:5" in lines[2]


def policy(name: str, **spec: Any) -> dict[str, Any]:
    metadata = {"name": name, "namespace": "names"}
    return {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec}


def test_policy_applies_to_running_new_and_relabelled_pods(cluster: Cluster, pods: Space) -> None:
    web = _ip(pods, "web")
    assert fetch(cluster, web, seconds=20)
    pods.create(policy("deny", podSelector={"matchLabels": {"app": "web"}}))
    until("the client is blocked", lambda: fetch(cluster, web), holds=lambda through: not through)
    listed = cluster.kubectl("get", "networkpolicy", "-n", pods.name)
    assert re.search(r"^deny\s+app=web\s+\d+s", listed, re.MULTILINE), listed
    peers = [{"podSelector": {"matchLabels": {"role": "friend"}}}]
    pods.create(policy("friends", podSelector={}, ingress=[{"from": peers, "ports": [{"port": 8080}]}]))
    assert not fetch(cluster, web)
    cluster.kubectl("label", "pod", "-n", pods.name, "client", "role=friend")
    until("the client is allowed by its label", lambda: fetch(cluster, web), holds=bool)
    pods.create(pod("new", web_container(), nodeSelector={"kubernetes.io/hostname": "w2"}))
    pods.pod_when("new", "is live: probes of its own node pass", is_live)
    assert fetch(cluster, _ip(pods, "new"), seconds=20)
    cluster.kubectl("label", "pod", "-n", pods.name, "client", "role-")
    until("the client is blocked again", lambda: fetch(cluster, web), holds=lambda through: not through)
    assert not fetch(cluster, _ip(pods, "new"))


def test_dns_and_policies_survive_worker_restart_without_masters(cluster: Cluster, pods: Space) -> None:
    """Run commands with Podman on the node, because kubectl needs a master."""
    assert {"deny", "friends"} <= {each["metadata"]["name"] for each in pods.objects("NetworkPolicy")}
    web, address = _ip(pods, "web"), pods.address("web")
    host = cluster.lab["w1"]
    status = pods.get("Pod", "client")["status"]["containerStatuses"][0]
    ident = status["containerID"].rpartition("/")[2]

    def inside(*command: str) -> str:
        return host.run(["podman", "exec", ident, *command], check=False).stdout

    for master in cluster.masters:
        cluster.kill(master.name, "master")
    for name in ("w1", "w2"):
        cluster.kill(name, "worker")
        cluster.start_worker(name)
    question = ("nslookup", "-type=a", f"web.{KUBERNETES_NAMES}")
    until("the name resolves", lambda: inside(*question), holds=lambda text: address in text)
    assert "ok" not in inside("timeout", "2", "wget", "-q", "-O", "-", f"http://{web}:8080/healthz")
    chains = cluster.lab["w2"].run(["nft", "list", "map", "inet", "o8policy", "ingress"]).stdout
    assert "jump i_" in chains


def test_deleting_policies_allows_traffic_again(cluster: Cluster, pods: Space) -> None:
    cluster.kubectl("delete", "networkpolicy", "-n", pods.name, "--all")
    until("the client is allowed", lambda: fetch(cluster, _ip(pods, "web")), holds=bool)


def test_new_pod_resolves_a_service_on_its_first_attempt(cluster: Cluster, pods: Space) -> None:
    script = f"nslookup -type=a web.{KUBERNETES_NAMES} | grep -q 'Address: {pods.address('web')}'"
    pods.create(pod("once", container(script), restartPolicy="Never"))
    done = pods.pod_when("once", "has finished", lambda pod: pod["status"].get("phase") in ("Succeeded", "Failed"))
    assert done["status"]["phase"] == "Succeeded"
