"""One command brings back a real host's site, databases, image and StatefulSet, and the host then returns."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path

import pytest

from orchestr8.api.storage.backup_status import BACKUP_STATUS
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.data.databases import Databases
from tests.cluster.ingress.conftest import ingress_enabled
from tests.cluster.lab.registry import WEB
from tests.cluster.manifests import container, stateful_set
from tests.cluster.space import Space
from tests.cluster.volumes.objects import claim, mount, of_claim, runs, volume_of

pytestmark = pytest.mark.slow
_SITE, _DATABASES = "shop.lab", ("db", "log")


@pytest.mark.usefixtures("s3")
def test_lost_host_is_restored_and_returns(cluster: Cluster, space: Space, tmp_path: Path) -> None:
    here, lost = Databases(cluster, space), cluster.lab["w1"]

    def run(line: str, check: bool = True) -> str:
        return " ".join(here.run(*shlex.split(line), check=check).split())

    def has_base(database: str) -> bool:
        volume = volume_of(space, f"{database}-postgres{database_images.OLD_POSTGRES}")
        status = json.loads(volume["metadata"]["annotations"].get(BACKUP_STATUS, "{}"))
        return "verified" in status and status["last"]["at"] >= status.get("archive", {}).get("baseDueAt", "9")

    def rows(database: str) -> str:
        return run(f"database shell {database} -- -Atc 'select array_agg(n order by n) from orders'").split()[-1]

    def superseded() -> dict[str, str]:
        found = (each for each in cluster.status()["problems"] if each["reason"] == "VolumeWritesSuperseded")
        return {each["hurts"].rpartition("/")[2]: each["remedy"] for each in found}

    image = database_images.push(cluster, f"postgres:{database_images.OLD_POSTGRES}")
    (tmp_path / "Dockerfile").write_text(f"FROM {WEB}\nRUN echo built > /tmp/built\n")
    with ingress_enabled(cluster):
        cluster.kill("w2", "worker")  # so that only w1 gets the built image
        cluster.cli("cordon", "w2")
        for each in _DATABASES:
            run(f"database create postgres {each} --size 512Mi --image {image}")
            run(f"database shell {each} -- -c 'create table orders as select 1 as n'")
        until("w2 is away", lambda: run("get node w2"), holds=lambda it: "NotReady" in it, seconds=120, step=2)
        assert "answers pings" in run("node restore w2 --yes", check=False)
        options = f"--port 8080 --volume /data:64Mi --storage-class disk --database db --host {_SITE}"
        run(f"deploy {tmp_path} --name shop {options}")
        run("annotate pvc shop-data 'orchestr8.io/backup-schedule=0 0 1 1 *'")  # so that the later file is in no backup
        queue = container(volumeMounts=[mount("queue", "/data")])
        space.create(claim("queue"), stateful_set("queue", replicas=1, containers=[queue], volumes=[of_claim("queue")]))
        runs(space, "queue-0")
        until("the archives have bases", lambda: all(map(has_base, _DATABASES)), holds=bool, seconds=400, step=2)
        for name, target in (("shop-data", "app/shop"), ("queue", "queue-0")):
            run(f"exec {target} -- sh -c 'printf saved > /data/file'")
            run(f"volume backup {name}")
        run("exec app/shop -- sh -c 'sleep 3; printf later > /data/file; sync'")
        for each in _DATABASES:
            run(f"database shell {each} -- -c 'insert into orders values (2)'")
            run(f"database list-backups {each}")  # uploads the WAL
        record = ("get", "configmap", "orchestr8-image-backups", "-n", "kube-system", "-o", "yaml")
        until("the image is saved", lambda: cluster.cli(*record), holds=lambda it: "isBackedUp" in it, step=2)

        lost.power_off()
        cluster.start_worker("w2")
        cluster.cli("uncordon", "w2")
        until(
            "the status offers the command",
            lambda: run("status", check=False),
            holds=lambda it: "orchestr8 node restore w1" in it and "power and network of w1" in it,
            seconds=120,
            step=2,
        )
        plan = run("node restore w1 --dry-run")
        assert re.search(r"claim shop-data is \S+ older than that of claim db-postgres|from the same instant", plan)
        report = run("node restore w1 --same-instant --yes")
        print(plan, report, run("get operations -A"), sep="\n")
        assert f"the site {_SITE} answers" in report and "is from the same instant" in report
        assert run("exec app/shop -- cat /data/file /tmp/built") == "savedbuilt"
        assert run("exec queue-0 -- cat /data/file") == "saved"
        assert (rows("db"), rows("log")) == ("{1}", "{1,2}"), "only the shop's database must agree with files"

        run("exec app/shop -- sh -c 'printf restored > /data/file'")
        cluster.repair()
        remedies = until("the newer data is reported", superseded, holds=lambda it: len(it) == 4, seconds=120, step=2)
        assert space.name not in lost.run(["podman", "ps", "--format", "{{.Labels}}"]).stdout
        assert run("exec app/shop -- cat /data/file") == "restored" and "out-of-service" not in run("describe node w1")
        run(remedies["shop-data"].rpartition("run: orchestr8 ")[2].replace("OTHER", "shop-data") + " --yes")
        assert run("exec app/shop -- cat /data/file") == "later"
