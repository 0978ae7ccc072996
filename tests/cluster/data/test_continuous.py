"""Continuous backups hold an application's volumes of one instant, on all nodes, and leave an idle neighbour alone."""

from __future__ import annotations

import datetime as dt
import itertools
import json

import pytest

from orchestr8.api.storage.backup_status import BACKUP_STATUS
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.data.chain import CLAIMS, start_chain, workload
from tests.cluster.data.pauses import watching_pauses
from tests.cluster.space import Space
from tests.cluster.volumes.objects import claim, volume_of
from tests.support.backup.servers import RESTIC, Garage


@pytest.mark.parametrize("second_class", ["local", pytest.param("disk", marks=pytest.mark.slow)])
def test_backups_are_of_one_instant(cluster: Cluster, space: Space, s3: Garage, second_class: str) -> None:
    def status(name: str) -> dict:
        return json.loads(volume_of(space, name)["metadata"]["annotations"][BACKUP_STATUS])

    def back_up(*names: str) -> None:
        """Move the last backups into the past. The group is due once the last of them has been moved."""
        now, earlier = (f"{dt.datetime.now(dt.UTC) - dt.timedelta(hours=each):%FT%T}Z" for each in (0, 6))
        for at, name in itertools.product((now, earlier), names):
            aged = status(name)
            aged["last"]["at"] = at
            aged["watch"] = {"version": "unknown"} | aged.get("watch", {}) | {"at": at, "unsavedSince": at}
            volume = volume_of(space, name)["metadata"]["name"]
            cluster.cli("annotate", "--overwrite", "pv", volume, f"{BACKUP_STATUS}={json.dumps(aged)}")
        for name in names:
            until(f"{name} is saved", lambda n=name: status(n)["watch"]["at"], holds=earlier.__ne__, seconds=120)

    def restic(name: str, arguments: str) -> str:
        script = (
            f"{cluster.cli('backup', 'restic-env', name, '-n', space.name)}{RESTIC} --no-cache --no-lock {arguments}"
        )
        return cluster.lab.outside(["env", *map("=".join, s3.credentials.items()), "sh", "-c", script])

    space.create(claim("other", storageClassName=second_class), workload("blog", "blog", "w1", "sleep 1d", "other"))
    start_chain(space, second=second_class)
    (neighbour,), _, _ = (space.live_pods(name, 1) for name in ("blog", "counter", "store"))
    for name in (*CLAIMS, "other"):
        cluster.cli("volume", "backup", name, "-n", space.name)

    with watching_pauses(cluster, neighbour) as (pauses,):
        back_up("other")
        files = restic("other", "list snapshots") + restic("other", "list packs")
        back_up("other")
        assert restic("other", "list snapshots") + restic("other", "list packs") == files
        assert "unsavedSince" not in status("other")["watch"]

        points = []
        for _ in range(2):
            back_up(*CLAIMS)
            lasts = {name: status(name)["last"] for name in CLAIMS}
            assert all(last.get("isContinuous") for last in lasts.values()), space.objects("Event")
            points.append([int(restic(name, f"dump {lasts[name]['id']} /log").split()[-1]) for name in CLAIMS])
    assert all(third + 1 >= first >= second >= third for first, second, third in points), points
    assert points[0] < points[1] and not pauses
    print({name: status(name)["watch"]["cost"] for name in (*CLAIMS, "other")})
