"""Tests of `orchestr8 cluster upgrade-over-ssh` on hosts that run the last release from a virtual environment.

The upgrade tests run in order on the same hosts, where m3 is both a master and a worker. The last test adopts a cluster
that was started with `orchestr8 up`.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.install import dist, previous_root, readme
from tests.install.conftest import FILE
from tests.install.looks import containers, members, ready_pods, status, wait_for_leader
from tests.install.machine import Machine, addresses, machines

pytestmark = pytest.mark.slow

Hosts = dict[str, Machine]

MASTERS = ("m1", "m2", "m3")
OBJECTS = """\
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: everywhere}
spec:
  selector: {matchLabels: {app: everywhere}}
  template:
    metadata: {labels: {app: everywhere}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: web
          image: localhost/busybox:1
          imagePullPolicy: Never
          command: [/busybox, httpd, -f, -p, "8080", -h, /pages]
          volumeMounts: [{name: pages, mountPath: /pages}]
      volumes: [{name: pages, configMap: {name: pages}}]
---
apiVersion: v1
kind: Service
metadata: {name: everywhere}
spec: {type: NodePort, selector: {app: everywhere}, ports: [{port: 8080, nodePort: 30080}]}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: pages}, data: {index.html: "grüß dich"}}
---
{apiVersion: v1, kind: Secret, metadata: {name: password}, stringData: {password: "s3cret"}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: jo}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: jo}]
"""
NAMED = "daemonset/everywhere service/everywhere configmap/pages secret/password rolebinding/jo"


@pytest.fixture(scope="module")
def hosts(root_of: Callable[[str], Path]) -> Iterator[Hosts]:
    with machines(previous_root.root(), addresses(*MASTERS, "w1")) as booted:
        _set_up_previous_version(booted)
        yield booted


def test_failing_version_is_rolled_back_and_stops_the_upgrade(hosts: Hosts) -> None:
    hosts["m1"].put(dist.variant(failing_hosts=["*"]), FILE)
    units = [host.type("cat /etc/systemd/system/orchestr8-master.service") for host in hosts.values()]
    failed = hosts["m1"].run(FILE, "cluster", "upgrade-over-ssh", check=False, timeout_seconds=900)
    assert failed.returncode == 1
    assert "was rolled back, and the remaining hosts" in failed.stderr, failed.stdout + failed.stderr
    assert [host.type("cat /etc/systemd/system/orchestr8-master.service") for host in hosts.values()] == units
    for host in hosts.values():
        assert host.type("readlink /usr/local/bin/orchestr8") == "/opt/orchestr8/bin/orchestr8"
    hosts["m1"].wait_for("all members are ready", lambda: members(hosts["m1"]) == ("m1 m2 m3", "m3 w1"))


def test_upgrade_migrates_all_hosts_to_the_binary_without_disruption(hosts: Hosts) -> None:
    line = "./orchestr8 cluster upgrade-over-ssh"
    master = hosts["m1"]
    master.put(dist.built(), FILE)
    objects, running = _objects(master), _containers(hosts)
    master.run(FILE, "--version")  # unpack now, because that load could cause an election after the leader is read
    leader = wait_for_leader(master)
    output = master.run("bash", "-c", f"cd; {line}", timeout_seconds=1200).stdout
    order = [each.partition(":")[0] for each in output.splitlines() if ": runs " in each]
    names = {host.address: host.name for host in hosts.values()}
    assert [names.get(each, each) for each in order][2:] == [leader, "w1"]
    for host in hosts.values():
        host.type("rm -r /opt/orchestr8")
    answer = status(master)
    assert {each["version"].removeprefix("v") for each in answer["masters"] + answer["nodes"]} == {dist.version()}
    assert members(master) == ("m1 m2 m3", "m3 w1")
    assert _containers(hosts) == running
    for before, after in zip(objects, _objects(master), strict=True):
        assert _is_within(before, after), f"{before}\nhas become\n{after}"
    assert ready_pods(master) == ["m3", "w1"]
    assert master.type("curl -sS http://w1:30080/") == "grüß dich"
    assert "everywhere" in master.type("orchestr8 get pods --kubeconfig jo.yaml")
    assert master.type(line) == "nothing to do"


@pytest.fixture
def pair(root_of: Callable[[str], Path]) -> Iterator[Hosts]:
    with machines(previous_root.root(), addresses("m1", "m2")) as booted:
        yield booted


def test_cluster_create_adopts_and_extends_an_old_up_cluster(pair: Hosts) -> None:
    host, other = pair["m1"], pair["m2"]
    host.put(Path("/bin/busybox"), "/root/busybox")
    host.type("tar -c busybox | podman import --quiet - localhost/busybox:1")
    host.type("systemd-run --unit=up --setenv=HOME=/root --property=KillMode=process orchestr8 up --name first")
    host.wait_for("the node is ready", lambda: " Ready " in host.run("orchestr8", "get", "nodes", check=False).stdout)
    host.run("orchestr8", "apply", "-f", "-", input=OBJECTS)
    host.wait_for("the pod runs", lambda: ready_pods(host) == ["first"])
    before = containers(host)
    other.put(dist.built(), FILE)
    created = other.run(FILE, "cluster", "create", "--masters=m1,m2", timeout_seconds=900)
    assert "m1: adopt the cluster" in created.stdout
    assert members(host) == ("first m2", "first")
    assert containers(host) == before
    assert other.type("curl -sS http://m1:30080/") == "grüß dich"
    assert other.type("./orchestr8 cluster create --masters m1,m2 --dry-run") == "nothing to do"


def _set_up_previous_version(hosts: Hosts) -> None:
    first = hosts["m1"]
    for host in hosts.values():
        host.type("orchestr8 install")
    others = " ".join(f"--member {name}={hosts[name].address}:7443" for name in MASTERS[1:])
    printed = first.type(f"orchestr8 master init --name m1 --address {first.address} {others}")
    first.type("systemctl enable --now --no-block orchestr8-master")
    first.wait_for("the master is listening", lambda: first.type("ss -Hltn sport 7443"))
    for name in MASTERS[1:]:
        hosts[name].type(readme.pasted(f"orchestr8 join {first.address}:7443 o8.... --master --name {name}", printed))
        hosts[name].type("systemctl enable --now orchestr8-master")
    for name in ("m3", "w1"):
        hosts[name].put(Path("/bin/busybox"), "/root/busybox")
        hosts[name].type("tar -c busybox | podman import --quiet - localhost/busybox:1")
        hosts[name].type(first.type(f"orchestr8 token create --address {first.address}:7443"))
        hosts[name].type("systemctl enable --now podman.socket orchestr8-worker")
    first.run("orchestr8", "apply", "-f", "-", input=OBJECTS)
    first.type("orchestr8 kubeconfig --user jo >jo.yaml")
    first.wait_for("the pods run", lambda: ready_pods(first) == ["m3", "w1"], seconds=300)


def _objects(master: Machine) -> list[dict[str, object]]:
    """Return the user-written fields and the UID of each object."""
    items = json.loads(master.type(f"orchestr8 get {NAMED} -o json"))["items"]
    assert len(items) == len(NAMED.split())
    return [{**each, "metadata": each["metadata"]["uid"], "status": None} for each in items]


def _is_within(before: object, after: object) -> bool:
    """Return whether ``after`` contains all of ``before``. A newer version may add default fields."""
    if isinstance(before, dict) and isinstance(after, dict):
        return all(key in after and _is_within(value, after[key]) for key, value in before.items())
    if isinstance(before, list) and isinstance(after, list):
        return len(before) == len(after) and all(map(_is_within, before, after))
    return before == after


def _containers(hosts: Hosts) -> list[str]:
    running = sorted(line for name in ("m3", "w1") for line in containers(hosts[name]))
    assert len(running) >= 2
    return running
