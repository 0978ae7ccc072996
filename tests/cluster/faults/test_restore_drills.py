"""Tests of restoring a backup on a spare host while the cluster is still running."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager

from orchestr8.raft.membership.replaced import REPLACED
from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.lab import Lab

MASTERS = ("m1", "m2", "m3")
STATE = "/var/lib/orchestr8/master"


def test_a_drill_is_refused_beside_production_and_harmless_behind_a_partition(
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
