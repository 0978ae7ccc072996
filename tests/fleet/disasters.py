"""Steps in which only the automatic backups save the fleet. ``python -m tests.fleet.disasters CUTS`` measures them."""

from __future__ import annotations

import itertools
import json
import math
import random
import re
import sys
import time

from orchestr8.util.trees import remove_tree
from tests.cluster.api import until
from tests.cluster.lab import Lab
from tests.cluster.lab.empty_host import EmptyHost
from tests.fleet import reports
from tests.fleet.applications import APPLICATIONS
from tests.fleet.fleet import HOSTS, SPARE_HOST, Fleet, open_fleet
from tests.fleet.record import Fate, Kind
from tests.support.backup.intruder import next_second, wreck_bucket
from tests.support.seeds import FIRST_SEED

_ARCHIVED, _ARCHIVE_SECONDS, _BACKUP_SECONDS = ("bakery", Kind.ROW), 60, 300
_random = random.Random(FIRST_SEED)


def lose_a_host(fleet: Fleet) -> None:
    """bad-days.md: `status` shows the one command, which returns when the sites answer."""
    _wait_for_a_random_moment(fleet)
    volumes = json.loads(fleet.shell("orchestr8 volume list -A -o json", quiet=True))["volumes"]
    node = _random.choice(sorted({each["node"] for each in volumes}))
    lost_at = _cut_power(fleet, node)
    until(
        "`status` offers the command",
        lambda: fleet.shell("orchestr8 status 2>&1", check=False, quiet=True),
        holds=lambda printed: f"orchestr8 node restore {node}" in printed,
        seconds=300,
        step=2,
    )
    started = time.monotonic()
    fleet.shell(f"orchestr8 node restore {node} --yes")
    _check_loss(fleet, "a lost host", lost_at, time.monotonic() - started)


def bring_the_host_back(fleet: Fleet) -> None:
    """Its older copies of the data must not return."""
    fleet.cluster.repair()
    reports.wait_for_health(fleet)


def run_a_drill(fleet: Fleet) -> None:
    """lost-masters.md: a drill needs only read-only keys, and production does not notice it."""
    _wait_until_protected(fleet)
    (spare := EmptyHost(fleet.cluster.lab, SPARE_HOST)).reinstall()
    with fleet.sparing_others(None):
        done = spare.restore(fleet.bucket.address, fleet.bucket.read_only_credentials, fleet.recovery_key, "--drill")
    print(done.stderr + done.stdout)
    assert all(f"site https://{each.host}/: responds with" in done.stdout for each in fleet.applications)
    spare.run("uninstall", "--all", "--force", "--yes")
    spare.reinstall()


def survive_an_intruder(fleet: Fleet) -> None:
    """locked-backups.md: one command restores everything from a wrecked bucket, with new keys."""
    cluster, spare = fleet.cluster, EmptyHost(fleet.cluster.lab, SPARE_HOST)
    until(
        "the cluster owns its target, which takes minutes after a restore",
        lambda: json.loads(fleet.shell("orchestr8 backup target show -o json", quiet=True))["isCurrent"],
        holds=bool,
        seconds=600,
        step=3,
    )
    if "bakery" in fleet.names:
        fleet["bakery"].run("database list-backups db", quiet=True)  # uploads the WAL of those minutes
    _wait_for_a_random_moment(fleet)
    hosts = [each.name for each in {*cluster.masters, *cluster.workers}]
    lost_at = _cut_power(fleet, *hosts)
    for name in hosts:
        remove_tree(cluster.lab[name].path_on_disk("/var/lib/orchestr8"))
    options = (f"--at={next_second().isoformat()}", "--replace-keys", "--worker")
    assert wreck_bucket(fleet.bucket).refused_deletions
    spare.reinstall()
    cluster.masters = cluster.workers = [spare.host]
    started = time.monotonic()
    done = spare.restore(fleet.bucket.address, fleet.bucket.credentials, fleet.recovery_key, *options)
    seconds = time.monotonic() - started
    print(done.stderr + done.stdout)
    assert re.findall(r"O8R-\S+", done.stdout)[0] not in fleet.recovery_key
    cluster.connect()
    fleet.for_each(lambda each: each.trust_its_ca())  # which is new
    _check_loss(fleet, "an intruder", lost_at, seconds)


def _wait_until_protected(fleet: Fleet) -> None:
    until(
        "every application has its first backups",
        lambda: {each.get("atRisk", "") for each in reports.get_apps(fleet).values()},
        holds=lambda bounds: all(each in ("", "<1m", "<5m") for each in bounds),
        seconds=1_200,
        step=3,
    )


def _wait_for_a_random_moment(fleet: Fleet) -> None:
    """The pause is part of the workload: it lets the disaster strike in any phase of the backups."""
    _wait_until_protected(fleet)
    time.sleep(_random.uniform(5, 220))


def _cut_power(fleet: Fleet, *names: str) -> float:
    for name in names:
        fleet.cluster.lab[name].power_off()
    return time.time()


def _check_loss(fleet: Fleet, disaster: str, lost_at: float, restore_seconds: float) -> None:
    """Without an archive, an application must also have lost all of its writes after the first one that it has lost."""
    at_stake, cells = {}, []
    for application, kind in ((each, kind) for each in fleet.applications for kind in each.kinds):
        seconds = _ARCHIVE_SECONDS if (application.name, kind) == _ARCHIVED else _BACKUP_SECONDS
        at_stake[application] = at_stake.get(application) or [
            each for each in application.record.writes if each.fate is Fate.KEPT and each.acknowledged_at <= lost_at
        ]
        application.record.allow_loss(lost_at - seconds, lost_at, [kind])
    violations = fleet.compare()
    for application, writes in at_stake.items():
        for kind in application.kinds:
            lost = (each.acknowledged_at for each in writes if each.kind is kind and each.fate is Fate.GONE)
            cells.append(f"{application.name} {kind}s {max(lost_at - min(lost, default=math.inf), 0):.0f} s")
        later = itertools.dropwhile(lambda each: each.fate is Fate.KEPT, writes)
        if application.name != _ARCHIVED[0] and (kept := [each.name for each in later if each.fate is Fate.KEPT]):
            violations.append(f"{application.name} is not of one instant: it has {', '.join(kept)}")
    print(f"RESULT {disaster}: restored in {restore_seconds:.0f} s; lost {', '.join(cells)}", flush=True)
    assert not violations, "\n".join(violations)


def main() -> None:
    from tests.fleet.steps import deploy, take

    with Lab(HOSTS, registry=True) as lab, open_fleet(lab, APPLICATIONS) as fleet:
        deploy(fleet)
        for step in (*(lose_a_host, bring_the_host_back) * int(sys.argv[1]), run_a_drill, survive_an_intruder):
            take(fleet, step)


if __name__ == "__main__":
    main()
