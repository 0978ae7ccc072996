"""Tests of a restore without --drill on a spare host, while the cluster is still running."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from orchestr8.raft.membership.replaced import REPLACED
from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.lab import Lab
from tests.support.backup.servers import Garage
from tests.support.problems.advice import fixes

MASTERS = ("m1", "m2", "m3")
STATE = "/var/lib/orchestr8/master"


def test_a_restore_is_refused_beside_production_and_harmless_behind_a_partition(
    lab_of: Callable[..., AbstractContextManager[Lab]],
) -> None:
    with lab_of(*MASTERS, "spare") as lab, Cluster(lab, MASTERS, ()) as production:
        production.start_masters()
        spare, file = lab["spare"], lab.directory / "copy.o8b"
        production.cli("backup", "create")
        production.cli("backup", "get", "latest", "-o", str(file))
        spare.write("/root/key", lab["m1"].run(["cat", f"{STATE}/pki/recovery.key"]).stdout, 0o600)
        restore = [ORCHESTR8, "master", "init", f"--restore={file}", "--recovery-key-file=/root/key"]
        restore += ["--name=spare", f"--address={spare.ip}"]

        refused = spare.run(restore, check=False)
        message = " ".join(refused.stderr.split())
        assert refused.returncode == 4 and all(f"master {name} ({lab[name].ip}:7443)" in message for name in MASTERS)
        assert "add --drill" in message

        lab.isolate("spare")
        spare.run(restore)
        lab.heal()
        production.start_master("spare")
        until(
            "the drill serves",
            lambda: spare.run([ORCHESTR8, "status"], check=False).stdout,
            holds=lambda printed: "spare is the leader" in printed,
            seconds=60,
        )
        spare.run([ORCHESTR8, "create", "configmap", "in-the-drill"])

        for name in MASTERS:  # each returns without a quorum, as after a blackout
            production.kill(name, "master")
        production.repair()
        production.cli("create", "configmap", "in-production")
        assert "in-the-drill" not in production.cli("get", "configmaps")
        assert "in-production" not in spare.run([ORCHESTR8, "get", "configmaps"]).stdout
        assert production.status()["epoch"] == 0
        assert not any(REPLACED in lab[name].run(["ls", f"{STATE}/raft"]).stdout.split() for name in MASTERS)

        production.kill("spare", "master")
        assert spare.run([ORCHESTR8, "get", "configmaps"], check=False).returncode, "it must not reach production"


@fixes("BackupTargetNotOwned")
@pytest.mark.slow
def test_a_restore_from_the_live_target_leaves_it_to_production(
    lab_of: Callable[..., AbstractContextManager[Lab]], tmp_path: Path
) -> None:
    with lab_of(*MASTERS, "spare") as lab, Cluster(lab, MASTERS, ()) as production, Garage(tmp_path, lab) as s3:

        def run(host: str, *words: str) -> str:
            return lab[host].run([ORCHESTR8, *words], check=False).stdout

        def show(host: str) -> dict:
            return json.loads(run(host, "backup", "target", "show", "-o", "json") or "{}")

        def await_ownership(host: str, state: str) -> None:
            def holds(shown: dict) -> bool:
                return bool(shown) and shown["ownership"]["state"] == state

            until(f"the target is {state} for {host}", lambda: show(host), holds=holds, seconds=400, step=5)

        def problems(host: str) -> list[dict]:
            listed = json.loads(run(host, "status", "-o", "json"))["problems"]
            return [each for each in listed if each["reason"] == "BackupTargetNotOwned"]

        def uploaders() -> set[str]:
            script = f'eval "$({ORCHESTR8} backup restic-env --target "$0" --recovery-key-file /root/key)"; '
            script += f"set -a; . /root/s3; {ORCHESTR8} backup restic snapshots --no-lock --json"
            snapshots = json.loads(spare.run(["sh", "-c", script, s3.address]).stdout)
            return {each["paths"][0] for each in snapshots if each["paths"][0].endswith(".for-target")}

        production.start_masters()
        lab["m2"].run([ORCHESTR8, "kubeconfig", "-o", "/root/.kube/config"])
        spare, keys = lab["spare"], [f"{name}={value}" for name, value in s3.credentials.items()]
        production.cli("create", "secret", "generic", "s3", "-n", "kube-system", *(f"--from-literal={k}" for k in keys))
        production.cli("backup", "target", "set", s3.address, "--secret=s3", timeout_seconds=180)
        spare.write("/root/s3", "\n".join(keys), 0o600)
        spare.write("/root/key", lab["m1"].run(["cat", f"{STATE}/pki/recovery.key"]).stdout, 0o600)
        for name in MASTERS:
            lab.cut("spare", name)
        restore = [f"--restore={s3.address}", "--recovery-key-file=/root/key", "--target-keys=/root/s3"]
        place = ["--name=spare", f"--address={spare.ip}", "--data-dir=/var/lib/orchestr8/drill"]
        spare.run([ORCHESTR8, "master", "init", *restore, *place], timeout_seconds=180)
        production.start_master("spare")

        await_ownership("spare", "foreign")
        assert uploaders() == {f"{STATE}/backups/.for-target"} and not problems("m2")
        (problem,) = problems("spare")
        assert "--take-over" in spare.run([ORCHESTR8, "backup", "target", "show"]).stderr

        spare.run(["sh", "-c", problem["remedy"].replace("orchestr8", ORCHESTR8, 1)], timeout_seconds=180)
        await_ownership("m2", "foreign")
        assert problems("m2")
        await_ownership("spare", "owned")
        until("the copy uploads its state", lambda: show("spare")["isCurrent"], holds=bool, seconds=120, step=2)
        assert len(uploaders()) == 2 and not problems("spare")
