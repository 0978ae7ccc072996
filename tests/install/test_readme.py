"""Tests that run the commands of README.md and docs/guide/install.md on clean Debian 13 hosts.

The tests run in order on the same hosts, which form a cluster and later leave it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.cluster.cluster import kernel_has_wireguard
from tests.install import debian, dist, readme
from tests.install.conftest import FILE
from tests.install.looks import (
    CONFIG_MAP,
    FIND_FOREIGN_FILES,
    allow_plain_text,
    containers,
    members,
    ready_pods,
    status,
    traces,
    wait_for_leader,
)
from tests.install.machine import Machine, addresses, machines
from tests.install.visited_site import visited_site
from tests.support import build_probe

Hosts = dict[str, Machine]

MASTERS = ("m1", "m2", "m3")
POD = """\
apiVersion: v1
kind: Pod
metadata: {name: bare}
spec:
  nodeName: %s
  containers:
    - name: web
      image: localhost/orchestr8-example:1
      imagePullPolicy: Never
      volumeMounts: [{name: data, mountPath: /data}]
  volumes:
    - {name: data, hostPath: {path: /srv/data}}
"""
CLAIM_AND_POD = """\
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: keeper}
spec:
  terminationGracePeriodSeconds: 0
  containers:
    - name: web
      image: localhost/orchestr8-example:1
      imagePullPolicy: Never
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
"""
FAULT = "/etc/systemd/system/orchestr8-%s.service.d/fault.conf"
CRASHES = "[Service]\nExecStartPre=/bin/false\nRestartSec=1\n"
# The first start exceeds its timeout, as on a very slow host. The next one is normal.
TIMES_OUT_ONCE = f"""\
[Service]
TimeoutStartSec=1
ExecStartPre=/bin/sleep infinity
ExecStopPost=+/bin/sh -c 'rm {FAULT % "master"} && systemctl daemon-reload'
"""


@pytest.fixture(scope="module")
def hosts(root_of: Callable[[str], Path]) -> Iterator[Hosts]:
    with machines(root_of("trixie"), addresses(*MASTERS, "w1", "w2")) as booted:
        for host in booted.values():
            host.put(dist.built(), FILE)
        yield booted


@pytest.fixture(scope="module")
def bare(hosts: Hosts) -> dict[str, set[str]]:
    """The initial state of the hosts that are later uninstalled."""
    return {name: traces(hosts[name]) for name in ("m2", "w2")}


@pytest.fixture(scope="module")
def cluster(hosts: Hosts, bare: dict[str, set[str]]) -> Hosts:
    (first, line), *others = readme.counted("cluster")
    printed = hosts[first].type(line)
    for name, line in others:
        join = readme.pasted(line, printed)
        if name == "w2" and not kernel_has_wireguard(hosts[name].lab[name]):
            refused = hosts[name].type_as("root", join, check=False)
            assert refused.returncode == 1 and "modprobe wireguard" in refused.stderr
            assert status(hosts[first])["network"]["encrypted"]
            hosts[first].type(refused.stderr.partition("on a master: ")[2])
            hosts[first].wait_for("w2 may run pods", lambda: not status(hosts[first])["network"]["encrypted"])
            hosts[first].type("orchestr8 wait node/w2 --for=condition=NetworkUnavailable=False")
        assert f" {name} is ready" in hosts[name].type(join)
    return hosts


def _add_sudo_user(host: Machine) -> None:
    host.type(f"(id jo || useradd -m -s /bin/bash jo) && install -o jo {FILE} ~jo/")
    host.write("/etc/sudoers.d/jo", "jo ALL=(ALL) NOPASSWD: ALL\n", mode="440")


def _advice_for(host: Machine, line: str) -> str:
    """Run a command that needs root as an ordinary user, and return the command that the error suggests."""
    refused = host.type_as("jo", line, check=False)
    assert refused.returncode == 5, refused.stderr
    return refused.stderr.partition("next:")[2].strip()


def test_quick_start_runs_a_container_and_uninstall_cleans_up(hosts: Hosts, bare: dict[str, set[str]]) -> None:
    host = hosts["w2"]
    assert host.type("command -v python3 || true") == ""
    host.run("dpkg", "--purge", debian.SPARE_PACKAGE)
    host.write("/var/lib/dpkg/updates/0000", "")  # an interrupted dpkg leaves its journal
    _add_sudo_user(host)
    (_, init), (_, run) = readme.counted("first container")
    first, (*then, curl) = readme.blocks("One host")
    assert first == [init]
    assert _advice_for(host, init) == f"sudo {init}"
    host.write(FAULT % "master", TIMES_OUT_ONCE)
    output = host.type_as("jo", f"sudo {init}").stdout
    assert "Failed with result 'timeout'" in host.full_log("orchestr8-master")
    host.type_as("jo", run)
    host.wait_for("the container runs", lambda: ready_pods(host) == ["w2"])
    answers = [host.type_as("jo", line).stdout for line in then]
    assert f"installing Debian packages: {debian.SPARE_PACKAGE}\n" in output
    assert "completing an interrupted package installation" in output
    assert host.type(f"command -v {debian.SPARE_PACKAGE}")
    assert "rolled out: 3 of 3 available" in answers[1]
    assert answers[2].count(" Running ") == 4
    assert len(host.type("ls /run/orchestr8/worker/sandboxes").split()) == 4, "the unit lets the worker pin namespaces"
    # The node programs the node port shortly after the pods have become ready.
    host.wait_for("a pod responds", lambda: host.type_as("jo", curl).stdout.startswith("Hello from pod web-"))
    assert host.type("stat -c '%U %a' ~jo/.kube ~jo/.kube/config").splitlines() == ["jo 700", "jo 600"]
    assert [host.run(FILE, *words, check=False).returncode for words in (["up"], init.split()[1:])] == [2, 4]
    host.write("/srv/built/Dockerfile", build_probe.dockerfile("localhost/orchestr8-example:1"))
    build_probe.assert_confined(host.type("orchestr8 deploy /srv/built 2>&1"), host.type(build_probe.HOST_NETWORK))
    host.type_as("jo", "sudo orchestr8 uninstall --all --yes")
    host.type(f"test ! -e ~jo/.kube && rmdir $(dirname {FAULT % 'master'})")
    assert traces(host) == bare["w2"]


@pytest.mark.slow
def test_up_cluster_is_adopted_despite_failures_grows_and_survives_a_reboot(
    hosts: Hosts, bare: dict[str, set[str]]
) -> None:
    host, other = hosts["w1"], hosts["w2"]
    _add_sudo_user(host)
    _add_sudo_user(other)
    up = "./orchestr8 up --name=first --set=network.cluster_cidr=10.80.0.0/16 --set=worker.max_pods=7"
    assert _advice_for(host, up) == f"sudo {up}"
    in_pod = "orchestr8 exec keeper -- python3 -c "
    with host.begin(f"runuser --login jo --command 'sudo {up}'") as running:
        assert running.stdout is not None
        try:
            adopt = next(line for line in running.stdout if "after a reboot" in line).partition(":  ")[2]
            host.run("orchestr8", "apply", "-f", "-", input=CLAIM_AND_POD)
            host.wait_for("the pod runs", lambda: ready_pods(host) == ["first"])
            host.type_as("jo", in_pod + """'open("/data/note", "w").write("kept")'""")
            before = containers(host)
            host.write(FAULT % "worker", CRASHES)
            host.type("systemctl daemon-reload")
            failed = host.type_as("jo", adopt, check=False)
            assert (failed.returncode, "orchestr8-worker.service failed to start" in failed.stderr) == (1, True)
        except BaseException:
            host.run("sh", "-c", "kill $(cat /run/orchestr8/worker/pid)", check=False)
            raise
        running.communicate(timeout=120)
    assert running.returncode == 0
    host.type(f"rm -r $(dirname {FAULT % 'worker'}); systemctl daemon-reload")
    printed = host.type_as("jo", adopt).stdout
    assert containers(host) == before

    with allow_plain_text(host) as patching:
        assert patching.wait() == 0
    join = readme.pasted(f"sudo ./orchestr8 join {host.address}:7443 o8....", printed)
    other.write(FAULT % "worker", CRASHES)
    assert other.type_as("jo", join, check=False).returncode == 1
    other.type(f"rm -r $(dirname {FAULT % 'worker'}); systemctl daemon-reload")
    host.type(f"orchestr8 token delete {join.split()[-1]}")
    assert other.type_as("jo", join[:-64] + "0" * 64, check=False).returncode == 4, "a token of another cluster"
    assert "node w2 is ready" in other.type_as("jo", join).stdout
    assert other.type_as("jo", join, check=False).returncode == 4
    nodes = json.loads(host.type("orchestr8 get nodes -o json"))["items"]
    assert [each["spec"]["podCIDR"][:6] for each in nodes] == ["10.80."] * 2
    assert nodes[0]["status"]["capacity"]["pods"] == "7"
    other.type_as("jo", "sudo orchestr8 uninstall --all --yes")
    assert traces(other) == bare["w2"]

    host.power_off()
    host.boot()
    read = in_pod + """'print(open("/data/note").read())'"""
    host.wait_for("the pod has its data", lambda: host.type_as("jo", read, check=False).stdout == "kept\n")
    host.wait_for("the node is ready", lambda: members(host) == ("first", "first"))
    host.type("orchestr8 uninstall --all --yes")


def test_cluster_is_ready_after_the_five_documented_commands(cluster: Hosts) -> None:
    assert members(cluster["m3"]) == ("m1 m2 m3", "w1 w2")
    (on_the_page,) = readme.blocks("Three masters and workers", "docs/guide/install.md")
    assert on_the_page == [f"{name}# {line}" for name, line in readme.counted("cluster")]
    for name in MASTERS:
        assert cluster[name].type(FIND_FOREIGN_FILES) == ""
    # must work under the real units' restrictions
    checked = cluster["m1"].run("orchestr8", "doctor", "--all", check=False)
    assert checked.returncode in (0, 1) and not re.search("not checked|unknown", checked.stdout), checked.stdout
    cluster["m1"].type("orchestr8 example | orchestr8 apply -f - --wait")
    cluster["m1"].run("orchestr8", "apply", "-f", "-", input=CONFIG_MAP % "before")


def test_leader_transfers_leadership_before_it_stops(cluster: Hosts) -> None:
    leader = cluster[wait_for_leader(cluster["m1"])]
    before = status(leader)
    leader.run("systemctl", "stop", "orchestr8-master")
    terms = [int(term) for term in re.findall(r'"term": (\d+)', leader.full_log("orchestr8-master"))]
    assert terms[-1] > before["term"], "the leader exited before it saw the next term"
    wait_for_leader(leader, other_than=leader.name)
    other = cluster[next(name for name in MASTERS if name != leader.name)]
    refused = other.run("orchestr8", "leave", check=False)
    assert (refused.returncode, f"first bring back {leader.name}" in refused.stderr) == (4, True), refused.stderr
    leader.run("systemctl", "start", "orchestr8-master")
    leader.wait_for("all members are ready", lambda: members(leader) == ("m1 m2 m3", "w1 w2"))


def test_one_command_drains_and_reboots(cluster: Hosts) -> None:
    ((name, line),) = readme.counted("drain and reboot")
    boot_id = cluster["w1"].type("cat /proc/sys/kernel/random/boot_id")
    cluster["w1"].type("touch /run/reboot-required")
    # Setting a window makes the nodes check at once. This one stays closed.
    cluster[name].type('orchestr8 cluster maintenance set "$(LC_ALL=C date -ud +3days +%a) 3-5"')
    reports, show = ("w1 needs a reboot", "on w1, unattended-upgrades"), "orchestr8 cluster maintenance show 2>&1"
    cluster[name].wait_for("w1 reports on its updates", lambda: all(map(cluster[name].type(show).count, reports)))
    cluster[name].type("orchestr8 cluster maintenance off")
    with visited_site(cluster[name], [cluster["w1"], cluster["w2"]]) as site, site.visitors.during("reboot"):
        cluster[name].type(line)
    assert cluster["w1"].type("cat /proc/sys/kernel/random/boot_id") != boot_id
    assert "w1 needs a reboot" not in cluster[name].type("orchestr8 cluster maintenance show")
    assert [each["schedulable"] and each["ready"] for each in status(cluster[name])["nodes"]] == [True, True]


def test_worker_is_promoted_reboots_itself_as_leader_and_is_demoted(cluster: Hosts) -> None:
    master, host = cluster["m1"], cluster["w1"]
    worker = host.main_pid("orchestr8-worker")
    assert "master w1 is a voter" in master.type("orchestr8 node add-master-role w1")
    assert (members(master), host.main_pid("orchestr8-worker")) == (("m1 m2 m3 w1", "w1 w2"), worker)
    host.type("orchestr8 kubeconfig -o /root/own")
    # With four voters, a reboot is rejected unless the new master is connected to all the others.
    host.wait_for("w1 sees all members", lambda: members(host, "--kubeconfig=/root/own") == ("m1 m2 m3 w1", "w1 w2"))
    master.type("orchestr8 master transfer-leadership --to w1")
    host.run("orchestr8", "drain", "w1", "--reboot", "--kubeconfig", "/root/own", check=False)
    assert "node/w1 rebooted and uncordoned" in master.type("orchestr8 rollout follow node/w1")
    master.wait_for("w1 is uncordoned after its reboot", lambda: _count_reboots(master) == 2, seconds=300)
    master.wait_for("all members are ready", lambda: members(master) == ("m1 m2 m3 w1", "w1 w2"))
    worker = host.main_pid("orchestr8-worker")
    assert host.type("orchestr8 node remove-master-role w1 --kubeconfig /root/own") == "master w1 removed"
    assert (members(master), host.main_pid("orchestr8-worker")) == (("m1 m2 m3", "w1 w2"), worker)
    state = host.shown("orchestr8-master", "ActiveState", "UnitFileState")
    assert state == {"ActiveState": "inactive", "UnitFileState": "disabled"}
    assert host.type("ls /var/lib/orchestr8") == "worker"


def _count_reboots(master: Machine) -> int:
    events = json.loads(master.type("orchestr8 get events -A -o json"))["items"]
    return sum(each.get("count", 1) for each in events if each["reason"] == "Rebooted")


def test_removed_worker_is_rejected_until_it_joins_again(cluster: Hosts) -> None:
    master, host = cluster["m1"], cluster["w1"]
    assert master.type("orchestr8 node remove w1").endswith("node w1 removed")
    assert host.shown("orchestr8-worker", "UnitFileState") == {"UnitFileState": "disabled"}
    host.type("systemctl restart orchestr8-worker")
    host.wait_for("the worker is rejected", lambda: "may not use node.register" in host.journal(["orchestr8-worker"]))
    assert members(master) == ("m1 m2 m3", "w2")
    host.type("orchestr8 uninstall --purge --pods --yes")
    assert "node w1 is ready" in host.type("./" + master.type("orchestr8 token create"))


def test_worker_leaves_with_its_own_credentials_and_can_rejoin(cluster: Hosts) -> None:
    master, worker = cluster["m1"], cluster["w2"]
    worker.write("/srv/data/kept", "by its owner")
    master.run("orchestr8", "apply", "-f", "-", input=POD % "w2")
    master.wait_for("all pods are on w2", lambda: ready_pods(master) == ["w2"] * 4)
    refused = worker.run("orchestr8", "leave", check=False)
    assert refused.returncode == 1
    assert "(use --force to override): default/bare" in refused.stderr
    assert all(each["schedulable"] for each in status(master)["nodes"])
    assert worker.type("orchestr8 leave --force").count(" evicted") == 4
    assert members(master) == ("m1 m2 m3", "w1")
    master.wait_for("the evicted pods run on w1", lambda: ready_pods(master) == ["w1"] * 3)
    assert worker.type("podman pod ls -q; nft list tables; cat /srv/data/kept") == "by its owner"
    assert worker.shown("orchestr8-worker", "UnitFileState") == {"UnitFileState": "disabled"}
    assert worker.type("orchestr8 leave") == "this host is not part of a cluster"
    assert "node w2 is ready" in worker.type(master.type("orchestr8 token create"))


def test_master_rejoins_with_one_command_after_disk_loss(cluster: Hosts) -> None:
    cluster["m3"].lose_disk()
    wait_for_leader(cluster["m1"], other_than="m3")
    ((name, line),) = readme.counted("a master that lost its disk")
    cluster[name].type(line)
    assert members(cluster[name]) == ("m1 m2 m3", "w1 w2")
    assert "answered by m3" in cluster["m3"].type("orchestr8 get configmap before --stale 2>&1")


def test_backup_and_restore_work_under_systemd(cluster: Hosts) -> None:
    master = cluster["m1"]

    def masters_with_backups() -> set[str]:
        backups = json.loads(master.type("orchestr8 backup list -o json"))
        return {each["master"] for each in backups["masters"] if each.get("entries")}

    master.wait_for("each master has a backup", lambda: masters_with_backups() == set(MASTERS))
    master.type("orchestr8 backup create")
    master.run("orchestr8", "apply", "-f", "-", input=CONFIG_MAP % "too-late")
    assert "restored to" in master.type("orchestr8 backup restore latest --yes")
    names = master.type("orchestr8 get configmaps -o name")
    assert "before" in names and "too-late" not in names
    for name in MASTERS:
        paths = cluster[name].type("cd /var/lib/orchestr8/master; find backups pki/recovery.key -ignore_readdir_race")
        assert ".o8b" in paths and "recovery.key" in paths
        assert cluster[name].type("find /var/lib/orchestr8/master/backups -ignore_readdir_race -perm /077") == ""


def test_one_command_uninstalls_a_leader_that_runs_a_pod(cluster: Hosts, bare: dict[str, set[str]]) -> None:
    ((name, line),) = readme.counted("uninstall a host")
    master, host = cluster["m1"], cluster[name]
    master.wait_for("all members are ready", lambda: members(master) == ("m1 m2 m3", "w1 w2"))
    host.type(master.type("orchestr8 token create"))
    host.write("/srv/data/kept", "by its owner")
    master.run("orchestr8", "apply", "-f", "-", input=POD % name)
    master.wait_for("the pod runs", lambda: name in ready_pods(master))
    master.type(f"orchestr8 master transfer-leadership --to {name}")
    host.type(line)
    assert members(master) == ("m1 m3", "w1 w2")
    assert traces(host) == bare[name]
    assert host.type("cat /srv/data/kept") == "by its owner"


def test_purge_that_keeps_pods_also_keeps_their_node(cluster: Hosts) -> None:
    assert "node w2 has left the cluster" in cluster["w2"].type("orchestr8 uninstall --purge --pods --yes")
    left = cluster["w1"].type("orchestr8 uninstall --purge --yes 2>&1")
    assert "left in Podman: 3 pods" in left and "default/web-" in left and "orchestr8 delete node w1" in left
    assert [each["name"] for each in status(cluster["m1"])["nodes"]] == ["w1"]
