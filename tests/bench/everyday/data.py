"""Backups, rewinds and rehearsals of an application with a volume and PostgreSQL, with a backup target in S3.

Each rewind must bring back the rows and the file of its moment. The first backup creates the claim's repository and
competes with the first scheduled backups, so it has a row of its own.
"""

from __future__ import annotations

import datetime as dt
import time
from collections import defaultdict

from tests.bench.everyday.bench import Bench, timed
from tests.bench.figures import Figure
from tests.bench.volumes.rewind import push_release, set_backup_target, wait_for_backups
from tests.cluster.data import database_images
from tests.support.backup.servers import Garage
from tests.support.cluster.planned_work.shop import Shop, build_shop_image

_FIRST_BACKUP, _BACKUP = "`volume backup`, with a new target", "`volume backup`"
_TO_POINT, _DATABASE, _TO_TIME = "`rollback --with-data`", "`database restore --at`", "`rollback --at`"
_REHEARSAL = "rehearsed deploy"
_TARGETS = {_TO_POINT: 2.6, _FIRST_BACKUP: 1.7, _BACKUP: 1.7, _DATABASE: 4.3, _TO_TIME: 4.3, _REHEARSAL: 5.2}


class _Rounds:
    def __init__(self, shop: Shop) -> None:
        self._shop = shop
        self._image = build_shop_image(database_images.build(f"postgres:{database_images.OLD_POSTGRES}"))
        self._count = 0
        self.seconds = defaultdict[str, list[float]](list)

    def run(self) -> None:
        shop = self._shop
        self._write()
        self._time(_BACKUP if self.seconds else _FIRST_BACKUP, "volume", "backup", "shop-data")

        wait_for_backups(self._shop)
        shop.deploy(image=self._push_image())
        rows, lines = self._read()
        self._write()
        self._time(_TO_POINT, "rollback", "app/shop", "--with-data", "--yes")
        assert self._read() == (rows, lines)

        moment, (rows, _) = self._pass_a_moment()
        self._time(_DATABASE, "database", "restore", "db", "--at", moment, "--yes")
        assert self._read()[0] == rows

        moment, data = self._pass_a_moment()
        self._time(_TO_TIME, "rollback", "app/shop", "--at", moment, "--yes")
        assert self._read() == data

        wait_for_backups(self._shop)
        self._time(_REHEARSAL, "deploy", "--name=shop", f"--image={self._push_image()}", "--rehearse")
        shop.deploy("--no-rehearse")

    def _time(self, row: str, *arguments: str) -> None:
        self.seconds[row].append(timed(self._shop.cli, *arguments))

    def _pass_a_moment(self) -> tuple[str, tuple[list[int], str]]:
        """Return a time that only the WAL leads to, and its data. The new image gives the file a restore point."""
        wait_for_backups(self._shop)
        self._shop.deploy(image=self._push_image())
        self._shop.query("insert into orders values (0)")
        data, moment = self._read(), dt.datetime.now(dt.UTC).replace(microsecond=0) + dt.timedelta(seconds=2)
        time.sleep(moment.timestamp() - time.time())  # the archive resolves whole seconds
        self._write()
        return moment.isoformat(), data

    def _write(self) -> None:
        self._count += 1
        self._shop.query(f"insert into orders values ({self._count})")
        self._shop.cli("exec", "deploy/shop", "--", "sh", "-c", f"echo {self._count} >>/data/lines")

    def _read(self) -> tuple[list[int], str]:
        return sorted(self._shop.stored_orders()), self._shop.cli("exec", "deploy/shop", "--", "cat", "/data/lines")

    def _push_image(self) -> str:
        self._count += 1
        return push_release(self._shop, self._image, f"data-{self._count}")


def measure(bench: Bench, rounds: int) -> list[Figure]:
    shop = bench.create_shop("data")
    shop.create_site("disk", batch_milliseconds=1)
    shop.wait_until_served()
    measured, cluster = _Rounds(shop), bench.cluster
    with Garage(cluster.lab.directory / "garage", cluster.lab) as garage:
        set_backup_target(cluster, garage)
        for _ in range(rounds):
            measured.run()
        cluster.cli("backup", "target", "remove")
    return [bench.figure(row, seconds, _TARGETS[row]) for row, seconds in measured.seconds.items()]
