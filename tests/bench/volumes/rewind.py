"""``python -m tests.bench.volumes.rewind``: `rollback --at` beside a plain `restic restore` of the same data from S3.

The data is a PostgreSQL table, which is the slow case, because files return from a snapshot without being copied. The
rewind is timed as a whole command, including the preview, the replay of the WAL and the start of the pods.
"""

from __future__ import annotations

import argparse
import datetime as dt
import json
import statistics
import sys
import time

from orchestr8.api.operation import FINAL_PHASES
from orchestr8.api.storage.backup_status import BACKUP_STATUS
from orchestr8.util.trees import remove_tree
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.data.databases import Databases
from tests.cluster.lab import Lab, images, registry
from tests.cluster.lab.inside import entered
from tests.cluster.lab.lab import REGISTRY, REGISTRY_HOST
from tests.cluster.space import Space
from tests.cluster.volumes.objects import volume_of
from tests.support.backup.servers import RESTIC, Garage

_VERSION, _RATIO_MAX, _SECONDS = database_images.NEW_POSTGRES, 2.0, 1_200
_CLAIM = f"db-postgres{_VERSION}"
_ROWS_PER_MIB = 896  # a page holds seven
# As process 1, httpd would ignore SIGTERM, and the benchmark would measure its grace period.
_SERVER = "trap 'exit 0' TERM; httpd -f -p 8080 & wait"
_FILL = """create table orders as select n, (select string_agg(sha512(int8send(n * 16 + part)), '')
from generate_series(0, 15) part) from generate_series(1, {}) n"""


def _wait_for_backups(db: Databases) -> None:
    def is_settled() -> bool:
        status = json.loads(volume_of(db.space, _CLAIM)["metadata"]["annotations"].get(BACKUP_STATUS, "{}"))
        operations = db.cluster.api.items("/apis/ops.orchestr8.io/v1/operations")
        if any(each["status"]["phase"] not in FINAL_PHASES for each in operations):  # a prune follows each backup
            return False
        return "verified" in status and status["last"]["at"] >= status.get("archive", {}).get("baseDueAt", "9")

    until("no backup is running", is_settled, holds=bool, seconds=_SECONDS, step=2)


def _measure(db: Databases, garage: Garage, rows: int) -> tuple[float, float]:
    """Return the seconds of restic and of the rewind."""
    _wait_for_backups(db)
    target, variables = db.cluster.lab.directory / "restored", db.cluster.cli("backup", "restic-env", _CLAIM)
    credentials = [f"{name}={value}" for name, value in garage.credentials.items()]
    script = f"{variables}{RESTIC} --no-cache restore --no-lock latest --host orchestr8 --target {target}"
    started = time.monotonic()
    db.cluster.lab.outside(["env", *credentials, "sh", "-ec", script], timeout_seconds=_SECONDS)
    plain = time.monotonic() - started
    remove_tree(target)
    at = dt.datetime.now(dt.UTC).isoformat()
    db.shell("-c", "drop table orders")
    started = time.monotonic()
    output = db.run("rollback", "app/shop", "--at", at, "--yes")
    ours = time.monotonic() - started
    assert "archive" in output and db.shell("-Atc", "select count(*) from orders") == str(rows), output
    return plain, ours


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=1024)
    parser.add_argument("--rounds", type=int, default=3)
    options, lab, ratios = parser.parse_args(), Lab(hosts=["m1", "w1"], registry=True), []
    with lab, Cluster(lab, ["m1"], ["w1"]) as cluster, Garage(lab.directory / "garage", lab) as garage:
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        db, rows = Databases(cluster, Space(cluster.api, "default")), options.mib * _ROWS_PER_MIB
        image = database_images.push(cluster, f"postgres:{_VERSION}")
        with entered(lab.segment):
            shop = images.build("shop", "1", images.busybox_files(), cmd=["sh", "-c", _SERVER])
            images.push(shop, f"{lab[REGISTRY_HOST].ip}:{REGISTRY.partition(':')[2]}")
        db.run("database", "create", "postgres", "db", f"--size={3 * options.mib + 512}Mi", "--image", image)
        db.run("deploy", "--name=shop", "--image", f"{REGISTRY}/shop:1", "--port=8080", "--database=db")
        db.shell("-c", _FILL.format(rows))
        db.shell("-c", "vacuum freeze", "-c", "checkpoint", admin=True)
        keys = [f"--from-literal={name}={value}" for name, value in garage.credentials.items()]
        cluster.kubectl("create", "secret", "generic", "s3-keys", "-n", "kube-system", *keys)
        cluster.cli("backup", "target", "set", garage.address, "--secret=s3-keys")
        for _ in range(options.rounds):
            plain, ours = _measure(db, garage, rows)
            ratios.append(ours / plain)
            print(f"the rewind took {ours:.1f} s, and restic {plain:.1f} s", flush=True)
    print(f"median ratio {statistics.median(ratios):.2f}; the target is at most {_RATIO_MAX}")
    return int(statistics.median(ratios) > _RATIO_MAX)


if __name__ == "__main__":
    sys.exit(main())
