"""Tests of `orchestr8 upgrade` on five booted hosts in an isolated network, while pods serve requests.

The tests run in order, and each starts from the state that the previous one left.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from orchestr8.release import file
from orchestr8.release.versions import DIRECTORY, Versions
from orchestr8.util.trees import remove_tree
from tests.install import debian, dist
from tests.install.looks import allow_plain_text, wait_for_leader
from tests.install.machine import Machine, machines
from tests.install.visited_site import visited_site

pytestmark = pytest.mark.slow

HOSTS = {"m1": "10.9.0.1", "m2": "10.9.0.2", "m3": "10.9.0.3", "w1": "10.9.0.4", "w2": "10.9.0.5"}
MASTERS = ("m1", "m2", "m3")  # m2 is also a worker; w2 is off until the last test
_SECONDS = 900
_DROP_IN = "/etc/systemd/system/orchestr8-worker.service.d/test.conf"
# In a cgroup v1 container, systemd may miss that a unit is empty and then waits for the full stop timeout.
_DETACHED = "systemd-run --collect --setenv=HOME=/root --property=TimeoutStopSec=1"
_GET_PAGES = """while :; do for node in m2 w1; do
  if (exec 3<>/dev/tcp/$node/30080 && printf 'GET / HTTP/1.0\\r\\n\\r\\n' >&3 && read -t 30 -u 3 _ code _ &&
      [ $code = 200 ]); then echo ok; else echo "failed at $node, $(date +%T)"; fi
done; sleep 0.3; done"""
_WRITE_OBJECTS = """while :; do
  name=load-$((++count)); sleep 2
  output=$(orchestr8 create configmap $name 2>&1) && echo ok || echo "failed, $(date +%T): $output"
done"""
# Replace the versions directory with a 20 MB file system that has the same contents.
_SMALL_DISK = f"""set -e; mkdir -p /mnt/small; mount -t tmpfs -o size=20m,mode=755 small /mnt/small; cd {DIRECTORY}
mount --make-private /mnt/small
for each in *; do
  if [ -L $each ]; then cp -a $each /mnt/small; else mkdir /mnt/small/$each; mount --bind $each /mnt/small/$each; fi
done
mount --rbind /mnt/small {DIRECTORY}; umount --lazy /mnt/small"""


class Cluster:
    def __init__(self, hosts: dict[str, Machine]) -> None:
        self.hosts = hosts
        self.m1 = hosts["m1"]

    def upgrade(self, *words: str, code: int = 0) -> str:
        done = self.m1.run("orchestr8", "upgrade", *words, check=False, timeout_seconds=_SECONDS)
        assert done.returncode == code, f"{done.stdout}{done.stderr}\n{self._journals()}"
        return done.stdout + done.stderr

    def get(self, *words: str) -> dict[str, Any]:
        answer: dict[str, Any] = json.loads(self.m1.text("orchestr8", *words, "-o", "json"))
        return answer

    def record(self) -> dict[str, Any] | None:
        record: dict[str, Any] | None = self.get("upgrade")["upgrade"]
        return record

    def wait_until(self, name: str, condition: str) -> None:
        """Wait until a shell condition holds on a host. Poll slowly, because each check may start orchestr8."""
        loop = f"until {{ {condition}; }} >/dev/null 2>&1; do sleep 1; done"
        done = self.hosts[name].run(
            "timeout", str(_SECONDS), "sh", "-c", loop, check=False, timeout_seconds=2 * _SECONDS
        )
        assert done.returncode == 0, f"timed out on {name}: {condition}\n{self._journals()}"

    def versions(self) -> dict[str, str]:
        """Return the version that each host's processes report."""
        status = self.get("status")
        reported = {
            (each["name"], each["version"].removeprefix("v")) for each in (*status["masters"], *status["nodes"])
        }
        assert len(reported) == len(HOSTS), reported
        return dict(reported)

    def containers(self) -> set[tuple[Any, ...]]:
        statuses = (each for pod in self.get("get", "pods")["items"] for each in pod["status"]["containerStatuses"])
        return {(each["containerID"], each["restartCount"], each["state"]["running"]["startedAt"]) for each in statuses}

    def switches(self, name: str) -> int:
        return self.hosts[name].full_log("orchestr8-upgrade").count("requested: switch")

    @contextmanager
    def under_load(self, *loops: str) -> Iterator[None]:
        """Run the loops during the block: none of their requests may fail, and no container may restart."""
        before = self.containers()
        for number, loop in enumerate(loops):
            self.m1.write(f"/root/load{number}.sh", f"exec >/root/load{number}.txt 2>&1\n{loop}\n")
            self.m1.type(f"{_DETACHED} --unit=load{number} bash /root/load{number}.sh")
        try:
            yield
            for number in range(len(loops)):
                self.wait_until("m1", f"[ $(wc -l </root/load{number}.txt) -ge 10 ]")
        finally:
            self.m1.run("systemctl", "stop", *(f"load{number}" for number in range(len(loops))))
        for number in range(len(loops)):
            lines = self.m1.text("cat", f"/root/load{number}.txt").splitlines()
            print(f"load {number}: {len(lines)} requests")
            assert [line for line in lines if line != "ok"] == []
        assert self.containers() == before

    def _journals(self) -> str:
        return "".join(host.journal(["orchestr8-upgrade"]) for host in self.hosts.values())


@pytest.fixture(scope="module")
def cluster(root_of: Callable[[str], Path], tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    roots = {name: root_of(debian.RELEASES[number % 2]) for number, name in enumerate(HOSTS)}
    with machines(roots, HOSTS) as hosts:
        # Installation is not under test, so unpack the binary once instead of twice per host.
        unpacked = Versions(tmp_path_factory.mktemp("versions") / "orchestr8")
        unpacked.place(file.load(dist.built(), [dist.key().public_key()]))
        for host in hosts.values():
            host.put(unpacked.directory, str(DIRECTORY))
        remove_tree(unpacked.directory)
        created, command = Cluster(hosts), f"{DIRECTORY}/{dist.version()}/bin/orchestr8"
        created.m1.run(command, "master", "init", "--no-tokens", f"--address={created.m1.address}")
        with allow_plain_text(created.m1) as patching:
            assert patching.wait() == 0
        for name, role in (("m2", "master"), ("m3", "master"), ("m2", "worker"), ("w1", "worker"), ("w2", "worker")):
            token = created.m1.text("orchestr8", "token", "create", "--quiet", f"--role={role}")
            flags = ["--master"] if role == "master" else []
            hosts[name].run(command, "join", *flags, f"{created.m1.address}:7443", input=token)
        created.m1.run("orchestr8", "cordon", "w2")
        hosts["w2"].run("systemctl", "disable", "--now", "orchestr8-worker")
        hosts["w2"].power_off()
        created.m1.type("orchestr8 example | orchestr8 apply -f - --wait")
        assert {pod["spec"]["nodeName"] for pod in created.get("get", "pods")["items"]} == {"m2", "w1"}
        created.wait_until("m1", "orchestr8 get node w2 | grep NotReady")
        created.m1.put(dist.variant(failing_hosts=["w1"]), "/root/failing")
        yield created


def test_rejected_upgrades_and_dry_runs_change_nothing(cluster: Cluster) -> None:
    m1, w1 = cluster.m1, cluster.hosts["w1"]
    m1.put(dist.variant(other_key=True), "/root/foreign")
    assert "not signed by a trusted key" in cluster.upgrade("/root/foreign", code=9)
    m1.put(dist.variant(dist.later(9), upgrades_from=dist.later(5)), "/root/far")
    assert f"m1, m2, m3, w1: {dist.version()} is too old for" in cluster.upgrade("file:///root/far", code=4)
    w1.type(_SMALL_DISK)
    assert "w1: the disk has 20 MB free" in cluster.upgrade("/root/failing", code=4)
    w1.run("umount", "--lazy", str(DIRECTORY))
    assert "has not upgraded this cluster" in cluster.upgrade("--rollback", code=3)

    plan = cluster.upgrade("/root/failing", "--dry-run")
    leader = wait_for_leader(m1)
    assert f"one at a time: {', '.join(sorted(MASTERS, key=leader.__eq__))}\n" in plan
    assert "at a time: w1\n  offline, upgraded when they return: w2\n" in plan
    assert cluster.record() is None
    for name in (*MASTERS, "w1"):
        assert cluster.hosts[name].type(
            f"ls {DIRECTORY}; find /var/lib/orchestr8 -ignore_readdir_race -maxdepth 2 -name 'release-*'"
        ).split() == [
            dist.version(),
            "current",
        ]


def test_upgrade_survives_client_and_leader_loss_stops_on_failure_and_rolls_back(cluster: Cluster) -> None:
    m1, old, new = cluster.m1, dist.version(), dist.later()
    leader = wait_for_leader(m1)
    first = next(name for name in MASTERS if name != leader)
    with cluster.under_load(_GET_PAGES):
        assert "paused" in cluster.upgrade("/root/failing", "--pause-after", first)
        assert cluster.versions() == dict.fromkeys(HOSTS, old) | {first: new}
        assert f"Upgrade to {new}: paused, 1 of 5 hosts; away: w2" in m1.text("orchestr8", "status")
        assert cluster.record()["backup"] in m1.text("orchestr8", "backup", "list")

        m1.type(f"{_DETACHED} --unit=terminal orchestr8 upgrade --resume")
        cluster.wait_until("m1", "orchestr8 upgrade -o json | grep Switching")
        m1.run("systemctl", "stop", "terminal")
        killed = cluster.hosts[wait_for_leader(m1)]
        killed.run("systemctl", "kill", "--signal=KILL", "orchestr8-master")
        cluster.wait_until("m1", "orchestr8 upgrade -o json")
        output = cluster.upgrade(code=1)
        assert f"worker w1: orchestr8-worker.service did not start ({dist.FAILURE}); rolled back to {old}" in output
        assert cluster.versions() == dict.fromkeys(HOSTS, old) | dict.fromkeys(MASTERS, new)
        assert [cluster.switches(name) for name in (*MASTERS, "w1")] == [1, 1, 1, 1]
        assert "orchestr8 upgrade --resume" in m1.run("orchestr8", "status").stderr

        cluster.upgrade("--rollback")
        assert cluster.versions() == dict.fromkeys(HOSTS, old)


def test_upgrade_from_the_release_url_causes_no_downtime(cluster: Cluster) -> None:
    m1, new = cluster.m1, dist.later(2)
    m1.run("mkdir", "-p", f"/srv/releases/{new}")
    m1.put(dist.variant(new, other_proxy=True), f"/srv/releases/{new}/orchestr8")
    patch = {"spec": {"releases": {"url": "file:///srv/releases"}}}
    m1.run("orchestr8", "patch", "clustersettings", "cluster", "--type=merge", "-p", json.dumps(patch))
    m1.type("rm /etc/systemd/system/libpod-.scope.d/orchestr8.conf")
    with visited_site(m1, [cluster.hosts["m2"], cluster.hosts["w1"]]) as site:
        old_proxies = site.ready_proxies()
        with site.visitors.during("upgrade"), cluster.under_load(_GET_PAGES, _WRITE_OBJECTS):
            assert f"every host runs {new} except w2" in cluster.upgrade(new)
        with site.visitors.during("replace the proxies"):
            m1.wait_for("both proxies are replaced", lambda: len(site.ready_proxies() - old_proxies) == 2, _SECONDS)
    assert cluster.versions() == dict.fromkeys(HOSTS, new) | {"w2": dist.version()}
    assert m1.type(f"ls {DIRECTORY}").split() == [dist.version(), new, "current", "previous"]
    # the new version has reinstalled its unit files
    m1.type("test -f /etc/systemd/system/libpod-.scope.d/orchestr8.conf")


def test_returning_node_is_upgraded_despite_a_full_disk_and_a_power_cut(cluster: Cluster) -> None:
    w2, old, new = cluster.hosts["w2"], dist.version(), dist.later(2)

    def wait_until_stopped() -> str:
        cluster.wait_until("w2", """grep '"failure":"[^"]' /run/orchestr8/upgrade/outcome.json""")
        cluster.wait_until("m1", "orchestr8 upgrade -o json | grep Stopped")
        return cluster.upgrade(code=1)

    def current_version() -> str:
        return w2.text("readlink", f"{DIRECTORY}/current")

    w2.boot()
    w2.type(f"{_SMALL_DISK}; systemctl enable --now orchestr8-worker")
    assert f"worker w2: {new} needs" in wait_until_stopped()
    w2.run("umount", "--lazy", str(DIRECTORY))

    # From now on, the new version hangs on this host before it starts, without reporting an error.
    w2.write(
        _DROP_IN, f"[Service]\nExecStartPre=/bin/sh -c '[ $$(readlink {DIRECTORY}/current) = {old} ] || sleep 999'\n"
    )
    w2.run("systemctl", "daemon-reload")
    cluster.upgrade("--resume", "--timeout=15m", "-o", "json")
    cluster.wait_until("w2", "systemctl show --property=SubState orchestr8-worker | grep start-pre")
    w2.type(f"mv {DIRECTORY}/{new}/bin {DIRECTORY}/{new}/away; rm {_DROP_IN}")
    w2.power_off()
    w2.boot()
    assert f"the host went down before the new version was confirmed; rolled back to {old}" in wait_until_stopped()
    assert current_version() == old

    w2.type(f"mv {DIRECTORY}/{new}/away {DIRECTORY}/{new}/bin")
    cluster.wait_until("m1", "orchestr8 get node w2 | grep -w Ready")
    assert f"done: every host runs {new}\n" in cluster.upgrade("--resume")
    assert cluster.versions() == dict.fromkeys(HOSTS, new)
