"""`node restore` brings back everything that a lost host held, and every restore can take its data to one instant."""

from __future__ import annotations

import json
import re
from contextlib import asynccontextmanager

import pytest
import trio
from msgspec.structs import replace

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage.volume import RESTORE_PENDING, SAME_INSTANT, node_of
from orchestr8.applications.databases.engines import ENGINES
from orchestr8.applications.databases.objects import script_container
from orchestr8.backup.restic.address import volume_repository
from orchestr8.master.access.operation_requests import operations_in, unfinished_requests
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import VOLUME, deploy, writer
from tests.support.problems.advice import fixes, workload

FILES, ROWS = "shop-data", "db-postgres17"
CLAIMS = {FILES: "default", ROWS: "default", "forge-a": "git", "forge-b": "git", "data-queue-0": "git"}
YEARLY = "'orchestr8.io/backup-schedule=0 0 1 1 *'"  # so that the tests decide what is backed up


def claim(name):
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": "disk",
        "resources": {"requests": {"storage": "64Mi"}},
    }
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "namespace": "git"},
        "spec": spec,
    }


def writing(cluster, kind, name, *volumes):
    """Return a workload of the namespace "git" that writes to each volume at its start."""
    script = "".join(f"echo start >> /{each}/log; " for each in volumes) + "trap 'exit 0' TERM; serve"
    mounts = [{"name": each, "mountPath": f"/{each}"} for each in volumes]
    claims = [{"name": each, "persistentVolumeClaim": {"claimName": each}} for each in volumes if kind == "Deployment"]
    document = workload(kind, name, claims, image=cluster.push(f"registry.test/{name}:1", script), volumeMounts=mounts)
    document["metadata"]["namespace"] = "git"
    if kind == "StatefulSet":
        document["spec"]["volumeClaimTemplates"] = [claim(each) | {"metadata": {"name": each}} for each in volumes]
    return document


@pytest.fixture
def applications(tmp_path, inline_threads, monkeypatch):
    """Run a shop with a database, a Deployment with two claims and a StatefulSet, all on w1, and back them up."""
    monkeypatch.setitem(ENGINES, "postgres", ENGINES["postgres"]._replace(probe=("true",)))
    server = {"command": ["sh", "-c", "trap 'exit 0' TERM; echo row >> /data/log; serve"]}
    monkeypatch.setattr(f"{script_container.__module__}.script_container", lambda *of: script_container(*of) | server)

    @asynccontextmanager
    async def start(masters=1, workers=2):
        async with simulated_cluster(tmp_path, masters=masters, workers=workers) as cluster:
            others = " ".join(sorted(cluster.world.workers.keys() - {"w1"}))
            await cluster.set_backup_target()
            await cluster.run(f"cordon {others}")
            await cluster.run("database create postgres db --version 17 --storage-class disk")
            await cluster.run(deploy(cluster, "v1", f"{VOLUME} --port 80 --database db", script=writer("/data")))
            await cluster.run("create namespace git")
            forge = writing(cluster, "Deployment", "forge", "forge-a", "forge-b")
            for each in (claim("forge-a"), claim("forge-b"), forge, writing(cluster, "StatefulSet", "queue", "data")):
                await cluster.apply(each)
            await wait_for_pods(cluster)
            await cluster.run(f"uncordon {others}")
            for name, namespace in CLAIMS.items():
                await cluster.run(f"annotate pvc/{name} -n {namespace} --overwrite {YEARLY}")
                await cluster.run(f"volume backup {name} -n {namespace}")
            yield cluster

    return start


def ready_pods(cluster):
    pods = (each for namespace in ("default", "git") for each in cluster.pods(namespace=namespace))
    return {each.metadata.name.partition("-")[0]: each.spec.node_name for each in pods if each.is_ready}


async def wait_for_pods(cluster):
    await cluster.wait_for("every workload runs", lambda: len(ready_pods(cluster)) == 4)


def contents(cluster):
    return {name: cluster.storage.lines(name, namespace) for name, namespace in CLAIMS.items()}


def nodes(cluster):
    return {name: node_of(cluster.storage.volume(name, namespace)) for name, namespace in CLAIMS.items()}


async def write_more(cluster, *names):
    for name in names:
        await cluster.run(f"rollout restart deploy/{name}")
        await cluster.run(f"rollout status deploy/{name}")


async def lose(cluster, name="w1"):
    await cluster.world.workers[name].lose_power()
    await cluster.wait_for(f"{name} is lost", lambda: not cluster.view.get(Node, "", name).is_ready)
    await trio.sleep(10)


async def said(cluster, line):
    return " ".join((await cluster.run(line)).split())


def taints(cluster):
    return [each.key for each in cluster.view.get(Node, "", "w1").spec.taints if "out-of-service" in each.key]


@fixes("VolumeNodeDown")
async def test_one_command_restores_the_host_and_its_newer_data_goes_to_the_trash(applications, autojump_clock):
    async with applications(workers=3) as cluster:
        saved = contents(cluster)
        await write_more(cluster, "shop")
        (unsaved,) = set(cluster.storage.lines(FILES)) - set(saved[FILES])
        assert "node w1 is alive" in await cluster.fail("node restore w1 --yes", 4)
        assert "not found" in await cluster.fail("node restore w9 --yes", 3)
        assert "(orchestr8 node restore w1)" in " ".join((await cluster.attempt("whatif lose w1")).output.split())
        await lose(cluster)

        command = (await cluster.problem("VolumeNodeDown"))["remedy"].partition("  #")[0]
        assert command == "orchestr8 node restore w1"
        for report in ("status", f"why pvc/{FILES}", "why deploy/shop"):
            text = " ".join((await cluster.attempt(report)).output.split())
            assert command in text and "volume restore" not in text, text
        plan = await said(cluster, "node restore w1 --dry-run")
        assert re.search(
            rf"app/shop in default: Claim {ROWS} is restored on w\d as of .* loses up to \S+ of writes", plan
        )
        assert "add --yes" in await cluster.fail("node restore w1")
        await cluster.run("create clusterrolebinding jo --clusterrole admin --user jo")
        assert (await cluster.attempt("node restore w1 --yes --as jo")).exit_code
        assert set(nodes(cluster).values()) == {"w1"} and not taints(cluster)

        started_at = trio.current_time()
        cluster.storage.slow_down(20)
        assert "node w1 restored" in await said(cluster, "node restore w1 --yes")
        assert trio.current_time() - started_at < 60, "the five copies overlap"
        assert len(ready_pods(cluster)) == 4 and set(nodes(cluster).values()) == {"w2", "w3"}
        assert nodes(cluster)["forge-a"] == nodes(cluster)["forge-b"]
        restored = contents(cluster)
        assert {name: lines[:-1] for name, lines in restored.items()} == saved, "each pod has written one more line"

        writes = [*cluster.storage.writes]
        await cluster.world.workers["w1"].start()
        remedy = (await cluster.problem("VolumeWritesSuperseded"))["remedy"]
        await cluster.wait_for("the trash has the newer data", lambda: unsaved in cluster.storage.trashed_lines())
        assert "--from trash-" in remedy and contents(cluster) == restored
        assert cluster.storage.trashed_lines() <= set(writes), "no old pod has written to its copy"
        assert "w1" not in ready_pods(cluster).values() and not taints(cluster)


async def test_claims_that_cannot_be_restored_keep_only_their_own_applications_down(applications, autojump_clock):
    async with applications() as cluster:
        await cluster.apply(
            claim("cache")
            | {"metadata": {"name": "cache", "namespace": "git", "annotations": {"orchestr8.io/backup": "false"}}}
        )
        await cluster.run("cordon w2")
        await cluster.apply(writing(cluster, "Deployment", "cached", "cache"))
        await cluster.run("rollout status deploy/cached -n git")
        await cluster.run("uncordon w2")
        await lose(cluster)
        backups = cluster.storage.backups[volume_repository("git", "forge-b")]
        kept, backups[:] = [*backups], []

        report = await cluster.fail("node restore w1 --yes")
        assert "Claim cache is NOT restored: it has no backup, because the claim opts out" in report
        assert "claim git/forge-b was not restored: the claim has no backups" in report
        assert ready_pods(cluster) == {"db": "w2", "shop": "w2", "queue": "w2"} and not taints(cluster)

        backups += kept
        shop = cluster.storage.lines(FILES)
        await cluster.run("delete deploy/cached pvc/cache -n git --wait=false")
        await cluster.wait_for(
            "the claim is gone", lambda: not cluster.view.stored("PersistentVolumeClaim", "git", "cache")
        )
        await cluster.run(re.search(r"next: orchestr8 (node restore w1)", report)[1] + " --yes")
        assert len(ready_pods(cluster)) == 4 and cluster.storage.lines(FILES) == shop


async def test_workload_that_does_not_start_fails_the_command(applications, autojump_clock):
    async with applications() as cluster:
        await lose(cluster)
        cluster.push("registry.test/forge:1", "echo no licence; exit 3")
        assert "deployment git/forge is down" in await cluster.fail("node restore w1 --yes")


@pytest.mark.parametrize("step", [2, 5, 22, 46])
async def test_restore_survives_its_leader(applications, autojump_clock, step):
    async with applications(masters=3) as cluster:
        saved = contents(cluster)
        await lose(cluster)
        async with cluster.killing_leader_at(step):
            await cluster.run("node restore w1 --yes")
        assert cluster.kills == 1 and set(ready_pods(cluster).values()) == {"w2"} and len(ready_pods(cluster)) == 4
        assert {name: lines[:-1] for name, lines in contents(cluster).items()} == saved
        assert not taints(cluster) and not unfinished_requests(cluster.view)


@pytest.mark.parametrize("event", ["return", "cancel"])
async def test_restore_is_interrupted(applications, autojump_clock, event):
    async with applications() as cluster:
        saved = contents(cluster)
        await lose(cluster)
        cluster.storage.slow_down(30)
        command = cluster.start("node restore w1 --yes")
        await cluster.wait_for("the restores run", lambda: len(unfinished_requests(cluster.view)) == 6)
        (name,) = (each.name for each in operations_in(cluster.view, "kube-system"))
        assert "other options" in await cluster.fail("node restore w1 --same-instant --yes", 4)
        if event == "return":
            await cluster.world.workers["w1"].start()
            assert "node w1 restored" in await said(cluster, "node restore w1"), "it follows, without a question"
        else:
            await cluster.run(f"rollout cancel {name} -n kube-system")
        assert ((await command.result()).exit_code == 0) == (event == "return")
        await cluster.wait_for("the operations end", lambda: not unfinished_requests(cluster.view))
        assert not taints(cluster)
        if event == "return":
            assert "--from trash-" in (await cluster.problem("VolumeWritesSuperseded"))["remedy"]
        else:
            await cluster.run("node restore w1 --yes")
        assert set(ready_pods(cluster).values()) == {"w2"}
        assert {name: lines[:-1] for name, lines in contents(cluster).items()} == saved


async def test_volume_restore_does_not_wait_for_a_pod_that_needs_another_claim(applications, autojump_clock):
    async with applications() as cluster:
        await lose(cluster)
        started_at = trio.current_time()
        result = await cluster.attempt("volume restore forge-a -n git --from latest --yes")
        assert result.exit_code == 0 and trio.current_time() - started_at < 20
        assert re.search("need claim forge-b: .* next: orchestr8 node restore w1", " ".join(result.output.split()))


async def make_database_newer(cluster):
    """Back up both claims at one instant, and the database again later. Return the data of that instant."""
    together = [cluster.start(f"volume backup {each}") for each in (FILES, ROWS)]
    for each in together:
        await each.result()
    first, second = (cluster.storage.backups[volume_repository("default", each)] for each in (FILES, ROWS))
    at = min(first[-1][0].at, second[-1][0].at)
    first[-1], second[-1] = ((replace(record, at=at), data) for record, data in (first[-1], second[-1]))
    agreeing = contents(cluster)
    assert all(agreeing.values())
    await trio.sleep(60)
    await write_more(cluster, "db", "shop")
    await cluster.run(f"volume backup {ROWS}")
    return agreeing


GAP = rf"The data of claim {FILES} is \S+ older than that of claim {ROWS}"


@pytest.mark.parametrize("database_node", ["w1", "w2"])
async def test_node_restore_takes_an_application_to_one_instant(applications, autojump_clock, database_node):
    async with applications() as cluster:
        if database_node != "w1":
            await cluster.run(f"volume move {ROWS} --to {database_node} --stop-pods")
        agreeing = await make_database_newer(cluster)
        await lose(cluster)
        assert re.search(
            rf"{GAP}\. To take them to one instant, add --same-instant",
            await said(cluster, "node restore w1 --dry-run"),
        )
        report = await cluster.fail("node restore w1 --same-instant --yes")
        assert "claim git/forge-a was not restored: claim forge-b has no backup from" in report
        assert f"app/shop in default: The data of claims {ROWS}, {FILES} is from the same instant" in report
        assert [contents(cluster)[each][:-1] for each in (FILES, ROWS)] == [agreeing[FILES], agreeing[ROWS]]
        assert "claim git/forge-b restored on w2" in await said(cluster, "node restore w1 --yes")


@pytest.mark.parametrize("command", [f"volume restore {FILES} --from latest", "database restore db --from {backup}"])
async def test_restore_of_one_part_states_the_gap_and_can_take_the_other_too(applications, autojump_clock, command):
    async with applications() as cluster:
        await cluster.world.workers["w1"].host.volumes.disks.take_periodic(cluster.storage.volume(FILES).metadata.name)
        await write_more(cluster, "shop")  # the backup is newer than that snapshot
        agreeing = await make_database_newer(cluster)
        command = command.format(backup=cluster.storage.backups[volume_repository("default", ROWS)][-2][0].id)
        await cluster.run("set env deploy/shop LATER=1")
        await cluster.run("rollout status deploy/shop")
        present = contents(cluster)
        refused = " ".join((await cluster.attempt(command)).output.split())
        assert re.search(r"The data of claim \S+ is \S+ older than that of claim \S+ .*add --same-instant", refused)

        report = await said(cluster, f"{command} --same-instant --yes")
        assert "is from the same instant" in report
        assert [contents(cluster)[each][:-1] for each in (FILES, ROWS)] == [agreeing[FILES], agreeing[ROWS]]
        assert "LATER" in json.dumps(json.loads(await cluster.run("get deploy/shop -o json"))["spec"])
        await cluster.run(re.search(r"To undo this \w+: orchestr8 (.*? rewind-\S+)", report)[1] + " --yes")
        assert [contents(cluster)[each][:-1] for each in (FILES, ROWS)] == [present[FILES], present[ROWS]]


async def test_rewind_takes_an_application_to_one_instant(applications, autojump_clock):
    async with applications() as cluster:
        await trio.sleep(10)
        agreeing = await make_database_newer(cluster)
        await trio.sleep(2)
        command = f"rollback app/shop --at {cluster.world.clock.now().isoformat(timespec='seconds')}"
        for volumes in (each.host.volumes for each in cluster.world.workers.values()):
            volumes.disks.taken.clear()  # so that the backups decide
        assert re.search(rf"{GAP}\. They agree at .* add --same-instant", await said(cluster, f"{command} --dry-run"))
        assert "is from the same instant" in await said(cluster, f"{command} --same-instant --yes")
        assert [contents(cluster)[each][:-1] for each in (FILES, ROWS)] == [agreeing[FILES], agreeing[ROWS]]


@pytest.mark.parametrize("mark", ["latest", SAME_INSTANT])
async def test_full_restore_compares_the_claims_of_an_application(applications, autojump_clock, mark):
    async with applications() as cluster:
        expected = await make_database_newer(cluster)
        if mark != SAME_INSTANT:
            expected[ROWS] = cluster.storage.lines(ROWS)
        await lose(cluster)
        names = " ".join(cluster.storage.volume(each).metadata.name for each in (FILES, ROWS))
        await cluster.run(f"annotate pv {names} {RESTORE_PENDING}={mark}")
        await cluster.run("node fence w1")
        await cluster.wait_for("the shop runs", lambda: {"db", "shop"} <= ready_pods(cluster).keys())
        assert [cluster.storage.lines(each)[:-1] for each in (FILES, ROWS)] == [expected[FILES], expected[ROWS]]
        events = await said(cluster, "get events -A --field-selector reason=VolumeRestored")
        assert len(re.findall("is from the same instant" if mark == SAME_INSTANT else GAP, events)) == 1


async def test_drill_ignores_the_backups_that_arrive_between_two_claims(applications, autojump_clock, monkeypatch):
    def marks():
        return {cluster.storage.volume(each).metadata.annotations.get(RESTORE_PENDING) for each in (FILES, ROWS)}

    monkeypatch.setattr("orchestr8.master.storage.transfer.pending_instants.is_drill", lambda view: True)
    async with applications() as cluster:
        await make_database_newer(cluster)
        await lose(cluster)
        names = " ".join(cluster.storage.volume(each).metadata.name for each in (FILES, ROWS))
        await cluster.run(f"annotate pv {names} {RESTORE_PENDING}=latest")
        cluster.storage.slow_down(20)
        await cluster.run("node fence w1")
        await cluster.wait_for("the first restore has begun", lambda: marks() != {"latest"})
        await trio.sleep(5)
        for backups in (cluster.storage.backups[f"volumes/default/{each}"] for each in (FILES, ROWS)):
            backups.append((replace(backups[-1][0], id="newer", at=cluster.world.clock.now()), b"newer\n"))
        await cluster.wait_for("both are restored", lambda: marks() == {None})
        assert "newer" not in cluster.storage.lines(FILES) + cluster.storage.lines(ROWS)
