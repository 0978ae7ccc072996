"""Tests of backup and restore, both in a running cluster and on hosts that have lost all their data."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from tests.cluster import containers
from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.lab import Host
from tests.cluster.manifests import config_map, deployment, pod, service
from tests.cluster.space import Space, space
from tests.cluster.traffic import answering, traffic
from tests.cluster.watcher import watching

pytestmark = pytest.mark.three_masters

_NAME = re.compile(r"orchestr8-\S+\.o8b")


@pytest.fixture(scope="module")
def here(shared_cluster: Cluster) -> Iterator[Space]:
    """Yield a namespace with a Service and pods that no restore may disturb."""
    with space(shared_cluster.api, "backups") as namespace:
        namespace.create(deployment("web", replicas=2), service("web"), pod("kept"))
        namespace.live_pods("web", 2)
        namespace.live_pods("kept", 1)
        address, w1 = namespace.address("web"), shared_cluster.workers[0]
        until("w1 reaches the Service", lambda: answering(w1, address, 4), holds=lambda names: "" not in names)
        yield namespace


def create_backup(cluster: Cluster) -> str:
    """Create a backup on the kubeconfig's first master, and return its name."""
    (name,) = _NAME.findall(cluster.cli("backup", "create"))
    return str(name)


def running(cluster: Cluster, here: Space, *apps: str) -> set[containers.Container]:
    """Return the running containers of these apps' pods."""
    pods = [pod for app in apps for pod in here.pods(app)]
    return {each for worker in cluster.workers for pod in pods for each in containers.running(worker, pod)}


def test_every_master_creates_a_backup_automatically(cluster: Cluster) -> None:
    backups = until(
        "each master has a backup",
        lambda: cluster.api.get("/orchestr8/v1/backups")["masters"],
        holds=lambda masters: sorted(each["master"] for each in masters if each["entries"]) == ["m1", "m2", "m3"],
    )
    assert {entry["header"]["reason"] for each in backups for entry in each["entries"]} >= {"first"}
    keys = {host.run(["cat", "/var/lib/orchestr8/master/pki/recovery.key"]).stdout for host in cluster.masters}
    assert len(keys) == 1, "the masters hold different recovery keys"
    listed = cluster.cli("backup", "list")
    assert all(f" {host.name} " in listed for host in cluster.masters)


def test_backup_is_found_on_any_master(cluster: Cluster) -> None:
    for host in cluster.masters[:0:-1]:  # the CLI tries m1 first
        name = until(
            "this master's backup is the newest (names have whole seconds)",
            lambda host=host: _create_backup_on(cluster, host),
            holds=lambda name: all(name[:26] > other[:26] for other in _other_backups(cluster, name)),
            step=0.3,
        )
        for what in ("latest", name):
            assert cluster.cli("backup", "verify", what).strip().endswith(f"by {host.name}")


def _create_backup_on(cluster: Cluster, master: Host) -> str:
    response = cluster.api.at(master.ip).request("POST", "/orchestr8/v1/backups", {}, timeout_seconds=60)
    return str(response["result"]["name"])


def _other_backups(cluster: Cluster, name: str) -> list[str]:
    masters = cluster.api.request("GET", "/orchestr8/v1/backups", timeout_seconds=60)["masters"]
    names = [entry["name"] for each in masters for entry in each["entries"]]
    names.remove(name)
    return names


def test_restore_reverts_state_without_disturbing_running_pods(cluster: Cluster, here: Space) -> None:
    here.create(config_map("kept", value="then"), pod("doomed"))
    here.live_pods("doomed", 1)
    (doomed,) = here.pods("doomed")
    backup = create_backup(cluster)
    untouched = running(cluster, here, "web", "kept")
    assert len(untouched) == 3

    here.delete("Pod", "doomed")
    until("doomed is gone", lambda: here.pods("doomed"), holds=lambda pods: not pods, seconds=60)
    here.patch("ConfigMap", "kept", {"data": {"value": "now"}})
    here.create(config_map("late"), pod("late"), deployment("more", replicas=1))
    here.live_pods("late", 1)
    here.live_pods("more", 1)
    (late,) = here.pods("late")
    before = int(cluster.status()["revision"])

    with (
        watching(cluster.api, cluster.masters[1], here.path("ConfigMap")) as watcher,
        traffic(cluster.workers[0], here.address("web")) as requests,
    ):
        printed = cluster.cli("backup", "restore", backup, "--yes")
        assert "restored to" in printed
        until("the watch ends", lambda: watcher.ended, holds=bool)
        assert watcher.events[-1]["type"] == "ERROR" and watcher.events[-1]["object"]["code"] == 410
        assert here.get("ConfigMap", "kept")["data"] == {"value": "then"}
        (again,) = here.live_pods("doomed", 1)
        assert again["metadata"]["uid"] == doomed["metadata"]["uid"]
        until(
            "the pod created after the backup is stopped",
            lambda: [each for worker in cluster.workers for each in containers.running(worker, late)],
            holds=lambda remaining: not remaining,
        )
        here.live_pods("web", 2)
        here.live_pods("kept", 1)
    assert not requests.failed and requests.sent
    assert running(cluster, here, "web", "kept") == untouched
    for path in (here.path("ConfigMap"), here.path("Pod"), here.path("Deployment")):
        names = [[obj["metadata"]["name"] for obj in cluster.api.at(m.ip).items(path)] for m in cluster.masters]
        assert names[0] == names[1] == names[2] and "late" not in names[0] and "more" not in names[0]
    assert int(cluster.status()["revision"]) >= before + 1_000_000
    here.create(config_map("after"))
    assert "before restore" in cluster.cli("backup", "list")
    here.delete("Pod", "doomed")


def test_backup_file_is_verified_and_restored_from_a_client(cluster: Cluster, here: Space) -> None:
    here.create(config_map("in-the-file"))
    backup = create_backup(cluster)
    file, key = cluster.lab.directory / backup, cluster.lab.directory / "recovery.key"
    cluster.cli("backup", "get", backup, "-o", str(file))
    key.write_text(cluster.masters[0].run(["cat", "/var/lib/orchestr8/master/pki/recovery.key"]).stdout)
    assert "is valid" in cluster.cli("backup", "verify", str(file), f"--recovery-key-file={key}")
    here.delete("ConfigMap", "in-the-file")
    damaged = cluster.lab.directory / "damaged.o8b"
    content = bytearray(file.read_bytes())
    content[len(content) // 2] ^= 1
    damaged.write_bytes(content)
    revision = int(cluster.status()["revision"])
    assert cluster.cli("backup", "restore", str(damaged), "--yes", check=False) == ""
    # Controllers may write in the meantime, but a restore would raise the revision much further.
    assert int(cluster.status()["revision"]) - revision < 1_000, "a damaged file changed the cluster"
    assert "in-the-file" not in [obj["metadata"]["name"] for obj in cluster.api.items(here.path("ConfigMap"))]
    cluster.cli("backup", "restore", str(file), "--yes")
    assert here.get("ConfigMap", "in-the-file")
    here.delete("ConfigMap", "in-the-file")


def fetch(cluster: Cluster, name: str) -> tuple[str, str]:
    """Copy a new backup and the recovery key out of the cluster, and return their paths."""
    file, key = cluster.lab.directory / f"{name}.o8b", cluster.lab.directory / f"{name}.key"
    cluster.cli("backup", "get", create_backup(cluster), "-o", str(file))
    key.write_text(cluster.masters[0].run(["cat", "/var/lib/orchestr8/master/pki/recovery.key"]).stdout)
    return str(file), str(key)


def restore_on_m1(cluster: Cluster, file: str, *options: str) -> dict[str, str]:
    """Restore the backup on m1 and start it. Return the other masters' join commands by name."""
    first = cluster.masters[0]
    command = [ORCHESTR8, "master", "init", f"--restore={file}", f"--name={first.name}", *options]
    printed = first.run(command).stdout
    cluster.start_master(first.name)
    until(
        "the restored master leads", cluster.status, holds=lambda status: status["quorum"] and status["leader"] == "m1"
    )
    return {line.split()[-1]: line for line in re.findall(r"orchestr8 (join .* --master --name \S+)", printed)}


def wait_voters(cluster: Cluster) -> None:
    """Wait until all masters are connected voters, which means that they have caught up with the leader."""
    cluster.wait_masters()
    until(
        "all masters vote",
        cluster.status,
        holds=lambda status: sorted(each["role"] for each in status["masters"]) == ["leader", "voter", "voter"],
    )


def test_restore_without_quorum_and_other_masters_rejoin_automatically(cluster: Cluster, here: Space) -> None:
    here.create(config_map("before-the-loss"))
    file, _ = fetch(cluster, "quorum")
    untouched = running(cluster, here, "web", "kept")
    here.create(config_map("after-the-backup"))
    for master in cluster.masters:
        cluster.kill(master.name, "master")
    restore_on_m1(cluster, file, "--force")
    assert "m1 is the leader" in cluster.cli("status")
    here.create(config_map("by-the-first"))
    for master in cluster.masters[1:]:
        cluster.start_master(master.name)
    wait_voters(cluster)
    for master in cluster.masters:
        names = {obj["metadata"]["name"] for obj in cluster.api.at(master.ip).items(here.path("ConfigMap"))}
        assert names >= {"before-the-loss", "by-the-first"} and "after-the-backup" not in names
    cluster.kill("m1", "master")
    until("another master leads", cluster.leader, holds=lambda name: name != "m1", seconds=60)
    here.create_with_retry(config_map("by-the-others"))
    cluster.repair()
    here.live_pods("web", 2)
    assert running(cluster, here, "web", "kept") == untouched
    assert cluster.masters[0].run(["sh", "-c", "ls -d /var/lib/orchestr8/master/aside-*"]).stdout


def test_restore_onto_wiped_masters_keeps_workers_running(cluster: Cluster, here: Space) -> None:
    here.create(config_map("saved"))
    file, key = fetch(cluster, "disaster")
    untouched = running(cluster, here, "web", "kept")
    with traffic(cluster.workers[0], here.address("web")) as requests:
        for master in cluster.masters:
            cluster.kill(master.name, "master")
            master.run(["rm", "-rf", "/var/lib/orchestr8/master", "/etc/orchestr8"])
        lines = restore_on_m1(cluster, file, f"--recovery-key-file={key}")
        assert sorted(lines) == ["m2", "m3"]
        for master in cluster.masters[1:]:
            master.run([ORCHESTR8, *lines[master.name].split()])
            cluster.start_master(master.name)
        wait_voters(cluster)
        cluster.wait_nodes()
    assert requests.sent and not requests.failed
    assert here.get("ConfigMap", "saved")
    here.live_pods("web", 2)
    assert running(cluster, here, "web", "kept") == untouched
    here.create(deployment("new", replicas=2))
    here.live_pods("new", 2)
    here.delete("Deployment", "new")
    cluster.kill("m1", "master")
    until("another master leads", cluster.leader, holds=lambda name: name != "m1", seconds=60)
    until("the new leader serves the restored data", lambda: here.get("ConfigMap", "saved"), holds=bool)
