"""Tests of scheduled and manual backups, with nodes whose backup streams are fakes."""

from __future__ import annotations

import dataclasses
import datetime as dt
import json
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.cluster.node import NodeStatus
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.core.events import Event
from orchestr8.api.fields import change
from orchestr8.api.meta import ObjectMeta, ObjectReference, with_metadata
from orchestr8.api.pods.pod import Pod, PodCondition
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.backup_policy import COMMAND, CONTAINER, ENABLED, RETENTION, SCHEDULE
from orchestr8.api.storage.backup_status import PERIOD_SECONDS
from orchestr8.api.storage.layout import RESTIC_FEATURE
from orchestr8.api.storage.nas import NFS_FEATURE, NFS_PROVISIONER, NfsExport
from orchestr8.api.storage.trash_entry import origin_of
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.backup.key_sync import KEY_NAME
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.errors import BadRequest, Unavailable
from orchestr8.master.apiserver.audit import AuditEntry
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.leader_tasks import JOB_SOURCES
from orchestr8.master.operations import runner
from orchestr8.master.storage.health.backups import describe_backup
from orchestr8.master.volume_rules.backup_target import (
    TARGET_FIELD,
    TARGET_KEY,
    BackupTarget,
    TargetOutage,
    outage_writes,
)
from orchestr8.master.volume_rules.volume_backups import BackupHealth, backup_health
from orchestr8.store.command import Txn
from tests.support import velero
from tests.support.apiserver.local_api import Api
from tests.support.operations import lead, running_requests
from tests.support.problems.advice import fixes
from tests.support.problems.operator import Operator
from tests.support.volumes import objects

MINUTE, HOUR, DAY = 60, 3_600, 86_400
SCHEDULED = [each for each in JOB_SOURCES if each.task == "a volume backup"]


@pytest.fixture(autouse=True)
def _poll_rarely(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "_POLL_SECONDS", 60.0)


class World:
    """A store with a target and two nodes. It also plays the nodes, where each stream takes ``seconds``."""

    def __init__(self) -> None:
        api = Api()
        self.store = api.store
        self.audited: list[AuditEntry] = []
        self.deps = dataclasses.replace(api.deps, sessions=self, audit=SimpleNamespace(record=self.audited.append))
        self.api, api.handler = api, ApiHandler(self.deps)
        self.calls: list[tuple[str, str, dict[str, Any]]] = []
        self.backups: list[dict[str, Any]] = []
        self.expired: list[str] = []
        self.failing: set[str] = set()
        self.findings: dict[str, Any] = {}  # more fields of each new backup
        self.report: dict[str, Any] = {}
        self.error: Exception = BadRequest("the target is down")
        self.exit_code, self.seconds, self.command_seconds = 0, 1, 1
        key = {"key": RecoveryKey(bytes(32)).text().encode()}
        self.store.put(Secret(metadata=ObjectMeta(name=KEY_NAME, namespace="kube-system"), data=key))
        self.set_target("file:///one")
        for name in ("w1", "w2"):
            self.add_node(name)

    def add_node(self, name: str) -> None:
        node = objects.node(name)
        self.store.put(change(node, status=change(node.status, declared_features=(RESTIC_FEATURE, NFS_FEATURE))))

    def set_target(self, address: str) -> None:
        text = msgspec.json.encode(BackupTarget(address=address, since=self.deps.clock.now())).decode()
        meta = ObjectMeta(name=TARGET_KEY.name, namespace=TARGET_KEY.namespace)
        self.store.put(ConfigMap(metadata=meta, data={TARGET_FIELD: text}))

    def add(
        self,
        name: str,
        policy: dict[str, str] | None = None,
        *,
        on: str = "w1",
        marks: Any = None,
        namespace: str = "default",
    ) -> None:
        claim = with_metadata(objects.claim(name, volume=name), annotations=policy or {}, namespace=namespace)
        self.store.put(change(claim, status=change(claim.status, phase="Bound")))
        volume = objects.volume(name, on=on)
        reference = ObjectReference(namespace=namespace, name=name, uid=claim.metadata.uid)
        marks = {storage.DIRECTORY_CREATED: "true"} if marks is None else marks
        self.store.put(
            with_metadata(
                change(volume, spec=change(volume.spec, claim_ref=reference)),
                uid=f"uid-{name}",
                creation_timestamp=self.deps.clock.now() - dt.timedelta(hours=1),
                annotations={storage.PROVISIONED_BY: storage.PROVISIONER, **marks},
            )
        )

    def add_running_pod(self, claim: str, on: str = "w1") -> None:
        pod = msgspec.to_builtins(objects.pod(f"{claim}-0", claim, on=on, phase="Running"))
        pod["spec"]["containers"][0]["volumeMounts"] = [{"name": "v0", "mountPath": "/data"}]
        pod["status"]["containerStatuses"] = [{"name": "main", "state": {"running": {}}}]
        self.store.put(msgspec.convert(pod, Pod))

    async def lead(self, seconds: float) -> list[str]:
        """Run a new leader for a while, and return the methods that it called, except for listings."""
        self.calls.clear()
        await lead(self.deps, seconds, SCHEDULED)
        return [method.partition(".")[2] for _, method, _ in self.calls if method != "backup.list"]

    async def ask(self, method: str, claim: str, verb: str = "backups", **body: Any) -> Any:
        async with running_requests(self.deps):
            answer = await self.api.call(method, f"/orchestr8/v1/volumes/default/{claim}/{verb}", body)
        return json.loads(answer.body.splitlines()[-1])

    async def restore(self, source: str, **body: Any) -> Any:
        return await self.ask("POST", "data", "restore", source=source, **body)

    def health(self, name: str = "data") -> BackupHealth:
        view = self.store.view()
        volume = view.get(PersistentVolume, "", name)
        assert volume is not None
        return backup_health(view, volume, self.deps.clock.now())

    def params(self, method: str) -> list[dict[str, Any]]:
        return [params for _, called, params in self.calls if called == method]

    @asynccontextmanager
    async def open_stream(self, node: str, method: str, params: dict[str, Any]) -> AsyncIterator[Any]:
        self.calls.append((node, method, params))
        at = self.deps.clock.now().isoformat()
        await trio.sleep(self.command_seconds if method == "pod.exec" else self.seconds)
        if self.failing & {method, node}:
            raise self.error
        result: Any = self.backups if method == "backup.list" else self.report
        if method == "backup.prune":
            result = dict.fromkeys(self.expired)
        if method == "backup.create":
            result = {"id": f"b{len(self.backups)}", "at": at, "volumeUid": params["volumeUid"], **self.findings}
            self.backups.append(result | {"isManual": params["isManual"]})
        sender, receiver = trio.open_memory_channel[Any](1)
        sender.send_nowait({"exit_code": self.exit_code} if method == "pod.exec" else {"result": result})
        yield receiver


@pytest.fixture
async def world() -> World:
    return World()


async def test_volume_is_backed_up_daily_and_verified_at_first_and_then_monthly(
    world: World, autojump_clock: MockClock
) -> None:
    world.add("data")
    assert world.health().state == "Pending"
    assert await world.lead(3 * MINUTE) == ["create", "prune", "verify"]
    keep = world.params("backup.prune")[0]["keep"]
    assert (keep["daily"], keep["weekly"], keep["monthly"]) == (7, 4, 6)
    assert world.health().state == "Ok"
    assert {event.reason for event in world.store.view().list(Event)} == {"BackedUp", "BackupVerified"}
    assert await world.lead(2 * DAY) == ["create", "prune"] * 2
    assert [each["newest"] for each in world.params("backup.prune")] == ["b1", "b2"]
    await trio.sleep(29 * DAY)
    assert world.health().state == "Old"
    assert await world.lead(5 * MINUTE) == ["create", "prune", "verify"]  # the missed runs are made up once


async def test_annotations_change_schedule_and_retention_or_opt_out(world: World, autojump_clock: MockClock) -> None:
    world.add("data", {SCHEDULE: "@every 2h", RETENTION: "hourly=5"})
    world.add("cache", {ENABLED: "false"})
    await world.lead(3 * MINUTE)
    assert (await world.lead(6 * HOUR)).count("create") == 3
    assert world.params("backup.prune")[0]["keep"] == {
        "last": 1,
        "hourly": 5,
        "daily": 0,
        "weekly": 0,
        "monthly": 0,
        "yearly": 0,
    }
    assert (world.health("cache").state, world.health("cache").last) == ("OptedOut", None)


@pytest.mark.parametrize("mark", [storage.BUSY, storage.RESTORE_PENDING, None])
async def test_locked_pending_or_uncreated_volume_is_never_backed_up(
    world: World, autojump_clock: MockClock, mark: str | None
) -> None:
    world.add("data", marks={storage.DIRECTORY_CREATED: "true", mark: "x"} if mark else {})
    assert await world.lead(7 * HOUR) == []
    assert (await world.ask("POST", "data"))["error"]["reason"] == "Conflict"
    assert (world.calls, world.health().state) == ([], "Missing")


async def test_each_node_runs_one_backup_at_a_time_and_an_interrupted_one_is_repeated(
    world: World, autojump_clock: MockClock
) -> None:
    for name, node in (("data", "w1"), ("b", "w1"), ("c", "w2")):
        world.add(name, on=node)
    world.seconds = HOUR
    await world.lead(30 * MINUTE)
    assert sorted(node for node, _, _ in world.calls) == ["w1", "w2"]
    assert [world.health(name).last for name in ("data", "b", "c")] == [None] * 3
    world.seconds = 1
    await world.lead(5 * MINUTE)
    assert [world.health(name).state for name in ("data", "b", "c")] == ["Ok"] * 3


async def test_failed_backup_is_retried_with_backoff_and_prunes_nothing(
    world: World, autojump_clock: MockClock
) -> None:
    world.add("data")
    world.failing = {"backup.create"}
    assert await world.lead(HOUR) == ["create"] * 6
    assert (world.health().state, world.health().error) == ("Failed", "the target is down")
    world.failing = set()
    await world.lead(HOUR)
    assert world.health().state == "Ok"


async def test_failed_verification_is_reported_and_suspends_pruning(world: World, autojump_clock: MockClock) -> None:
    world.add("data")
    world.failing = {"backup.verify"}
    await world.lead(3 * MINUTE)
    assert set(await world.lead(DAY)) == {"create", "verify"}
    assert world.health().state == "VerificationFailed"


async def test_backup_of_a_changing_database_is_checked_soon_and_reported(
    world: World, autojump_clock: MockClock
) -> None:
    def described() -> str:
        return describe_backup(world.health(), world.deps.clock.now())

    world.add("data", {SCHEDULE: "@every 720h"})
    await world.lead(3 * MINUTE)
    files = {"count": 1, "examples": [{"path": "app.db", "reason": "SQLite"}]}
    world.findings = {"changed": files}
    made = (await world.ask("POST", "data"))["result"]
    assert made["remedy"].startswith("orchestr8 volume move data -n default --class disk --stop-pods")
    assert world.health().state == "FilesChanged" and described().endswith("no trial restore yet)")
    world.report = {"unchecked": files}
    assert await world.lead(HOUR) == ["verify"]
    assert "but could not check app.db" in described()

    world.findings["sizeBytes"] = 5 << 30
    await world.ask("POST", "data")
    assert await world.lead(3 * HOUR) == []
    world.report = {"corrupt": files}
    assert await world.lead(3 * HOUR) == ["verify"]
    assert "found app.db (SQLite) corrupt" in described() and "passed" not in described()

    world.findings = {}
    await world.ask("POST", "data")
    assert await world.lead(HOUR) == []
    assert world.health().state == "Ok" and "trial restore of an earlier backup" in described()


async def test_failed_restore_leads_to_a_trial(world: World, autojump_clock: MockClock) -> None:
    world.add("data", {SCHEDULE: "@every 720h"})
    await world.lead(3 * MINUTE)
    world.failing = {"backup.restore", "backup.verify"}
    assert (await world.restore("latest"))["error"]["message"] == "the target is down"
    assert await world.lead(3 * MINUTE) == ["verify"]
    assert world.health().state == "VerificationFailed"


@pytest.mark.parametrize("kept", [0, 1])
@pytest.mark.parametrize("noticed_by", ["listing", "restore"])
async def test_last_backup_that_is_gone_from_the_target_stops_counting(world, autojump_clock, kept, noticed_by):
    world.add("data", {SCHEDULE: "@every 720h"})
    await world.lead(3 * MINUTE)
    await world.ask("POST", "data")
    await world.ask("GET", "data")
    assert await world.lead(3 * MINUTE) == []
    del world.backups[kept:]
    if noticed_by == "listing":
        await world.ask("GET", "data")
    else:
        assert (await world.restore("b1"))["error"]["reason"] == "NotFound"
    await world.lead(3 * MINUTE)
    assert world.health().state == "VerificationFailed" and "no longer has" in world.health().error
    await world.ask("POST", "data")
    await world.lead(3 * MINUTE)
    assert world.health().state == "Ok"


@pytest.mark.parametrize(("policy", "source"), [({}, "b1"), ({COMMAND: "dump"}, "latest")])
async def test_corrupt_backup_is_restored_only_by_id_or_with_a_dump(world, autojump_clock, policy, source):
    world.add("data")
    await world.ask("POST", "data")
    world.findings = {"corrupt": {"count": 1, "examples": [{"path": "app.db", "reason": "malformed"}]}}
    await world.ask("POST", "data")
    refusal = (await world.restore("latest", dryRun=True))["error"]["message"]
    assert re.search(r"app\.db \(malformed\).* --from b1 to restore it anyway, or --from b0 ", refusal)
    world.add("data", policy)
    assert (await world.restore(source, dryRun=True))["result"]["source"] == "b1"


async def test_trash_entry_repeats_the_doubt_about_its_backup(world, autojump_clock):
    def doubt():
        return origin_of(world.store.view().get(PersistentVolume, "", "data"), "deleted").backup_doubt

    world.add("data")
    await world.ask("POST", "data")
    assert doubt() == ""
    world.findings = {"changed": {"count": 1, "examples": [{"path": "app.db", "reason": "SQLite"}]}}
    await world.ask("POST", "data")
    assert doubt() == ", but may be inconsistent"
    world.failing = {"backup.verify"}
    await world.lead(3 * MINUTE)
    assert doubt() == ", but the trial restore FAILED"


async def test_lost_connection_does_not_count_against_the_backup(world: World, autojump_clock: MockClock) -> None:
    world.add("data")
    world.failing, world.error = {"backup.verify"}, Unavailable("the connection was lost")
    await world.lead(3 * MINUTE)
    assert (world.health().state, world.health().verified) == ("Ok", None)
    world.failing = set()
    assert await world.lead(2 * MINUTE) == ["verify"]


async def test_unreachable_target_promises_no_backup(world: World, autojump_clock: MockClock) -> None:
    world.add("data")
    await world.lead(3 * MINUTE)
    world.add("new")
    outage = TargetOutage(world.deps.clock.now(), "connection refused")
    await world.store.propose(Txn("outage", *outage_writes(world.store.view(), outage)))
    assert world.health().state == "TargetUnreachable"
    assert world.health("new") == BackupHealth(state="Pending")


async def test_backup_to_an_earlier_target_does_not_count(world: World, autojump_clock: MockClock) -> None:
    world.add("data")
    created = world.deps.clock.now() - dt.timedelta(hours=1)
    pending = BackupHealth(state="Pending", first_due_at=created + dt.timedelta(seconds=PERIOD_SECONDS))
    await world.lead(3 * MINUTE)
    world.set_target("file:///two")
    assert world.health() == pending
    world.seconds = 10 * MINUTE
    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.ask, "POST", "data")
        await trio.sleep(MINUTE)
        world.set_target("file:///three")
    assert world.health() == pending
    await world.lead(2 * MINUTE)
    assert world.params("backup.create")[0]["repository"]["address"] == "file:///three"


async def test_command_runs_first_and_its_failure_fails_the_backup(world: World, autojump_clock: MockClock) -> None:
    world.add("data", {COMMAND: "pg_dump > /data/dump"})
    world.add_running_pod("data")
    world.exit_code = 2
    assert await world.lead(90) == ["exec"]
    assert "exited with code 2" in world.health().error
    world.exit_code = 0
    assert await world.lead(150) == ["exec", "create", "prune", "verify"]
    assert world.params("pod.exec")[0]["command"] == ("/bin/sh", "-c", "pg_dump > /data/dump")


async def test_command_needs_its_container_unless_no_pod_uses_the_claim(
    world: World, autojump_clock: MockClock
) -> None:
    world.add("data", {COMMAND: '["dump"]', CONTAINER: "tools"})
    assert "result" in await world.ask("POST", "data")
    world.add_running_pod("data")
    assert 'container "tools" is not running' in (await world.ask("POST", "data"))["error"]["message"]
    assert [method for _, method, _ in world.calls] == ["backup.create"]


async def test_expired_backup_leaves_an_event_and_is_audited(world: World, autojump_clock: MockClock) -> None:
    world.add("data")
    world.expired = ["old"]
    await world.lead(3 * MINUTE)
    assert [(each.user, each.verb, each.resource, each.name, each.path) for each in world.audited] == [
        ("system:volume-backup", "purge", "volumes/backup", "data", "old")
    ]
    (event,) = (each for each in world.store.view().list(Event) if each.reason == "DataPurged")
    assert "the backup old of default/data" in event.message


async def test_command_is_audited_without_its_text(world: World, autojump_clock: MockClock) -> None:
    world.add("data", {COMMAND: "pg_dump --password secret"})
    world.add_running_pod("data")
    await world.lead(3 * MINUTE)
    await world.ask("POST", "data")
    commands = [each for each in world.audited if each.resource != "volumes"]
    logged = [(each.user, each.resource, each.namespace, each.name, each.path) for each in commands]
    path = "/orchestr8/v1/volumes/default/data/backups"
    assert logged == [("system:volume-backup", "pods/exec", "default", "data-0", path)] * 2
    assert "secret" not in repr(world.audited)


async def test_waiting_commands_hold_no_turn(world: World, autojump_clock: MockClock) -> None:
    for number in range(1, 6):  # more nodes than the cluster has turns
        world.add_node(f"w{number}")
        for name in (f"a{number}", f"b{number}"):
            world.add(name, {COMMAND: "sleep 1d"}, on=f"w{number}")
            world.add_running_pod(name, on=f"w{number}")
    world.add("neighbour", {SCHEDULE: "@every 5m"}, namespace="other")
    world.command_seconds = DAY
    await world.lead(25 * MINUTE)
    assert [each["name"] for each in world.params("backup.create")] == ["neighbour"] * 6
    assert sorted(node for node, method, _ in world.calls if method == "pod.exec") == ["w1", "w2", "w3", "w4", "w5"]


async def test_backup_waits_for_the_nodes_turn_after_its_command(world: World, autojump_clock: MockClock) -> None:
    world.add("data", {COMMAND: "dump"})
    world.add_running_pod("data")
    world.add("neighbour", namespace="other")
    world.seconds = 10 * MINUTE  # for each of the backup, the listing and the prune
    await world.lead(35 * MINUTE)
    steps = [params.get("name", method) for _, method, params in world.calls if method != "backup.list"]
    assert (sorted(steps[:2]), steps[2:]) == (["neighbour", "pod.exec"], ["backup.prune", "data"])


@pytest.mark.parametrize("nodes", [1, 8])
async def test_namespaces_take_turns(world: World, autojump_clock: MockClock, nodes: int) -> None:
    for number in range(16):
        world.add_node(f"w{number % nodes}")
        world.add(f"a{number}", on=f"w{number % nodes}")
    await trio.sleep(MINUTE)  # the neighbour's backup is the least overdue
    world.add("neighbour", on=f"w{nodes - 1}", namespace="other")
    await world.lead(2.5 * MINUTE)
    assert world.health("neighbour").state == "Ok"


@pytest.mark.parametrize("source", ["csi", "nfs"])
async def test_password_of_a_shared_volume_goes_only_to_the_node_that_uses_it(
    world: World, autojump_clock: MockClock, source: str
) -> None:
    sources = {"csi": {"driver": "d.example", "volumeHandle": "h"}, "nfs": NfsExport("nas", "/").source_of("data")}
    provisioner = NFS_PROVISIONER if source == "nfs" else "d.example"
    world.add("data", on="", marks={storage.DIRECTORY_CREATED: "true", storage.PROVISIONED_BY: provisioner})
    volume = world.store.view().get(PersistentVolume, "", "data")
    world.store.put(change(volume, spec=change(volume.spec, host_path=None, **{source: sources[source]})))
    world.add_running_pod("data", on="w2")
    world.failing, world.error = {"backup.verify"}, Unavailable("the trial stays due")
    assert await world.lead(30) == ["create", "prune", "verify"]
    world.failing = set()
    assert {node for node, _, _ in world.calls} == {"w2"}

    world.store.put(objects.pod("data-0", "data", on="w2", phase="Succeeded"))
    world.store.put(change(objects.node("w2"), status=NodeStatus()))
    assert await world.lead(5 * MINUTE) == []
    world.add_node("w2")
    assert await world.lead(90) == ["verify"]
    await world.ask("GET", "data")
    assert {node for node, _, _ in world.calls} == {"w2"}


async def test_retention_covers_a_recent_manual_backup(world: World, autojump_clock: MockClock) -> None:
    world.add("data", {SCHEDULE: "@every 1h", RETENTION: "daily=1"})
    await world.ask("POST", "data")
    await world.lead(5 * HOUR)
    assert world.params("backup.prune")[-1]["keep"]["last"] == len(world.backups) > 4
    await world.lead(2 * DAY)
    assert world.params("backup.prune")[-1]["keep"]["last"] == 1


async def test_short_retention_keeps_each_hour_of_a_week(world: World, autojump_clock: MockClock) -> None:
    world.add("data", {SCHEDULE: "@every 24h", RETENTION: "last=1"})
    await world.lead(10 * DAY)
    hourly = [each["keep"]["hourly"] for each in world.params("backup.prune")]
    assert hourly[:7] == [2, 3, 4, 5, 6, 7, 8] and hourly[-1] in (8, 9)  # one is almost exactly a week old


async def test_listing_marks_earlier_volumes(world: World, autojump_clock: MockClock) -> None:
    world.add("data")
    world.backups.append({"id": "old", "at": "2020-01-01T00:00:00Z", "volumeUid": "earlier"})
    await world.ask("POST", "data")
    assert [each["isEarlierVolume"] for each in (await world.ask("GET", "data"))["result"]] == [True, False]
    assert "name of the claim is not valid" in (await world.ask("GET", ".."))["message"]


async def test_node_without_restic_is_reported(world: World, autojump_clock: MockClock) -> None:
    world.store.put(objects.node("w1"))
    world.add("data")
    assert await world.lead(2 * MINUTE) == []
    assert "node w1 has no usable restic" in world.health().error


@fixes("VolumeBackupMissing", "VolumeBackupOld", "VolumeBackupFailed", "VolumeVerificationFailed")
async def test_advice_fixes_each_backup_problem(world, autojump_clock, tmp_path, monkeypatch):
    operator = Operator.of_api(world.deps, tmp_path, monkeypatch)
    world.add("data")
    for reason in ("VolumeBackupMissing", "VolumeBackupOld"):
        await trio.sleep(2 * DAY)
        async with running_requests(world.deps):
            await operator.fix(reason)

    world.failing = {"backup.create"}
    await world.ask("POST", "data")
    world.failing = {"backup.verify"}
    async with running_requests(world.deps):
        await operator.fix("VolumeBackupFailed")

    await world.lead(3 * MINUTE)
    world.failing = set()
    async with running_requests(world.deps):
        await operator.follow(await operator.problem("VolumeVerificationFailed"))
    await world.lead(3 * MINUTE)
    assert await operator.problems() == []


@fixes("VeleroBackupIncomplete")
async def test_advice_for_an_incomplete_velero_backup(world, autojump_clock, tmp_path, monkeypatch):
    operator = Operator.of_api(world.deps, tmp_path, monkeypatch)
    world.add("data")
    started = {"startTimestamp": world.deps.clock.now().isoformat()}
    world.store.commit(velero.stored(velero.completed("Backup", "nightly", {}, started)))
    problem = await operator.problem("VeleroBackupIncomplete")
    async with running_requests(world.deps):
        await operator.follow(problem)
    assert world.health().last is not None
    await operator.follow_alternative(problem)
    assert await operator.problems() == []


async def test_exception_fails_only_that_backup_and_is_retried(
    world: World, autojump_clock: MockClock, unexpected_errors: Any
) -> None:
    world.add("data")
    world.add("other", on="w2")
    world.failing, world.error = {"w1"}, RecursionError()
    await world.lead(3 * MINUTE)
    assert (world.health().state, world.health("other").state) == ("Failed", "Ok")
    world.failing = set()
    await world.lead(HOUR)
    assert world.health().state == "Ok" and set(unexpected_errors.take()) == {"a volume backup"}


@pytest.mark.parametrize(("policy", "is_prompt"), [({SCHEDULE: "@every 1h"}, True), ({}, False)])
async def test_claim_with_a_schedule_is_first_backed_up_once_its_pod_is_ready(
    world: World, autojump_clock: MockClock, policy: dict[str, str], is_prompt: bool
) -> None:
    world.add("data", policy)
    view = world.store.view()
    world.store.put(with_metadata(view.get(PersistentVolume, "", "data"), creation_timestamp=world.deps.clock.now()))
    world.add_running_pod("data")
    assert await world.lead(2 * MINUTE) == []
    (pod,) = world.store.view().list(Pod)
    world.store.put(change(pod, status=change(pod.status, conditions=(PodCondition(type="Ready", status="True"),))))
    assert (await world.lead(2 * MINUTE)).count("create") == is_prompt
    assert (await world.lead(20 * MINUTE)).count("create") == (not is_prompt)
