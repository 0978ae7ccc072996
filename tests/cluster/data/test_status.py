"""The reports about a database's backup on an SFTP server: of a live copy, and when its node loses power."""

from __future__ import annotations

import base64
import json
import shlex
import signal
import subprocess
from pathlib import Path

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.manifests import container, stateful_set
from tests.cluster.space import space
from tests.cluster.volumes.objects import claim, inside, mount, node_of, of_claim, runs, secret, volume_of
from tests.support.backup.databases import create_torn_database
from tests.support.backup.servers import Sshd
from tests.support.problems.advice import fixes

pytestmark = pytest.mark.slow
_WRITER = 'while :; do echo $((n += 1)) 1<>"$0/counter"; touch -c "$0/app.db"; sleep 0.1; done'


@fixes("VolumeNodeDown", "VolumeDataMissing", "VolumeWritesSuperseded")
def test_advice_for_data_on_a_dead_node_brings_the_data_back(cluster: Cluster, sshd: Sshd) -> None:
    with space(cluster.api, "reports") as here:

        def cli(*arguments: str) -> str:
            return cluster.cli(*arguments, "-n", here.name, timeout_seconds=180)

        def volume_problems() -> list[dict]:
            return [each for each in cluster.status()["problems"] if each["reason"].startswith("Volume")]

        main = container(volumeMounts=[mount("data", "/data")])
        database = stateful_set("db", replicas=1, containers=[main], volumes=[of_claim("data")])
        here.create(secret("keys", **sshd.credentials), claim("data"), database)
        runs(here, "db-0")
        inside(cluster, here, "db-0", "echo precious > /data/rows")
        dead = node_of(volume_of(here, "data"))
        (spare,) = {each.name for each in cluster.workers} - {dead}
        assert "NOT backed up: set a target" in cli("status")
        assert not volume_problems()

        cli("backup", "target", "set", sshd.address, "--secret=keys")
        try:
            cli("volume", "backup", "data")
            assert "old (snapshot, " in cli("why", "pvc/data")
            simulated = cluster.cli("whatif", "lose", dead, check=False)
            assert f"Claim reports/data keeps its data on node {dead} and has a backup that is" in simulated

            inside(cluster, here, "db-0", "echo late > /data/more; sync /data/more /data")
            cluster.lab[dead].power_off()
            cause = f"its data is on node {dead}, which is not responding; it has a backup that is"
            explained = until("why names the dead node", lambda: cli("why", "db-0"), holds=lambda text: cause in text)
            command = f"orchestr8 node restore {dead}"
            assert f"next:  {command}  #" in explained
            assert any(cause in line and command in line for line in cluster.status()["warnings"])
            assert f"Next: check the power and network of {dead}" in str(cluster.status()["warnings"])
            assert f'restore_to="{spare}"' in cluster.kubectl("get", "--raw", "/metrics?objects=true")

            cluster.cli(*shlex.split(command)[1:], "--yes", timeout_seconds=180)
            here.pod_when("db-0", "runs on the spare node", lambda pod: pod["spec"].get("nodeName") == spare)
            runs(here, "db-0")
            assert inside(cluster, here, "db-0", "cat /data/rows") == "precious"
            assert not volume_problems()

            spec = volume_of(here, "data")["spec"]
            cluster.lab[spare].run(["rm", "-r", (spec.get("local") or spec["hostPath"])["path"]])
            cli("delete", "pod", "db-0", "--wait=false")
            (problem,) = until("the data is reported missing", volume_problems, holds=bool, seconds=90)
            assert (problem["reason"], problem["severity"]) == ("VolumeDataMissing", "failure")
            cluster.cli(*shlex.split(problem["remedy"], comments=True)[1:], "--yes", timeout_seconds=180)
            runs(here, "db-0")
            assert inside(cluster, here, "db-0", "cat /data/rows") == "precious" and not volume_problems()

            cluster.repair()
            (problem,) = until("the newer writes are reported", volume_problems, holds=bool, seconds=90)
            trash = json.loads(cluster.cli("volume", "list", "--deleted", "-o", "json"))["items"]
            (entry,) = (each["entry"] for each in trash if each["entry"]["id"] in problem["cause"])
            assert (problem["reason"], entry["origin"]["reason"]) == ("VolumeWritesSuperseded", "superseded")
            assert entry["id"] in cli("why", "pvc/data")
            cluster.cli(*shlex.split(problem["remedy"], comments=True)[1:])
            until("the problem is dismissed", volume_problems, holds=lambda found: not found)
            assert inside(cluster, here, "db-0", "ls /data").split().count("more") == 0
            restore = shlex.split(problem["remedy"].rpartition("run: ")[2].replace("OTHER", "data"))
            cluster.cli(*restore[1:], "--yes", timeout_seconds=180)
            runs(here, "db-0")
            assert inside(cluster, here, "db-0", "cat /data/more") == "late"
            until("the problem is gone", volume_problems, holds=lambda found: not found)
        finally:
            cluster.repair()
            cluster.cli("backup", "target", "remove")


@fixes("VolumeBackupInconsistent")
def test_database_that_changes_during_a_live_copy_is_reported(cluster: Cluster, sshd: Sshd, tmp_path: Path) -> None:
    with space(cluster.api, "changing") as here:

        def cli(*arguments: str) -> str:
            """Return the command's output together with its warnings."""
            command = shlex.join([str(ORCHESTR8), *arguments, "-n", here.name])
            words = ["env", f"KUBECONFIG={cluster.kubeconfig}", "sh", "-c", f"{command} 2>&1"]
            return " ".join(cluster.lab.outside(words, timeout_seconds=180).split())

        def problems() -> dict[str, dict]:
            return {each["reason"]: each for each in cluster.status()["problems"] if here.name in each["hurts"]}

        def back_up_until(words: str) -> str:
            return until(
                "a file changes", lambda: cli("volume", "backup", "data"), holds=lambda it: words in it, seconds=180
            )

        main = container(volumeMounts=[mount("data", "/data")])
        database = stateful_set("db", replicas=1, containers=[main], volumes=[of_claim("data")])
        here.create(secret("keys", **sshd.credentials), claim("data"), database)
        runs(here, "db-0")
        volume = volume_of(here, "data")
        node, files = cluster.lab[node_of(volume)], volume["spec"]["local"]["path"]
        cli("backup", "target", "set", sshd.address, "--secret=keys")
        # A backup would pause a pod, so the writer is a program of the host.
        writer = node.popen(["sh", "-c", _WRITER, files], stderr=subprocess.DEVNULL)
        try:
            remedy = "orchestr8 volume move data -n changing --class disk --stop-pods"
            assert remedy in back_up_until("counter (rewritten) changed during the copy")
            assert problems()["VolumeBackupInconsistent"]["remedy"].startswith(remedy)
            assert "counter (rewritten) changed during the live copy" in cli("why", "pvc/data")

            create_torn_database(tmp_path / "app.db")
            script = (
                f"base64 -d >{files}/new && mv {files}/new {files}/app.db && mkfifo {files}/a && ln {files}/a {files}/b"
            )
            node.run(["sh", "-c", script], input=base64.b64encode((tmp_path / "app.db").read_bytes()).decode())
            back_up_until("app.db (SQLite)")
            failed = until("the trial fails", problems, holds=lambda it: "VolumeVerificationFailed" in it, seconds=180)
            assert "has a corrupt database: app.db (" in failed["VolumeVerificationFailed"]["cause"]
            assert "live copy, corrupt" in cli("volume", "list-backups", "data")

            corrupt = json.loads(cluster.cli("volume", "list-backups", "data", "-n", here.name, "-o", "json"))[
                "backups"
            ][-1]["id"]
            restored = cli("volume", "restore", "data", f"--from={corrupt}", "--yes")
            assert "has a corrupt database: app.db (" in restored.partition("restored data on")[0]
            assert "note: left out " in restored and "b (hard link to a special file" in restored
            runs(here, "db-0")

            writer.send_signal(signal.SIGKILL)
            inside(cluster, here, "db-0", "rm -f /data/app.db /data/a /data/b")
            cluster.cli(*shlex.split(remedy)[1:], timeout_seconds=180)
            runs(here, "db-0")
            assert cli("volume", "backup", "data").endswith("(snapshot)")
            until("the problems are gone", problems, holds=lambda it: not it, seconds=180)
        finally:
            writer.kill()
            writer.wait()
            cluster.cli("backup", "target", "remove")
