"""Bring back a cluster and its database from the backup target and the recovery key, after every host is lost."""

from __future__ import annotations

from tests.cluster.api import Api, until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.conftest import MakeLab
from tests.cluster.data import postgres
from tests.cluster.lab import registry
from tests.cluster.space import Space
from tests.cluster.volumes.objects import claim, secret
from tests.support.backup.servers import Garage


def test_cluster_and_database_return_from_the_target_and_the_recovery_key(lab_of: MakeLab) -> None:
    with lab_of("m1", "w1", "m2", "w2", registry=True) as lab, Garage(lab.directory / "garage", lab) as s3:
        registry.start(lab)
        with Cluster(lab, ["m1"], ["w1"]) as old:
            old.start_masters()
            old.start_workers()
            postgres.push_image(old)
            here = Space(old.api, "default")
            here.create(secret("s3-keys", **s3.credentials), claim("data", "200Mi"), postgres.database("db", "data"))
            postgres.start_writing(old, here, "db")
            old.cli("backup", "target", "set", s3.address, "--secret=s3-keys")
            committed = until("rows are written", lambda: postgres.count_rows(old, here, "db"), holds=lambda n: n > 20)
            old.cli("volume", "backup", "data", timeout_seconds=180)
            assert postgres.count_rows(old, here, "db") > committed, "the database was idle during the backup"
            until(
                "the target has a state that knows the backup",
                lambda: old.api.get("/orchestr8/v1/backups/target")["isCurrent"],
                holds=bool,
                seconds=120,
            )
            key = lab["m1"].run(["cat", "/var/lib/orchestr8/master/pki/recovery.key"]).stdout
            lab["m1"].power_off()
            lab["w1"].power_off()

        with Cluster(lab, ["m2"], ["w2"]) as new:
            master = lab["m2"]
            master.write("/root/key", key)
            init = [ORCHESTR8, "master", "init", f"--restore={s3.address}", "--recovery-key-file=/root/key"]
            init += ["--with-volumes", "--name=m1", f"--address={master.ip}"]
            assert "each volume is restored" in master.run(init, env=s3.credentials, timeout_seconds=120).stdout
            new.start_master("m2")
            new.kubeconfig.write_text(master.run([ORCHESTR8, "kubeconfig"]).stdout)
            new.api = Api(new.inside, new.kubeconfig)
            new.leader()
            new.start_workers()
            until("w1 is missed", lambda: new.cli("get", "node", "w1"), holds=lambda row: "NotReady" in row, seconds=90)
            new.cli("node", "fence", "w1")
            here = Space(new.api, "default")
            assert postgres.count_rows(new, here, "db") >= committed
            assert s3.address in new.cli("backup", "target", "show")
            assert "were kept" in new.cli("backup", "target", "remove")
