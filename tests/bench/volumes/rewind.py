"""``python -m tests.bench.volumes.rewind``: the longest wait of a request during a rewind, beside a restart.

One pod with a volume and a managed PostgreSQL serves 50 requests a second through the proxy, and the client never
retries. Half of the requests write a row and a line of a file. Another table holds ``--mib`` of incompressible data.
Each round measures three steps, in turn:

- `rollout restart` of the application and its database, both at once.
- `rollback --at`, which fetches a backup from S3 and replays the WAL of the client's writes while the site serves.
- `rollback --with-data`, which returns to a restore point on the node.

The large table is dropped before each rewind, and must be back afterwards. The run fails if a request fails, or if the
median wait of a rewind exceeds that of the same round's restart by more than 2 s.
"""

from __future__ import annotations

import argparse
import datetime as dt
import json
import sys
import time
from collections.abc import Callable

from orchestr8.api.operation import FINAL_PHASES
from orchestr8.api.storage.backup_status import BACKUP_STATUS
from tests.bench.figures import Figure, Series, as_json, table
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.ingress.conftest import ingress_enabled
from tests.cluster.lab import Lab, images, registry
from tests.cluster.lab.inside import entered
from tests.cluster.lab.lab import REGISTRY, REGISTRY_HOST
from tests.cluster.space import Space
from tests.cluster.volumes.objects import volume_of
from tests.support.backup.servers import Garage
from tests.support.cluster.planned_work.shop import HOST, Shop, build_shop_image
from tests.support.cluster.planned_work.visitors import Visit, Visitors

_EXTRA_SECONDS_MAX, _HANG_SECONDS, _BATCH_MILLISECONDS = 2.0, 1_200, 50
_CLAIM = f"db-postgres{database_images.OLD_POSTGRES}"
_ROWS_PER_MIB = 896  # a page holds seven
_FILL = """create table catalogue as select n, (select string_agg(sha512(int8send(n * 16 + part)), '')
from generate_series(0, 15) part) from generate_series(1, {}) n"""
_RESTART, _TO_TIME, _TO_POINT = "restart", "rollback --at", "rollback --with-data"


class _Benchmark:
    """``visits`` has the requests of each step, and ``seconds`` the duration of its commands, for each round."""

    def __init__(self, shop: Shop, mib: int) -> None:
        self._shop, self._rows = shop, mib * _ROWS_PER_MIB
        self.visits: dict[str, list[list[Visit]]] = {}
        self.seconds: dict[str, list[float]] = {}
        shop.create_database(f"--size={3 * mib + 512}Mi")
        shop.create_site("disk", _BATCH_MILLISECONDS)
        shop.wait_until_served()
        shop.query(_FILL.format(self._rows))
        shop.cli("database", "shell", "db", "--admin", "--", "-c", "vacuum freeze", "-c", "checkpoint")
        self._image = build_shop_image(database_images.build(f"postgres:{database_images.OLD_POSTGRES}"))

    def run_round(self) -> None:
        self._measure(_RESTART, lambda: None, self._restart)
        self._measure(_TO_TIME, self._release_and_drop_the_table, self._rewind_to_time)
        self._measure(_TO_POINT, self._release_and_drop_the_table, self._rewind_to_point)

    def _measure(self, step: str, prepare: Callable[[], None], act: Callable[[], None]) -> None:
        shop, visitors = self._shop, Visitors(self._shop.address, HOST)
        with visitors.running():
            wait_for_backups(shop)
            prepare()
            with visitors.during(step):
                started = time.monotonic()
                act()
                self.seconds.setdefault(step, []).append(time.monotonic() - started)
        self.visits.setdefault(step, []).append([each for each in visitors.visits() if each.step == step])
        assert int(shop.query("select count(*) from catalogue")) == self._rows

    def _restart(self) -> None:
        self._shop.cli("rollout", "restart", "deploy/db", "deploy/shop")
        for each in ("deploy/db", "deploy/shop"):
            self._shop.cli("rollout", "status", each)

    def _release_and_drop_the_table(self) -> None:
        """The new image causes a restore point, which also gives the files a state from before the moment."""
        shop = self._shop
        shop.deploy(image=push_release(shop, self._image, f"release-{shop.version}"))
        self._moment = dt.datetime.now(dt.UTC)
        shop.query("drop table catalogue")

    def _rewind_to_time(self) -> None:
        output = self._shop.cli("rollback", "app/shop", "--at", self._moment.isoformat(), "--yes")
        assert f"Claim {_CLAIM} is restored from PostgreSQL's archive" in output, output

    def _rewind_to_point(self) -> None:
        output = self._shop.cli("rollback", "app/shop", "--with-data", "--yes")
        assert f"Claim {_CLAIM} is restored from a snapshot" in output, output

    def figures(self) -> list[Figure]:
        waits = {step: [max(visit.seconds for visit in each) for each in found] for step, found in self.visits.items()}
        figures = []
        for step, rounds in self.visits.items():
            duration = Series("the command", self.seconds[step])
            failures = [sum(bool(visit.problem) for visit in each) for each in rounds]
            figures.append(Figure(f"{step}: longest wait", "s", waits[step], beside=[duration]))
            if step != _RESTART:
                extra = [ours - restart for ours, restart in zip(waits[step], waits[_RESTART], strict=True)]
                figures.append(Figure(f"{step}: more than a restart", "s", extra, _EXTRA_SECONDS_MAX))
            figures.append(Figure(f"{step}: failed", "requests", failures, 0, judged="max"))
        return figures


def wait_for_backups(shop: Shop) -> None:
    """A rewind causes a new base backup, which must not compete with the next step."""

    def is_settled() -> bool:
        status = json.loads(volume_of(shop.space, _CLAIM)["metadata"]["annotations"].get(BACKUP_STATUS, "{}"))
        operations = shop.cluster.api.items("/apis/ops.orchestr8.io/v1/operations")
        if any(each["status"]["phase"] not in FINAL_PHASES for each in operations):  # a prune follows each backup
            return False
        return "verified" in status and status["last"]["at"] >= status.get("archive", {}).get("baseDueAt", "9")

    until("no backup is running", is_settled, holds=bool, seconds=_HANG_SECONDS, step=2)


def push_release(shop: Shop, base: images.Image, tag: str) -> str:
    """Push the shop's image with one more layer, and return its name."""
    image = images.stack("shop", tag, base, [{"release": (tag.encode(), 0o644)}], cmd=["shop"])
    images.push(image, f"{shop.cluster.lab[REGISTRY_HOST].ip}:{REGISTRY.partition(':')[2]}")
    return f"{REGISTRY}/shop:{tag}"


def set_backup_target(cluster: Cluster, garage: Garage) -> None:
    keys = [f"--from-literal={name}={value}" for name, value in garage.credentials.items()]
    cluster.cli("create", "secret", "generic", "s3-keys", "-n", "kube-system", *keys)
    cluster.cli("backup", "target", "set", garage.address, "--secret=s3-keys")


def measure(mib: int, rounds: int) -> list[Figure]:
    lab = Lab(hosts=["m1", "w1"], registry=True)
    with lab, Cluster(lab, ["m1"], ["w1"]) as cluster, Garage(lab.directory / "garage", lab) as garage:
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        with ingress_enabled(cluster), entered(lab.segment):
            benchmark = _Benchmark(Shop(cluster, Space(cluster.api, "default"), lab["w1"].ip), mib)
            set_backup_target(cluster, garage)
            for _ in range(rounds):
                benchmark.run_round()
    return benchmark.figures()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=1024)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    figures = measure(options.mib, options.rounds)
    print(json.dumps([as_json(figure) for figure in figures]))
    print(table(figures))
    return int(any(each.met is False for each in figures))


if __name__ == "__main__":
    sys.exit(main())
