"""Tests that a container that exhausts memory, forks endlessly or floods its log affects only itself."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tests.cluster import containers
from tests.cluster.api import NODES, is_live, until
from tests.cluster.clients.programs import Program
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Host
from tests.cluster.lab.inside import entered
from tests.cluster.manifests import container, pod
from tests.cluster.pressure.conftest import SetNodes
from tests.cluster.space import Object, Space
from tests.support.cluster.pressure.pod_removal import gone

# The main process forks only once, because a shell exits when a fork fails.
BOMB = "bomb() { bomb | bomb & }; bomb & exec sleep 1000"
PIDS_LIMIT = 64
LOGS = {"name": "logs", "hostPath": {"path": "/var/log/pods"}}
AT_LOGS = {"name": "logs", "mountPath": "/logs", "readOnly": True}
# Run in the container's log directory: wait until the worker has linked the current file, which it then retains.
UNTIL_HELD = "until [ 0.log -ef 0.log.held ]; do sleep 0.1; done"


def statuses(pod: Object) -> dict[str, dict[str, Any]]:
    return {each["name"]: each for each in pod["status"].get("containerStatuses", [])}


def restarts(pod: Object) -> list[int]:
    return [each["restartCount"] for each in statuses(pod).values()]


def test_every_oom_kill_is_reported(cluster: Cluster, here: Space) -> None:
    limits = {"limits": {"memory": "16Mi"}, "requests": {"cpu": "1m"}}
    greedy = [container("exec tail /dev/zero", name=f"g{index}", resources=limits) for index in range(6)]
    here.create(pod("greedy", *greedy, restartPolicy="Never", nodeName="w1"), pod("calm", nodeName="w1"))
    here.pod_when("calm", "runs", is_live)
    done = here.pod_when("greedy", "has finished", lambda pod: pod["status"]["phase"] == "Failed")
    exits = {name: each["state"]["terminated"] for name, each in statuses(done).items()}
    assert {(end["reason"], end["exitCode"]) for end in exits.values()} == {("OOMKilled", 137)} and len(exits) == 6
    assert restarts(here.get("Pod", "calm")) == [0]
    for name in ("greedy", "calm"):
        here.delete("Pod", name)
    gone(here, "greedy", "calm")


def test_pids_limit_contains_a_fork_bomb(cluster: Cluster, here: Space, set_nodes: SetNodes) -> None:
    w1 = cluster.lab["w1"]
    set_nodes(podPidsLimit=PIDS_LIMIT)
    here.create(pod("neighbour", nodeName="w1"))
    before = here.pod_when("neighbour", "runs", is_live)
    here.create(pod("bomb", container(BOMB), container(name="beside"), nodeName="w1"))
    group = _pids_cgroup(w1, here.pod_when("bomb", "runs", is_live))

    def processes() -> int:
        return int(w1.run(["cat", f"{group}/pids.current"]).stdout)

    until("the fork bomb has started", processes, holds=lambda count: count >= PIDS_LIMIT // 2)
    assert max(processes() for _ in range(50)) <= PIDS_LIMIT
    # The node still works: a new pod starts, other pods are unaffected, and heartbeats continue.
    here.create(pod("after", nodeName="w1"))
    here.pod_when("after", "runs", is_live)
    now = here.get("Pod", "neighbour")
    assert restarts(now) == [0] and is_live(now) and now["metadata"]["uid"] == before["metadata"]["uid"]
    assert statuses(here.get("Pod", "bomb"))["beside"]["restartCount"] == 0
    assert {each.name for each in containers.running(w1, now)} == {"main"}
    ready = next(each for each in cluster.api.get(f"{NODES}/w1")["status"]["conditions"] if each["type"] == "Ready")
    assert ready["status"] == "True"
    for name in ("bomb", "neighbour", "after"):
        here.delete("Pod", name)
    gone(here, "bomb", "neighbour", "after")


def _pids_cgroup(host: Host, pod: Object) -> str:
    """Return the directory of the cgroup that counts the processes of the pod's main container."""
    (main,) = (each for each in containers.running(host, pod) if each.name == "main")
    for line in host.run(["cat", f"/proc/{main.pid}/cgroup"]).stdout.splitlines():
        number, names, path = line.split(":", 2)
        if "pids" in names.split(",") or (number == "0" and not names and Path("/sys/fs/cgroup/cgroup.procs").exists()):
            root = "/sys/fs/cgroup/pids" if names else "/sys/fs/cgroup"
            return f"{root}{path}"
    raise AssertionError("the container is in no control group for pids")


def _log_kilobytes(cluster: Cluster, host: str, pod: Object) -> int:
    """Return the disk usage of the pod's logs in KiB. Hard-linked files count once."""
    directories = f"/var/log/pods/*_{pod['metadata']['uid']}/*/*.log*"
    listed = cluster.lab[host].run(["sh", "-c", f"du -kc {directories} | tail -n 1"]).stdout
    return int(listed.split()[0])


def test_log_flood_stays_within_the_rotation_limits(cluster: Cluster, here: Space, set_nodes: SetNodes) -> None:
    """Write about 200 MB at full speed. The retained lines must be in order and include the last one."""
    set_nodes(containerLogMaxSize="1Mi", containerLogMaxFiles=4)
    here.create(pod("calm", nodeName="w1"))
    here.pod_when("calm", "runs", is_live)
    script = f"cd /logs/{here.name}_flood_*/main; {UNTIL_HELD}; seq 1 4000000; echo done; sleep 1000"
    here.create(pod("flood", container(script, volumeMounts=[AT_LOGS]), nodeName="w1", volumes=[LOGS]))
    runs = here.pod_when("flood", "runs", is_live)
    most = 0

    def end() -> str:
        nonlocal most
        line = cluster.kubectl("logs", "-n", here.name, "flood", "--tail=1")
        most = max(most, _log_kilobytes(cluster, "w1", runs))
        return line

    until("the container has written its last line", end, holds=lambda text: text == "done\n", seconds=120, step=0.2)
    assert 1024 <= most <= 5 * 1024 + 64, "four files of 1 MiB, and one that awaits rotation"
    until(
        "the excess log files are removed",
        lambda: _log_kilobytes(cluster, "w1", runs),
        holds=lambda kilobytes: kilobytes <= 4 * 1024 + 64,
    )
    *numbers, last = cluster.kubectl("logs", "-n", here.name, "flood").splitlines()
    line_numbers = [int(number) for number in numbers]
    assert line_numbers == sorted(set(line_numbers)) and len(line_numbers) > 10_000, "in order, each once"
    assert (line_numbers[-1], last) == (4_000_000, "done")
    assert restarts(here.get("Pod", "calm")) == [0]
    for name in ("flood", "calm"):
        here.delete("Pod", name)


def test_logs_are_complete_across_rotations_and_a_restart(
    cluster: Cluster, here: Space, set_nodes: SetNodes, tmp_path: Path
) -> None:
    set_nodes(containerLogMaxSize="1Mi", containerLogMaxFiles=10)
    steps = 10
    script = f"""
[ -e /scratch/again ] && exec sleep 1000
touch /scratch/again
cd /logs/{here.name}_talker_*/main
for n in $(seq 0 {steps - 1}); do
    {UNTIL_HELD}
    seq $((n * 5000 + 1)) $((n * 5000 + 5000))
    until [ -e /scratch/followed ]; do sleep 0.1; done
    sleep 0.6
done
exit 1
"""
    volumes = [{"name": "scratch", "emptyDir": {}}, LOGS]
    mounts = [{"name": "scratch", "mountPath": "/scratch"}, AT_LOGS]
    main = container(script, volumeMounts=mounts)
    # The deadline keeps the follower from waiting forever if the log is never rotated.
    here.create(pod("talker", main, nodeName="w1", volumes=volumes, activeDeadlineSeconds=180))
    here.pod_when("talker", "has started", lambda pod: "running" in statuses(pod).get("main", {}).get("state", {}))
    everything = [str(number) for number in range(1, steps * 5000 + 1)]
    kubectl = Program("kubectl", cluster.kubeconfig, tmp_path)
    with entered(cluster.lab.segment), kubectl.running("logs", "-n", here.name, "-f", "talker") as follower:
        assert follower.stdout is not None
        first = follower.stdout.readline()
        kubectl("exec", "-n", here.name, "talker", "--", "touch", "/scratch/followed")
        followed = (first + follower.stdout.read()).splitlines()
        assert follower.wait(30) == 0
    assert followed == everything
    here.pod_when("talker", "was restarted", lambda pod: restarts(pod) == [1] and is_live(pod))
    assert cluster.kubectl("logs", "-n", here.name, "--previous", "talker").splitlines() == everything
    assert (
        cluster.kubectl("logs", "-n", here.name, "--previous", "--tail=30000", "talker").splitlines()
        == everything[20000:]
    )
    here.delete("Pod", "talker")
