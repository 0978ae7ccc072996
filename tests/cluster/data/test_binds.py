"""A Compose project keeps PostgreSQL and its files in bind mounts, beside a neighbour in the same namespace."""

from __future__ import annotations

import datetime as dt
import json
import re
import shlex
from pathlib import Path
from subprocess import CompletedProcess

import pytest

from orchestr8.api.storage.volume import RESTORE_PENDING
from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.data import postgres
from tests.cluster.manifests import container
from tests.cluster.space import Space
from tests.cluster.volumes.objects import node_of, volume_of

IMAGE = container("")["image"]
IDLE = {"image": IMAGE, "command": ["sh", "-c", "trap exit TERM; sleep 9999 & wait"], "restart": "always"}
# Each of these belongs to one host. Only the second is on the file system of the node's volumes.
PROJECT, FILES = "/root/forge", "/var/lib/forge-files"
DATABASE, UPLOADS, NEW = "forge-postgres-dir", "forge-var-lib-forge-files-dir", "forge-data-dir"


def forge() -> str:
    main = postgres.database("db", "")["spec"]["template"]["spec"]["containers"][0]
    database = {"image": main["image"], "command": main["command"], "user": "65534:65534", "restart": "always"}
    # The check would fail at once while the server is paused for a backup.
    check = {"test": ["CMD", "pg_isready", "-t", "15"], "interval": "1s", "retries": 1, "timeout": "20s"}
    services = {
        "db": database | {"volumes": ["./postgres:/data"], "healthcheck": check, "stop_grace_period": "2s"},
        "app": IDLE | {"volumes": ["./data:/data", f"{FILES}:/files", "/etc/localtime:/etc/localtime:ro"]},
        "web": IDLE | {"volumes": ["./data/public:/public:ro", f"{FILES}/avatars:/avatars"]},
    }
    return json.dumps({"name": "forge", "services": services})


@pytest.mark.usefixtures("s3")
def test_bind_mounts_survive_mistakes_and_a_lost_host(cluster: Cluster, space: Space, tmp_path: Path) -> None:
    def cli(line: str, check: bool = True) -> str:
        verb, *rest = shlex.split(line)
        return cluster.cli("-n", space.name, verb, *rest, check=check, timeout_seconds=400)

    def inside(service: str, script: str) -> str:
        ready = f"exec deploy/{service} -- echo ready"
        until(f"{service} runs", lambda: cli(ready, check=False), holds=bool, seconds=180, step=1)
        return cli(f"exec deploy/{service} -- sh -c {shlex.quote(script)}").strip()

    def on_node(*arguments: str) -> CompletedProcess[str]:
        command = [str(ORCHESTR8), *arguments, "-n", space.name]
        return old.run(command, env={"KUBECONFIG": str(cluster.kubeconfig)}, timeout_seconds=400)

    def deploy_on_node(directory: str) -> None:
        on_node("deploy", directory, "--name", "forge")

    def pods(prefix: str = "") -> set[str]:
        return {each["metadata"]["uid"] for each in space.objects("Pod") if each["metadata"]["name"].startswith(prefix)}

    def readiness() -> list[dict]:
        (pod,) = (each for each in space.objects("Pod") if each["metadata"]["name"].startswith("db-"))
        return [each for each in pod["status"]["conditions"] if each["type"] == "Ready"]

    def problems() -> dict[str, str]:
        return {each["reason"]: each["cause"] for each in cluster.status()["problems"] if DATABASE in each["hurts"]}

    def rows() -> int:
        return postgres.count_rows(cluster, space, "db")

    old, new = cluster.workers
    postgres.push_image(cluster)
    setup = f"mkdir -p {PROJECT}/postgres {FILES}; cd {PROJECT}; cat >compose.yaml; echo mine >postgres/note"
    old.run(["sh", "-ec", f"{setup}; chown -R 65534 postgres; echo first >{FILES}/a"], input=forge())
    deploy_on_node(PROJECT)

    # The neighbour runs on a plain hostPath, as 0.3.0 deployed it, and is then deployed from a laptop.
    wiki = json.dumps({"services": {"wiki": IDLE | {"volumes": ["./data:/data"]}}})
    new.run(["sh", "-ec", "mkdir /root/wiki; cat >/root/wiki/compose.yaml"], input=wiki)
    convert = [str(ORCHESTR8), "compose", "convert", "--bind-node", new.name, "-n", space.name]
    converted = new.run(convert, cwd="/root/wiki").stdout
    (tmp_path / "objects.yaml").write_text(converted)
    cli(f"apply -f {tmp_path}/objects.yaml")
    inside("wiki", "echo page >/data/page")
    (tmp_path / "wiki").mkdir()
    (tmp_path / "wiki/compose.yaml").write_text(wiki)
    cli(f"deploy {tmp_path}/wiki --name wiki")
    assert volume_of(space, "wiki-data-dir")["spec"]["local"]["path"] == "/root/wiki/data"
    wiki_pods = pods("wiki")

    assert volume_of(space, DATABASE)["spec"]["local"]["path"] == f"{PROJECT}/postgres"
    assert volume_of(space, NEW)["spec"]["storageClassName"] == "disk"
    inside("app", "echo logo >/data/public/logo")
    assert inside("web", "echo face >/avatars/jo; cat /public/logo") == "logo"
    assert old.run(["cat", f"{FILES}/avatars/jo"]).stdout == "face\n"

    (laptop := tmp_path / "elsewhere" / "forge").mkdir(parents=True)
    (laptop / "compose.yaml").write_text(forge())
    running = pods()
    cli(f"deploy {laptop} --name forge")
    assert pods() == running

    postgres.start_writing(cluster, space, "db")
    before_backup, ready_since = rows(), readiness()
    for claim in (DATABASE, UPLOADS, NEW):
        assert cli(f"volume backup {claim}").endswith("(snapshot)\n")
    after_backup = rows()
    until("the server still commits", rows, holds=lambda count: count > after_backup)
    assert readiness() == ready_since

    at = dt.datetime.now(dt.UTC).isoformat()
    postgres.query(cluster, space, "db", "create table newest (id int)")
    inside("app", "echo second >/files/a; echo extra >/files/b")
    output = " ".join(cli(f"rollback app/forge --at {at} --yes").split())
    assert rows() >= before_backup and postgres.query(cluster, space, "db", "select to_regclass('newest')") == ""
    assert old.run(["sh", "-c", f"cd {FILES}; ls -A; cat a"]).stdout.split() == ["a", "avatars", "first"]
    assert old.run(["stat", "-c", "%u", f"{PROJECT}/postgres"]).stdout == "65534\n"
    cli(re.search(r"To undo this rewind: orchestr8 (.*? rewind-\S+)", output)[1] + " --yes")
    assert postgres.query(cluster, space, "db", "select to_regclass('newest')") == "newest"
    assert inside("app", "cat /files/a /files/b").split() == ["second", "extra"]

    old.power_off()
    until(
        "the node is lost",
        lambda: cli(f"why pvc/{DATABASE}", check=False),
        holds=lambda it: "node restore" in it,
        seconds=90,
    )
    cli(f"volume restore {DATABASE} --from latest --yes")
    assert node_of(volume_of(space, DATABASE)) == new.name and rows() >= before_backup
    assert new.run(["ls", "-A", f"{PROJECT}/postgres"]).stdout.split() == ["note", "pg"]
    cluster.repair()
    until("the newer writes are reported", lambda: problems().get("VolumeWritesSuperseded", ""), holds=bool, seconds=90)
    assert f"outage is in {PROJECT}/postgres" in problems()["VolumeWritesSuperseded"]
    for node in (old, new):  # each still has the volume's earlier files
        cli(f"volume restore {DATABASE} --from latest --to {node.name} --yes")
        assert node_of(volume_of(space, DATABASE)) == node.name and rows() >= before_backup

    new.run(["sh", "-c", f"mv {PROJECT}/postgres {PROJECT}/gone; mkdir {PROJECT}/postgres"])
    cli("rollout restart deploy/db")
    until("the pod waits", problems, holds=lambda it: "VolumeDataMissing" in it, seconds=120, step=1)
    assert new.run(["ls", "-A", f"{PROJECT}/postgres"]).stdout == ""
    # This is how the restore of a whole cluster asks for the data.
    cluster.kubectl("annotate", "pv", volume_of(space, DATABASE)["metadata"]["name"], f"{RESTORE_PENDING}=true")
    restored = rows()
    assert restored >= before_backup

    cli(f"volume move {DATABASE} --class disk --stop-pods")
    postgres.query(cluster, space, "db", "create table converted (id int)")
    deploy_on_node(PROJECT)
    assert rows() == restored and postgres.query(cluster, space, "db", "select to_regclass('converted')") == "converted"
    assert "hostPath" not in json.dumps(space.get("Deployment", "db")["spec"])
    assert pods("wiki") == wiki_pods and inside("wiki", "cat /data/page") == "page"

    assert f"that includes {UPLOADS}" in on_node("volume", "move", NEW, "--to", new.name, "--stop-pods").stderr
    assert inside("app", "cat /files/b /data/public/logo").split() == ["extra", "logo"]
    assert new.run(["cat", f"{FILES}/avatars/jo"]).stdout == "face\n"

    volume = volume_of(space, UPLOADS)["metadata"]["name"]
    cli("delete deploy,pvc --all")
    until("the volume is gone", lambda: cluster.kubectl("get", "pv"), holds=lambda it: volume not in it, seconds=120)
    assert old.run(["cat", f"{FILES}/b"]).stdout == "extra\n"
