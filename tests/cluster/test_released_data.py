"""Data of release 0.3.0 survives the upgrade, the next release and a return to 0.3.0, and its backups improve."""

from __future__ import annotations

import json
import re
import shlex

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.data import database_images
from tests.cluster.lab import images, registry
from tests.cluster.lab.programs import push
from tests.support.cli.released import released_program

pytestmark = pytest.mark.slow

IDLE = ["sh", "-c", "trap exit TERM; sleep 9999 & wait"]
FILES = {"vault": "/vault/db", "wiki": "/data/page"}


@pytest.fixture
def cluster(lab_of, tmp_path):
    with lab_of("h1", registry=True) as lab, Cluster(lab, ["h1"], ["h1"]) as cluster:
        registry.start(lab)
        cluster.programs["h1"] = released_program(tmp_path / "release")
        cluster.start_masters()
        cluster.start_workers()
        yield cluster


def test_image_volume_and_bind_mount_get_claims_with_their_files(cluster):
    def run(line, check=True):
        command = [*cluster.programs["h1"], *shlex.split(line)]
        return host.run(command, env={"KUBECONFIG": str(cluster.kubeconfig)}, check=check, timeout_seconds=400).stdout

    def release(version):
        vault = push(cluster.lab, images.build("vault", version, images.busybox_files(), cmd=IDLE, volumes=["/vault"]))
        run(f"deploy --image {vault}")
        wiki = {
            "image": registry.BUSYBOX,
            "command": [*IDLE, version],
            "restart": "always",
            "volumes": ["./data:/data"],
        }
        host.write("/root/wiki/compose.yaml", json.dumps({"services": {"wiki": wiki}}))
        run("deploy /root/wiki -n default")

    def append(word):
        """Return the words that each application's file then has."""
        lines = (f"exec deploy/{name} -- sh -c 'echo {word} >>{path}; cat {path}'" for name, path in FILES.items())
        return [run(each).split() for each in lines]

    def switch_to(program):
        cluster.programs["h1"] = program
        for role in ("master", "worker"):
            cluster.stop("h1", role)
            cluster.repair()
        until("the worker is connected", lambda: run("exec deploy/wiki -- echo yes", False), holds=bool, seconds=120)

    def claims():
        return {each["metadata"]["name"] for each in json.loads(run("get pvc -o json"))["items"]}

    host, released = cluster.workers[0], cluster.programs["h1"]
    release("1")
    assert append("old") == [["old"]] * 2 and not claims()

    switch_to([ORCHESTR8])
    release("2")
    assert append("new") == [["old", "new"]] * 2 and len(claims()) == 2
    assert host.run(["cat", "/root/wiki/data/page"]).stdout.split() == ["old", "new"]

    switch_to(released)
    for name in FILES:
        run(f"rollout restart deploy/{name}")
        run(f"rollout status deploy/{name}")
    assert append("back") == [["old", "new", "back"]] * 2


def test_database_gets_backup_mode_with_its_worker_and_without_a_restart(cluster, tmp_path):
    def run(line, check=True):
        command = ["sh", "-c", 'exec "$@" 2>&1', "sh", *cluster.programs["h1"], *shlex.split(line)]
        environment = {"KUBECONFIG": str(cluster.kubeconfig)}
        return cluster.workers[0].run(command, env=environment, check=check, timeout_seconds=400).stdout

    def upgrade(role):
        cluster.programs["h1"] = [ORCHESTR8]
        cluster.stop("h1", role)
        cluster.repair()
        until("the worker is connected", lambda: run("exec deploy/db -- echo yes", False), holds="yes\n".__eq__)

    def server_id():
        return re.search(r"run_id:(\w+)", run("database shell db -- info server"))[1]

    def back_up(note):
        run(f"database shell db -- set note {note}")
        run("volume backup db-valkey")
        return json.loads(run("volume list-backups db-valkey -o json"))["backups"][-1]

    run(f"database create valkey db --storage-class local --image {database_images.push(cluster, 'valkey:1')}")
    started = server_id()
    upgrade("master")
    (tmp_path / "target").mkdir()
    run(f"backup target set file://{tmp_path}/target")
    old = back_up("old")
    assert old["isLiveCopy"] and old["changed"] and "may be inconsistent" in run("status", False)

    upgrade("worker")
    new = back_up("new")
    assert not new["isLiveCopy"] and not new["changed"] and "backup mode" in run("get events")
    assert server_id() == started
    for backup, note in ((old, "old"), (new, "new")):
        assert ("may be inconsistent" in run(f"database restore db --from {backup['id']} --yes")) == (note == "old")
        assert run("database shell db -- get note").split()[-1] == note
