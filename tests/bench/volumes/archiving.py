"""``python -m tests.bench.volumes.archiving``: pgbench's rate with and without archiving the WAL to S3.

The rounds alternate. Each should span several uploads, which are 30 seconds apart.
"""

from __future__ import annotations

import argparse
import json
import re
import statistics
import sys

from orchestr8.api.storage.backup_policy import ENABLED, SCHEDULE
from orchestr8.api.storage.backup_status import BACKUP_STATUS
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.data.databases import Databases
from tests.cluster.lab import Lab, registry
from tests.cluster.space import Space
from tests.cluster.volumes.objects import volume_of
from tests.support.backup.servers import Garage

_VERSION, _RATIO_MIN = database_images.NEW_POSTGRES, 0.9
_CLAIM = f"db-postgres{_VERSION}"


def _measure(db: Databases, seconds: int, *, archives: bool) -> float:
    def read_status() -> dict:
        return json.loads(volume_of(db.space, _CLAIM)["metadata"]["annotations"].get(BACKUP_STATUS, "{}"))

    def is_settled(status: dict) -> bool:
        if not archives:
            return "archive" not in status
        return "verified" in status and status["last"]["at"] >= status.get("archive", {}).get("baseDueAt", "9")

    db.run("annotate", f"pvc/{_CLAIM}", "--overwrite", f"{ENABLED}={json.dumps(archives)}", f"{SCHEDULE}=0 0 29 2 *")
    until("no backup is running", read_status, holds=is_settled, seconds=600)
    db.shell("-c", "checkpoint", admin=True)
    printed = db.run("exec", "deploy/db", "--", "pgbench", "-U", "app", "-c4", f"-T{seconds}", "app")
    assert not {"error", "lostAt"} & read_status().get("archive", {}).keys(), read_status()
    return float(re.findall(r"tps = ([0-9.]+)", printed)[0])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--scale", type=int, default=10)
    parser.add_argument("--seconds", type=int, default=90)
    parser.add_argument("--rounds", type=int, default=3)
    options, lab, ratios = parser.parse_args(), Lab(hosts=["m1", "w1"], registry=True), []
    with lab, Cluster(lab, ["m1"], ["w1"]) as cluster, Garage(lab.directory / "garage", lab) as garage:
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        db, image = (
            Databases(cluster, Space(cluster.api, "default")),
            database_images.push(cluster, f"postgres:{_VERSION}"),
        )
        db.run("database", "create", "postgres", "db", "--size=3Gi", "--image", image)
        db.run("exec", "deploy/db", "--", "pgbench", "-U", "app", "-iq", f"-s{options.scale}", "app")
        keys = [f"--from-literal={name}={value}" for name, value in garage.credentials.items()]
        cluster.kubectl("create", "secret", "generic", "s3-keys", "-n", "kube-system", *keys)
        cluster.cli("backup", "target", "set", garage.address, "--secret=s3-keys")
        for _ in range(options.rounds):
            archiving, plain = (_measure(db, options.seconds, archives=each) for each in (True, False))
            ratios.append(archiving / plain)
            print(f"{archiving:.0f} transactions a second with archiving, and {plain:.0f} without", flush=True)
    print(f"median ratio {statistics.median(ratios):.2f}; the target is at least {_RATIO_MIN}")
    return int(statistics.median(ratios) < _RATIO_MIN)


if __name__ == "__main__":
    sys.exit(main())
