"""Every daemon's clock jumps past the end of its certificate, and is then corrected."""

from __future__ import annotations

import datetime as dt
import json

import pytest

from orchestr8.api.storage.backup_status import BACKUP_STATUS
from orchestr8.pki import certificates
from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.faults.shim import Shim
from tests.cluster.lab import registry
from tests.cluster.space import space
from tests.cluster.volumes.objects import claim, inside, runs, user, volume_of

pytestmark = pytest.mark.slow
DAY = dt.timedelta(days=1)


def test_backups_and_certificates_follow_a_corrected_clock(lab_of, tmp_path):
    with lab_of("m1", "w1", registry=True) as lab, Cluster(lab, ["m1"], ["w1"]) as cluster:
        registry.start(lab)
        shim = Shim(lab.directory, "clock")
        cluster.programs = {name: [*shim.prefix, ORCHESTR8] for name in ("m1", "w1")}
        cluster.start_masters()
        cluster.start_workers()
        cluster.cli("backup", "target", "set", f"file://{tmp_path}")

        def certificate_days_ahead(host, role):
            pem = lab[host].run(["cat", f"/var/lib/orchestr8/{role}/pki/tls.crt"]).stdout
            return round((certificates.read(pem.encode()).not_before - dt.datetime.now(dt.UTC)) / DAY)

        for days in (100, 0):
            shim.wrong_clock(days * 86_400)
            until(
                "both hosts have a valid certificate",
                lambda: {certificate_days_ahead("m1", "master"), certificate_days_ahead("w1", "worker")},
                holds={days}.__eq__,
                seconds=90,
            )

        with space(cluster.api, "clock") as here:

            def backup_days_ahead():
                status = json.loads(volume_of(here, "data")["metadata"]["annotations"].get(BACKUP_STATUS, "{}"))
                made_at = dt.datetime.fromisoformat(status.get("last", {}).get("at", "2000-01-01T00:00Z"))
                return round((made_at - dt.datetime.now(dt.UTC)) / DAY)

            here.create(claim("data"), user("db", "data"))
            runs(here, "db")
            for days in (10, 0):
                inside(cluster, here, "db", f"echo {days} > /data/days")
                shim.wrong_clock(days * 86_400)
                until("a scheduled backup is made", backup_days_ahead, holds=days.__eq__, seconds=180)
            cluster.kubectl("delete", "pod", "db", "-n", here.name)
            cluster.cli("volume", "restore", "data", "--from=latest", "--yes", "-n", here.name, timeout_seconds=180)
            here.create(user("restored", "data"))
            runs(here, "restored")
            assert inside(cluster, here, "restored", "cat /data/days").strip() == "0"
