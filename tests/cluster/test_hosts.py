"""Tests of realistic hosts, whose address changes (DHCP) or which run another firewall."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import pytest

from orchestr8.worker.cgroups import is_unified
from tests.cluster.api import NODES, Refused, until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.conftest import MakeLab
from tests.cluster.firewalls import DOCKER, UFW, rules
from tests.cluster.lab import Host
from tests.cluster.manifests import container, deployment, pod, service
from tests.cluster.space import Space, space

DROP_IN = "/etc/orchestr8/worker.d/10-join.toml"


@pytest.fixture
def here(cluster: Cluster) -> Iterator[Space]:
    with space(cluster.api, "hosts") as namespace:
        yield namespace


@contextmanager
def another_address(host: Host, address: str) -> Iterator[str]:
    """Change the host's address as DHCP does, by removing the old one first."""
    _replace(host, host.ip, address)
    try:
        yield address
    finally:
        _replace(host, address, host.ip)


def _replace(host: Host, old: str, new: str) -> None:
    host.run(["ip", "address", "delete", f"{old}/24", "dev", "eth0"])
    host.run(["ip", "address", "add", f"{new}/24", "dev", "eth0"])


def internal_ip(cluster: Cluster, name: str) -> str:
    addresses = cluster.api.get(f"{NODES}/{name}")["status"]["addresses"]
    return str(next(each["address"] for each in addresses if each["type"] == "InternalIP"))


def test_pods_stay_reachable_after_the_worker_address_changes(cluster: Cluster, here: Space) -> None:
    w1, w2 = cluster.workers
    written = w2.run(["cat", DROP_IN]).stdout
    assert "address" not in written
    # Release 40eb196 wrote the host's current address into this file.
    w2.write(DROP_IN, f"{written}address = {json.dumps(w2.ip)}\n")
    cluster.stop("w2", "worker")
    cluster.start_worker("w2")
    cluster.wait_nodes()
    here.create(deployment("web", replicas=1, nodeName="w2"), service("web", type="NodePort"))
    (pod,) = here.live_pods("web", 1)
    port = here.get("Service", "web")["spec"]["ports"][0]["nodePort"]
    with another_address(w2, "10.77.0.99") as now:
        until("the node has the new address", lambda: internal_ip(cluster, "w2"), holds=lambda ip: ip == now)
        for url in (f"http://{pod['status']['podIP']}:8080/", f"http://{now}:{port}/"):
            until(
                f"w1 reaches {url}",
                lambda url=url: w1.run(["curl", "-sS", "-m", "2", url], check=False).returncode,  # type: ignore[misc]
                holds=lambda code: code == 0,
            )
        here.pod_when(pod["metadata"]["name"], "has the new host IP", lambda each: each["status"]["hostIP"] == now)
        (same,) = here.live_pods("web", 1)
        assert same["metadata"]["uid"] == pod["metadata"]["uid"]
        _check_missing_configured_address_is_reported(cluster, w2)
    until("the node has its old address", lambda: internal_ip(cluster, "w2"), holds=lambda ip: ip == w2.ip)
    w2.write(DROP_IN, written)


@pytest.mark.slow
def test_pod_on_the_hosts_network_is_probed_at_the_new_address(cluster: Cluster, here: Space) -> None:
    w2 = cluster.lab["w2"]
    probe = {"httpGet": {"port": 8099, "path": "/ready"}, "periodSeconds": 1}
    server = container("trap exit TERM; httpd -f -p 8099 -h /tmp & wait", readinessProbe=probe)
    here.create(pod("proxy", server, hostNetwork=True, nodeName="w2"))
    here.pod_when("proxy", "runs", lambda each: each["status"]["phase"] == "Running")
    with another_address(w2, "10.77.0.99") as now:
        here.pod_when("proxy", "has the new address", lambda each: each["status"]["podIP"] == now)
        cluster.kubectl("exec", "-n", here.name, "proxy", "--", "touch", "/tmp/ready")
        here.pod_when("proxy", "is ready", lambda each: each["status"]["containerStatuses"][0]["ready"])
    until("the node has its old address", lambda: internal_ip(cluster, "w2"), holds=lambda ip: ip == w2.ip)


def _check_missing_configured_address_is_reported(cluster: Cluster, host: Host) -> None:
    host.write("/etc/orchestr8/worker.d/20-own.toml", f"[worker]\naddress = {json.dumps(host.ip)}\n")
    cluster.stop(host.name, "worker")
    cluster.start_worker(host.name)
    until(
        "the status reports the missing address",
        lambda: " ".join(cluster.status()["warnings"]),
        holds=lambda text: f"no interface of this host has the configured address {host.ip}" in text,
        seconds=60,
    )
    host.run(["rm", "/etc/orchestr8/worker.d/20-own.toml"])
    cluster.stop(host.name, "worker")
    cluster.start_worker(host.name)


def test_no_object_cuts_a_node_off_from_its_masters(cluster: Cluster, here: Space) -> None:
    """The API rejects such objects, nodes ignore stored ones, and bad rules from an earlier run are removed."""
    master, w2 = cluster.masters[0], cluster.workers[1]
    ports = [{"name": "rpc", "port": 7443}, {"name": "api", "port": 6443}]
    taker = service("taker", *ports, externalIPs=[master.ip])
    for obj, why in (
        (taker, f"{master.ip} is the address of a master"),
        (pod("taker", container(ports=[{"containerPort": 80, "hostPort": 22}])), "port 22/TCP is reserved on nodes"),
    ):
        with pytest.raises(Refused, match=why):
            here.create(obj)
    here.create(service("stored", *ports, type="LoadBalancer", loadBalancerClass="example.org/theirs"))
    ingress = [{"ip": master.ip}, {"ip": "10.77.0.231"}]
    status = {"status": {"loadBalancer": {"ingress": ingress}}}
    here.api.request(
        "PATCH", here.path("Service", "stored", "status"), status, media_type="application/merge-patch+json"
    )
    loaded = until("the Service is loaded", lambda: _rules(w2), holds=lambda text: "10.77.0.231 . 6 . 7443" in text)
    taken = f"{master.ip} . 6 . "
    assert taken not in loaded
    cluster.stop("w2", "worker")
    wrong = ", ".join(f"{each.ip} . tcp . 7443 : goto c_reject" for each in cluster.masters)
    w2.run(["nft", "add", "element", "ip", "o8", "svc", f"{{ {wrong} }}"])
    assert taken in _rules(w2)
    cluster.start_worker("w2")
    until("the rules for the masters are removed", lambda: _rules(w2), holds=lambda text: taken not in text)
    cluster.wait_nodes()


def _rules(host: Host) -> str:
    return host.run(["nft", "-n", "list", "table", "ip", "o8"], check=False).stdout


def test_pods_dns_and_node_ports_work_alongside_docker_and_ufw(cluster: Cluster, here: Space) -> None:
    here.create(deployment("web", replicas=2), service("web", type="NodePort"))
    pods = here.live_pods("web", 2)
    port = here.get("Service", "web")["spec"]["ports"][0]["nodePort"]
    for host in cluster.workers:  # some distributions enable strict reverse path filtering
        # The link of a deleted pod may disappear during the loop.
        host.run(["sh", "-ec", "for f in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 1 >$f || test ! -e $f; done"])
    with rules(cluster.workers, DOCKER, *UFW):
        for pod in pods:
            fetch = ["timeout", "5", "wget", "-q", "-O", "-", "http://web/healthz"]
            ask = ["exec", "-n", here.name, pod["metadata"]["name"], "--", *fetch]
            until(
                f"the pod on {pod['spec']['nodeName']} reaches the Service by name",
                partial(cluster.kubectl, *ask, check=False),
                holds=lambda text: "ok" in text,
            )
        for host in cluster.workers:  # each worker opens its own firewall, so one may be later than the other
            until(
                f"the node port on {host.name} responds",
                partial(cluster.lab.outside, ["curl", "-sS", "-m", "5", f"http://{host.ip}:{port}/"], check=False),
                holds=bool,
            )


@pytest.mark.three_masters
def test_status_reports_a_master_api_blocked_by_a_firewall(cluster: Cluster) -> None:
    m1, m2, _ = cluster.masters
    with rules([m2], "-A INPUT -p tcp --dport 6443 -j DROP"):
        until(
            "m1 reports the blocked port",
            lambda: " ".join(cluster.api.at(m1.ip).get("/orchestr8/v1/status")["warnings"]),
            holds=lambda warnings: "master m2 is not reachable on port 6443/tcp (its API) from m1" in warnings,
            seconds=120,  # a master caches its probes for 30 s
            step=0.5,
        )


def test_second_purge_removes_the_cgroup_that_the_first_kept_for_pods(lab_of: MakeLab) -> None:
    group = "/sys/fs/cgroup/o8pods" if is_unified() else "/sys/fs/cgroup/memory/o8pods"
    with lab_of("purged") as lab:
        host = lab["purged"]
        for shared in ("/usr/local/share", "/sys/kernel"):  # hide this machine's manual pages and AppArmor profiles
            host.run(["mount", "-t", "tmpfs", "tmpfs", shared])
        host.run(["mkdir", group])
        host.run([ORCHESTR8, "uninstall", "--purge", "--pods", "--yes"])
        host.run(["test", "!", "-e", group])


def test_join_in_the_foreground_waits_for_the_master_and_runs_the_worker(lab_of):
    with lab_of("m1", "w1") as lab, Cluster(lab, ["m1"], ["w1"]) as cluster:
        cluster.start_masters()
        line = cluster.cli("token", "create", f"--address={lab['m1'].ip}:7443")
        token = next(word for word in line.split() if word.startswith("o8."))
        exposed = lab["w1"].run([ORCHESTR8, "join", lab["m1"].ip, token, "--foreground"], check=False)
        assert exposed.returncode == 2 and "--token-file" in exposed.stderr
        cluster.stop("m1", "master")
        lab.fault("m1", "tcp dport 7443 counter reject with tcp reset")
        cluster.join_and_start("w1", line)
        until("the worker has tried twice", lambda: lab.fault_packets("m1"), holds=lambda count: count >= 2)
        lab.heal()
        cluster.start_master("m1")
        cluster.wait_nodes()
        cluster.stop("w1", "worker")
