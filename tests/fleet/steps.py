"""The life of the fleet. Each step uses the commands of the guides, and ends when they report success."""

from __future__ import annotations

import datetime as dt
import itertools
import json
import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from orchestr8.util.trees import remove_tree
from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8
from tests.fleet import reports
from tests.fleet.applications.application import Application
from tests.fleet.applications.wagtail import BAD_MIGRATION
from tests.fleet.disasters import bring_the_host_back, lose_a_host, run_a_drill, survive_an_intruder
from tests.fleet.fleet import SPARE_HOST, Fleet
from tests.fleet.leaks import find_leaks
from tests.fleet.markers import marker
from tests.fleet.record import Fate, Kind

Step = Callable[[Fleet], None]
_SNAPSHOT = """
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshot
metadata: {{name: {claim}}}
spec:
  source: {{persistentVolumeClaimName: {claim}}}
"""


def take(fleet: Fleet, step: Step) -> None:
    """Take a step while the client writes. The comparison does not wait, because the step has reported success."""
    with fleet.writing():
        step(fleet)
    check(fleet)


def check(fleet: Fleet) -> None:
    violations = fleet.compare()
    assert not violations, "\n".join(violations)
    fleet.write()
    reports.check_reports(fleet)


def deploy(fleet: Fleet) -> None:
    """Every other step needs this one first."""
    install(fleet)
    check(fleet)


def install(fleet: Fleet) -> None:
    keys = " ".join(f"--from-literal={name}={value}" for name, value in fleet.bucket.credentials.items())
    fleet.shell(f"orchestr8 create secret generic s3-keys -n kube-system {keys}")
    fleet.shell(f"orchestr8 backup target set '{fleet.bucket.address}' --secret s3-keys")
    fleet.shell(f"orchestr8 notify add chat http://{fleet.alerts.place}/{marker('alert channel')}")
    fleet.for_each(lambda application: application.install())


def search_for_secrets(fleet: Fleet) -> None:
    """security.md: a viewer reads everything except Secrets."""
    leaks = find_leaks(fleet)
    assert not leaks, "\n".join(leaks)


# -- releases ---------------------------------------------------------------------------------------


def release_changes(fleet: Fleet) -> None:
    fleet.for_each(_release_next_edition)


def roll_back_and_change_an_option(fleet: Fleet) -> None:
    """rollback.md: a plain rollback keeps the data. It holds until a new commit or image arrives."""

    def roll_back(application: Application) -> None:
        earlier = application.edition, application.source
        _release_next_edition(application)
        application.run(f"rollback app/{application.name} --yes --wait")
        application.edition, application.source = earlier
        application.change_an_option()

    fleet.for_each(roll_back)


def upgrade(fleet: Fleet) -> None:
    fleet.for_each(lambda each: each.upgrade(), [each for each in fleet.applications if len(each.versions) > 1])


def _release_next_edition(application: Application) -> None:
    application.edition += 1
    application.release()


# -- going back with the data -----------------------------------------------------------------------


def undo_a_migration_and_change_an_option(fleet: Fleet) -> None:
    """rollback.md: this sets aside the writes since the release's restore point, and changes no other application."""
    bakery, migration = fleet["bakery"], "home/migrations/0003_tidy_up.py"
    earlier, row, pushed_at = (bakery.edition, bakery.source), bakery.write(Kind.ROW), time.time()
    bakery.edition += 1
    bakery.release({migration: BAD_MIGRATION})
    assert row.name not in bakery.list_rows()
    go_back(fleet, bakery, "--with-data", kept_until=pushed_at, undone_since=time.time())
    bakery.edition, bakery.source = earlier
    bakery.change_an_option()
    (bakery.repository.directory / migration).unlink()  # for the next commit


def rewind_the_bakery(fleet: Fleet) -> None:
    _rewind(fleet, fleet["bakery"], archived="db")


def resume_pushes(fleet: Fleet) -> None:
    """rollback.md: a rewind pauses pushes until `source sync`, which releases the newest commit again."""
    bakery = fleet["bakery"]
    bakery.run("source sync bakery")
    bakery.edition, bakery.source = bakery.edition + 1, bakery.pushed


def rewind_the_forge(fleet: Fleet) -> None:
    _rewind(fleet, fleet["forge"])


def rewind_the_blog(fleet: Fleet) -> None:
    _rewind(fleet, fleet["blog"])


def rewind_the_florist(fleet: Fleet) -> None:
    _rewind(fleet, fleet["florist"])


def rewind_the_wiki(fleet: Fleet) -> None:
    _rewind(fleet, fleet["wiki"])


def rewind_the_tracker(fleet: Fleet) -> None:
    _rewind(fleet, fleet["tracker"])


def rewind_the_handbook(fleet: Fleet) -> None:
    _rewind(fleet, fleet["handbook"])


def rewind_the_flows(fleet: Fleet) -> None:
    _rewind(fleet, fleet["flows"])


def _rewind(fleet: Fleet, application: Application, archived: str = "") -> None:
    """rollback.md: the objects return to that second, and so does the managed PostgreSQL named ``archived``.

    Other data returns to the nearest earlier snapshot or backup.
    """
    earlier = application.edition, application.source
    application.write_each_kind()
    with _saved(fleet, application, archived) as saved_at:
        row = application.write(Kind.ROW) if archived else None  # only the archive has it
        second = int(time.time()) + 1
        until("that second has ended", time.time, holds=lambda now: now >= second + 1)
        application.write_each_kind()
        _release_next_edition(application)
        at = f"--at '{dt.datetime.fromtimestamp(second, dt.UTC)}'"
        go_back(fleet, application, at, kept_until=saved_at, undone_since=second + 1)
    application.edition, application.source = earlier
    if row is not None:
        row.fate = Fate.KEPT


def go_back(fleet: Fleet, application: Application, options: str, *, kept_until: float, undone_since: float) -> None:
    application.write_each_kind()
    asked_at = time.time()
    with fleet.sparing_others(application):
        application.run(f"rollback app/{application.name} {options} --yes")
        ended_at = time.time()
    application.record.allow_loss(kept_until, ended_at)
    application.record.expect_undone(undone_since, asked_at)


@contextmanager
def _saved(fleet: Fleet, application: Application, archived: str) -> Iterator[float]:
    """Stand in for the periodic snapshots and the next backup of a directory. Yield up to when they have all data."""
    saved_at, claims, snapshots = time.time(), application.list_claims(), []
    for volume in _list_volumes(fleet):
        if volume["namespace"] != application.namespace or (claim := volume["claim"]) not in claims:
            continue
        if volume["storageClass"] == "host-directory":
            application.run(f"volume backup {claim}")
        elif not claim.startswith(f"{archived}-postgres"):
            fleet.shell(f"echo '{_SNAPSHOT.format(claim=claim)}' | orchestr8 apply -f - -n {application.namespace}")
            application.run(f"wait volumesnapshot/{claim} --for=jsonpath={{.status.readyToUse}}=true --timeout=10m")
            snapshots.append(claim)
    yield saved_at
    for each in snapshots:
        application.run(f"delete volumesnapshot/{each}")


def let_the_blog_sleep(fleet: Fleet) -> None:
    """sleep.md: the first request waits for WordPress and MariaDB, and the neighbours notice nothing."""
    blog = fleet["blog"]
    with fleet.sparing_others(blog):
        blog.run("""patch app/blog --type merge -p '{"spec": {"sleepAfter": "5s"}}'""")
        for kind in blog.kinds:
            with blog.turn:  # which keeps the client away
                blog.run("wait app/blog --for=jsonpath={.status.health}=Sleeping --timeout=10m")
                assert "pod/blog-" not in blog.run("get pods -o name")
            blog.write(kind)
        blog.run("""patch app/blog --type merge -p '{"spec": {"sleepAfter": null}}'""")
        blog.run("wait app/blog --for=condition=Ready --timeout=10m")


# -- hosts ------------------------------------------------------------------------------------------


def drain(fleet: Fleet) -> None:
    """operate.md: a pod whose volume is only on the node is down until the node is back."""
    for node in sorted({each["node"] for each in _list_volumes(fleet)}):
        fleet.shell(f"orchestr8 drain {node}; orchestr8 uncordon {node}")
        reports.wait_for_health(fleet)


def move_the_volumes_and_drain(fleet: Fleet) -> None:
    """operate.md: to avoid that, first move the volumes. The node stays drained during the comparison."""
    drained = _gather_volumes(fleet)
    fleet.shell(f"orchestr8 drain {drained}")
    reports.wait_for_health(fleet)


def uncordon(fleet: Fleet) -> None:
    fleet.shell(f"orchestr8 uncordon {_gather_volumes(fleet)}")


def lose_everything(fleet: Fleet) -> None:
    """lost-masters.md: restore on one new host. The lab has no systemd, so this starts the roles by hand."""
    cluster, saved = fleet.cluster, _back_up(fleet)
    # A trial restore may be running, whose temporary claim has no backup.
    claims = {f"{each['namespace']}/{each['claim']}" for each in _list_volumes(fleet) if not _is_trial(each)}
    former = [each.name for each in cluster.workers]
    for each in {*cluster.masters, *cluster.workers}:
        each.power_off()
        remove_tree(each.path_on_disk("/var/lib/orchestr8"))  # the other parts of a run need the space
    cluster.masters = cluster.workers = [host := cluster.lab[SPARE_HOST]]
    host.write("/root/key", fleet.recovery_key, 0o600)
    keys = " ".join(f"{name}={value}" for name, value in fleet.bucket.credentials.items())
    options = f"--with-volumes --address {host.ip} --recovery-key-file key"
    fleet.shell(f"{keys} orchestr8 master init {options} --restore '{fleet.bucket.address}'")
    cluster.start_master(host.name)
    cluster.connect()
    for name in former:
        fleet.shell(f"orchestr8 node remove {name} --force")
    cluster.start_workers()
    printed = fleet.shell("orchestr8 master init --await-restore")  # as --worker ends
    assert "the restore is complete" in printed
    assert set(re.findall(r"claim (\S+): restored backup ", printed)) == claims
    _allow_loss_since_backups(saved)


def move_to_other_namespaces(fleet: Fleet) -> None:
    """export.md: no acknowledged write is lost. This must be the last step, because branches are no longer followed."""
    for each in fleet.applications:
        each.run(f"export app/{each.name} export-{each.name}/ --stop")
        each.run(f"delete app {each.name} --yes")
        each.namespace = f"client-{each.name}"
        each.run(f"import export-{each.name}/")
        each.trust_its_ca()
        fleet.shell(f"rm -r export-{each.name}")


def _list_volumes(fleet: Fleet) -> list[dict]:
    return json.loads(fleet.shell("orchestr8 volume list -A -o json", quiet=True))["volumes"]


def _is_trial(volume: dict) -> bool:
    return volume["claim"].endswith("-trial")


def _gather_volumes(fleet: Fleet) -> str:
    """Move all volumes to the worker that has a directory, which cannot move. Return the other worker."""
    volumes = _list_volumes(fleet)
    directories = {each["node"] for each in volumes if each["storageClass"] == "host-directory"}
    (filled,) = directories or {fleet.cluster.workers[0].name}
    (emptied,) = (each.name for each in fleet.cluster.workers if each.name != filled)
    for each in volumes:
        if each["node"] == emptied:
            fleet.shell(f"orchestr8 volume move {each['claim']} -n {each['namespace']} --to {filled} --stop-pods")
    return emptied


def _back_up(fleet: Fleet) -> dict[tuple[Application, Kind], float]:
    """Make the backups at once, instead of waiting for them. Return up to when the data is reported as safe."""
    fleet.write()
    saved = {(each, kind): time.time() for each in fleet.applications for kind in each.kinds}
    for each in itertools.filterfalse(_is_trial, _list_volumes(fleet)):
        fleet.shell(f"orchestr8 volume backup {each['claim']} -n {each['namespace']}")
    until(
        "the images and the cluster's state are backed up",
        lambda: (reports.list_problems(fleet), _show_target_on_leader(fleet)),
        holds=lambda it: it[1]["isCurrent"] and "ImageNotBackedUp" not in str(it[0]),
        seconds=900,
        step=3,
    )
    reports.check_backups(fleet, min(saved.values()))
    fleet.write()
    if "bakery" in fleet.names:
        saved[fleet["bakery"], Kind.ROW] = _wait_for_archive(fleet["bakery"], "db")
    return saved


def _show_target_on_leader(fleet: Fleet) -> dict:
    """Only the leader knows whether the target has the current state. A master's own kubeconfig tries it first."""
    leader, file = fleet.cluster.lab[fleet.cluster.leader()], "/root/own.kubeconfig"
    leader.run([ORCHESTR8, "kubeconfig", "--force", "-o", file])
    return json.loads(leader.run([ORCHESTR8, "backup", "target", "show", "--kubeconfig", file, "-o", "json"]).stdout)


def _wait_for_archive(application: Application, database: str) -> float:
    """databases.md: PostgreSQL also uploads its changes every 30 seconds."""

    def read_end() -> float:
        ends = re.findall(
            r"Any second from .* to (.*)", application.run(f"database list-backups {database}", quiet=True)
        )
        return dt.datetime.fromisoformat(ends[-1]).timestamp() if ends else 0

    now = time.time()
    return until("the archive has the last write", read_end, holds=lambda end: end > now, seconds=600, step=3)


def _allow_loss_since_backups(saved: dict[tuple[Application, Kind], float]) -> None:
    """lost-masters.md: all writes since the backup are lost."""
    for (application, kind), at in saved.items():
        application.record.allow_loss(at, time.time(), [kind])


# The second column says whether the short version, in CI, takes the step.
STEPS: list[tuple[Step, bool]] = [
    (release_changes, True),
    (search_for_secrets, True),
    (roll_back_and_change_an_option, False),
    (upgrade, False),
    (undo_a_migration_and_change_an_option, False),
    (rewind_the_bakery, False),
    (resume_pushes, False),
    (rewind_the_forge, False),
    (rewind_the_blog, False),
    (rewind_the_florist, False),
    (rewind_the_wiki, False),
    (rewind_the_tracker, False),
    (rewind_the_handbook, False),
    (rewind_the_flows, False),
    (let_the_blog_sleep, False),
    (drain, False),
    (move_the_volumes_and_drain, False),
    (uncordon, False),
    (lose_a_host, False),
    (bring_the_host_back, False),
    (run_a_drill, False),
    (lose_everything, True),
    (survive_an_intruder, False),
    (release_changes, False),
    (search_for_secrets, False),
    (move_to_other_namespaces, False),
]
