"""Tests of requested operations: following, cancelling, permissions, mixed versions and restored states."""

from __future__ import annotations

import datetime as dt
import json
import math
import re

import pytest
import trio
import yaml

from orchestr8 import limits
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.custom.object import with_content
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.operation import STORED_KIND, Operation, OperationRequester, OperationSpec
from orchestr8.api.storage.backup_policy import COMMAND
from orchestr8.errors import Forbidden
from orchestr8.manifests.export import is_created_by_cluster
from orchestr8.master.operations import controller
from orchestr8.master.state.batches import put
from orchestr8.store.command import Txn
from tests import ROOT
from tests.support.history.cluster import BOB, MERGE, VIEWER
from tests.support.problems.operator import Operator
from tests.support.volumes.operated import API_CONTROLLERS, CLAIM, OPERATIONS, REWIND, OperatedApp

RBAC = "/apis/rbac.authorization.k8s.io/v1/namespaces"
LATEST = {"source": "latest"}
LONG_AGO = "2020-01-01T00:00:00Z"


@pytest.fixture
async def world(nursery):
    world = OperatedApp(nursery)
    await world.start(API_CONTROLLERS)
    namespace = world.store.view().get(Namespace, "", "default")
    world.store.put(with_metadata(namespace, creation_timestamp=world.deps.clock.now().replace(microsecond=0)))
    world.nodes.add_backup(("restored",))
    world.elect()
    return world


def manifest(type_="Restore", target="data", name="mine", **parameters):
    spec = {"type": type_, "target": target, "parameters": parameters}
    return {"apiVersion": "ops.orchestr8.io/v1", "kind": "Operation", "metadata": {"name": name}, "spec": spec}


async def let_bob_create_operations(world, namespace="default"):
    name = {"name": "restorer"}
    rules = [{"apiGroups": ["ops.orchestr8.io"], "resources": ["operations"], "verbs": ["create"]}]
    await world.request("POST", f"{RBAC}/{namespace}/roles", {"metadata": name, "rules": rules})
    binding = {"metadata": name, "roleRef": {"kind": "Role", **name}, "subjects": [{"kind": "User", "name": "bob"}]}
    await world.request("POST", f"{RBAC}/{namespace}/rolebindings", binding)


async def outcome(world):
    await world.until(lambda: world.operations and all(each.is_finished for each in world.operations))
    return world.operations[0].status


async def start_slow_restore(world):
    world.nodes.copy_seconds = 100
    await world.request("POST", OPERATIONS, manifest(**LATEST))
    await world.until(lambda: world.is_locked)


async def stop_leader_after_commit(world):
    world.on_step = lambda: world.operations[0].status.committed and world.elect(math.inf)
    await world.until(lambda: world.operations[0].status.committed)
    await trio.sleep(60)
    world.on_step = lambda: None


async def test_operation_is_created_and_listed_through_the_api(world, autojump_clock):
    await world.request("POST", OPERATIONS, manifest(**LATEST))
    assert ((await outcome(world)).result["source"], world.data[0]) == ("b1", "restored")
    table = await world.request("GET", OPERATIONS, who=VIEWER, accept="application/json;as=Table;v=v1;g=meta.k8s.io")
    assert table["rows"][0]["cells"][:4] == ["mine", "Restore", "data", "Succeeded"]
    stored = await world.request("GET", f"{OPERATIONS}/mine")
    assert is_created_by_cluster(stored), "an import of an export would run it again"
    copy = manifest(**LATEST) | {"metadata": {"name": "copy", "annotations": stored["metadata"]["annotations"]}}
    assert b"copy of an earlier operation" in (await world.call("POST", OPERATIONS, copy)).body


async def test_example_of_the_guide_is_valid(world, autojump_clock):
    guide = (ROOT / "docs/reference/operations.md").read_text()
    (example,) = re.findall(r"```yaml\n(apiVersion: ops\..*?)```", guide, flags=re.DOTALL)
    await world.request("POST", f"{OPERATIONS}?fieldValidation=Strict", yaml.safe_load(example))


@pytest.mark.parametrize(
    "document",
    [
        manifest("Clone"),
        manifest(path="/etc"),
        manifest(name="auto-backup-data"),
        manifest() | {"metadata": {"name": "a", "annotations": {"orchestr8.io/source": "default/site"}}},
    ],
)
async def test_invalid_operation_is_rejected(world, autojump_clock, document):
    assert (await world.call("POST", OPERATIONS, document)).status == 422


async def test_only_a_cancellation_changes_an_operation(world, autojump_clock):
    async def patch(body, subresource=""):
        return (await world.call("PATCH", f"{OPERATIONS}/mine{subresource}", body, content_type=MERGE)).status

    await start_slow_restore(world)
    assert await patch({"spec": {"target": "other"}}) == 422
    assert await patch({"status": {"phase": "Succeeded"}}, "/status") == 403
    assert await patch({"spec": {"cancel": True}}) == 200
    assert await patch({"spec": {"cancel": False}}) == 422
    assert ((await outcome(world)).phase, world.is_locked, world.data[0]) == ("Cancelled", False, "original")


async def test_refused_cancellation_names_the_requester_only_to_those_who_may_read_it(world, autojump_clock):
    await start_slow_restore(world)
    path, requester = "/orchestr8/v1/operations/default/mine/cancel", world.operations[0].status.requester.user
    reader, stranger = [await world.call("POST", path, {}, who=each) for each in (VIEWER, BOB)]
    assert (reader.status, stranger.status) == (403, 403)
    assert f"only its requester, {requester}, or a user with `patch` on operations" in reader.body.decode()
    assert b"requester" not in stranger.body


async def test_deleting_an_operation_cancels_it(world, autojump_clock):
    await start_slow_restore(world)
    await world.request("DELETE", f"{OPERATIONS}/mine")
    await trio.sleep(200)
    assert (world.operations, world.is_locked, world.data[0]) == ([], False, "original")


async def test_pinned_lock_does_not_outlive_its_operation(world, autojump_clock):
    await start_slow_restore(world)
    await stop_leader_after_commit(world)
    assert world.is_locked and (await world.call("DELETE", f"{OPERATIONS}/mine")).status == 409
    world.remove(STORED_KIND, "default", "mine")  # as the deletion of its namespace does
    world.elect()
    await world.until(lambda: not world.is_locked and world.images)


async def test_cancellation_after_the_commit_lets_the_operation_finish(world, autojump_clock):
    await start_slow_restore(world)
    await stop_leader_after_commit(world)
    await world.request("PATCH", f"{OPERATIONS}/mine", {"spec": {"cancel": True}}, content_type=MERGE)
    world.elect()
    assert ((await outcome(world)).phase, world.data[0]) == ("Succeeded", "restored")


async def test_same_request_attaches(world, autojump_clock):
    await start_slow_restore(world)
    before = world.store.proposals
    lines = [json.loads(each) for each in (await world.call("POST", f"{CLAIM}/restore", LATEST)).body.splitlines()]
    assert (lines[0]["operation"], lines[0]["isNew"], lines[-1]["result"]["source"]) == ("mine", False, "b1")
    assert [method for _, method, _ in world.nodes.calls].count("backup.restore") == 1
    assert world.store.proposals - before < 40, "progress is written too often"


async def test_conflicting_operations_run_in_their_order_under_any_leader(world, autojump_clock):
    def steps():
        return {each.name: each.status.step for each in world.operations if not each.is_finished}

    await start_slow_restore(world)
    for name in "zyxwv":  # within one second, and more than a namespace may run at once
        await world.request("POST", OPERATIONS, manifest(name=name, **LATEST))
    await world.request("POST", OPERATIONS, manifest("Backup", "other", "unrelated"))
    await trio.sleep(5)
    assert steps().keys() == {"mine", *"zyxwv"} and steps()["v"] == "waiting for operation mine"
    await world.request("PATCH", f"{OPERATIONS}/x", {"spec": {"cancel": True}}, content_type=MERGE)
    await world.request("DELETE", f"{OPERATIONS}/mine")
    for name in "zywv":
        await world.until(lambda: world.is_locked and any(each.status.uses for each in world.operations))
        world.elect()
        assert [each.name for each in world.operations if each.status.uses] == [name]
        await world.until(lambda name=name: name not in steps())
    phases = {each.name: each.status.phase for each in world.operations}
    assert phases == dict.fromkeys("zywv", "Succeeded") | {"x": "Cancelled", "unrelated": "Failed"}


async def test_operation_that_an_earlier_release_has_committed_goes_first(world, autojump_clock):
    await start_slow_restore(world)
    await stop_leader_after_commit(world)
    stored = world.operations[0].with_status(uses=None, arrival=0)  # release feb1bfb6 has neither field
    world.store.commit(Txn("", (), (put(stored.obj),)))
    await world.request("POST", OPERATIONS, manifest("Backup", name="backup"))
    world.store.commit(Txn("", (), (put(world.operations[0].with_status(arrival=0).obj),)))
    world.elect()
    await outcome(world)
    assert [each.status.phase for each in world.operations] == ["Succeeded"] * 2
    assert "Waiting for operation mine" in world.operations[0].status.output[0].text


async def test_refused_edit_names_the_operation_only_to_those_who_may_know_it(world, autojump_clock):
    async def cordon(**who):
        return await world.call(
            "PATCH", "/api/v1/nodes/w1", {"spec": {"unschedulable": True}}, content_type=MERGE, **who
        )

    name, rules = {"name": "cordoner"}, [{"apiGroups": [""], "resources": ["nodes"], "verbs": ["patch"]}]
    binding = {
        "metadata": name,
        "roleRef": {"kind": "ClusterRole", **name},
        "subjects": [{"kind": "User", "name": "bob"}],
    }
    await world.request("POST", RBAC.replace("namespaces", "clusterroles"), {"metadata": name, "rules": rules})
    await world.request("POST", RBAC.replace("namespaces", "clusterrolebindings"), binding)
    await start_slow_restore(world)
    assert b"orchestr8 rollout cancel mine -n default" in (await cordon()).body
    refused = await cordon(who=BOB)
    assert refused.status == 409 and b"mine" not in refused.body and b"default" not in refused.body
    await outcome(world)
    assert (await cordon(who=BOB)).status == 200


async def test_commands_follow_and_cancel(world, autojump_clock, tmp_path, monkeypatch):
    operator = Operator.of_api(world.deps, tmp_path, monkeypatch)
    await start_slow_restore(world)
    assert "mine" in await operator.run("get operations")
    assert "operation mine was cancelled" in await operator.run("rollout cancel mine")
    assert (await operator.attempt("rollout follow mine")).exit_code == 4
    await world.request("POST", OPERATIONS, manifest(name="next", **LATEST))
    assert "succeeded" in await operator.run("rollout follow next")
    assert "too late" in (await operator.attempt("rollout cancel next")).stderr


async def test_command_refuses_and_changes_nothing_if_the_leader_runs_no_operations(world, autojump_clock):
    world.elect(math.inf)
    error = (await world.post(f"{CLAIM}/restore", LATEST))["error"]
    assert error["code"] == 503 and "nothing was changed" in error["message"] and world.operations == []
    await world.request("POST", OPERATIONS, manifest(**LATEST))
    world.elect(3_700)
    await trio.sleep(3_700)
    assert "within an hour" in (await outcome(world)).message and world.data[0] == "original"


async def test_operation_without_a_seal_is_not_trusted(world, autojump_clock):
    forged = Operation.new(ObjectMeta(name="a", namespace="default", uid="a"), OperationSpec("Restore", "data", LATEST))
    forged = forged.with_status(requester=OperationRequester("ann", ("system:masters",)), revision=world.store.revision)
    world.store.commit(Txn("", (), (put(forged.obj),)))
    assert "no valid seal" in (await outcome(world)).message

    await start_slow_restore(world)
    running = world.operations[1].obj
    changed = with_content(running, spec=running.spec | {"parameters": {"source": "b9"}})
    world.store.commit(Txn("", (), (put(changed),)))
    await outcome(world)
    assert world.operations[1].status.phase == "Failed" and world.data[0] == "original"


@pytest.mark.parametrize("type_", ["Restore", "Rewind"])
async def test_restored_state_does_not_replay_an_operation(world, autojump_clock, type_):
    await world.migrate()
    document = manifest(**LATEST) if type_ == "Restore" else manifest(type_, "deployment/app")
    await world.request("POST", OPERATIONS, document)
    await stop_leader_after_commit(world)
    newer = world.nodes.data["w1", world.volume.metadata.name] = ("newer",)
    for state in (world.store._leader, world.store._local):
        state.begin_new_history()
    assert world.store.revision > limits.RESTORE_REVISIONS
    world.elect()
    assert "was restored from a backup" in (await outcome(world)).message
    assert (world.data[:1], world.is_locked) == (newer, False)


async def test_restore_that_release_961f5a10_left_locked_is_undone(world, autojump_clock):
    before, until = world.data, world.deps.clock.now() + dt.timedelta(seconds=30)
    lock = {"orchestr8.io/busy": f"{until.isoformat()} restore-x7k2p"}
    world.annotate(world.volume, world.volume.metadata.annotations | lock)
    assert world.is_locked
    await world.until(lambda: not world.is_locked and world.images)
    assert world.data[0] == before[0]
    assert "result" in await world.post(f"{CLAIM}/restore", LATEST)


@pytest.mark.parametrize("is_template_set", [False, True])
async def test_rollback_that_release_961f5a10_left_locked_is_finished_by_a_rewind(
    world, autojump_clock, is_template_set
):
    await world.migrate()
    migrated, (point,) = world.data, world.nodes.snapshots
    record = {"workload": "deployment/app", "revision": 1, "fingerprint": "", "snapshot": point, "undoRevision": 2}
    record |= {"undoSnapshot": "", "startedAt": world.deps.clock.now().isoformat()}
    lock = {"orchestr8.io/busy": "9999-01-01T00:00:00+00:00 rollback-of-deployment/app-x7k2p"}
    lock["orchestr8.io/rollback"] = json.dumps(record)
    world.annotate(world.volume, world.volume.metadata.annotations | lock)
    world.remove_pods()
    world.nodes.data["w1", world.volume.metadata.name] = ("half rolled back",)
    if is_template_set:
        patch = {"spec": {"template": {"spec": {"containers": [{"name": "web", "image": "app:1"}]}}}}
        await world.request("PATCH", "/apis/apps/v1/namespaces/default/deployments/app", patch, content_type=MERGE)
    await trio.sleep(600)
    assert world.is_locked and not world.images, "the data may match neither image"
    assert "result" in await world.post(REWIND, {"to": point})
    assert (world.images, world.is_locked) == ({"app:1"}, False)
    assert world.data[0] == "original" and migrated[-1] not in world.data


async def test_default_roles_let_only_the_admin_of_a_namespace_restore(world, autojump_clock):
    assert (await world.call("POST", f"{CLAIM}/restore", LATEST, who=VIEWER)).status == 403
    await world.grant("bob", "edit", "default")
    assert (await world.call("POST", f"{CLAIM}/restore", LATEST, who=BOB)).status == 403
    await world.grant("bob", "admin", "default")
    assert "result" in await world.post(f"{CLAIM}/restore", LATEST, who=BOB)


async def test_permission_to_create_operations_is_enough_to_back_up_restore_and_follow(world, autojump_clock):
    await let_bob_create_operations(world)
    assert "result" in await world.post(f"{CLAIM}/backups", {}, who=BOB)
    plan = (await world.post(f"{CLAIM}/restore", {"source": "b1", "dryRun": True}, who=BOB))["result"]
    assert "result" in await world.post(f"{CLAIM}/restore", {"source": "b1", "node": plan["node"]}, who=BOB)
    assert world.data[0] == "restored"
    assert "result" in await world.post(f"{CLAIM}/restore", {"source": world.trash_entry(("deleted",))}, who=BOB)
    follow = "/orchestr8/v1/operations/default"
    assert (await world.call("GET", f"{follow}/{world.operations[0].name}", who=BOB)).status == 200
    await world.request("POST", OPERATIONS, manifest("Backup"))
    assert (await world.call("GET", f"{follow}/mine", who=BOB)).status == 403
    assert (await world.call("POST", f"{follow}/mine/cancel", {}, who=BOB)).status == 403
    assert (await world.call("POST", "/orchestr8/v1/volumes/other/data/restore", LATEST, who=BOB)).status == 403


async def test_following_ends_within_30_seconds_of_losing_the_permission(world, autojump_clock, nursery):
    async def follow():
        with pytest.raises(Forbidden):
            await world.call("GET", "/orchestr8/v1/operations/default/mine", who=BOB)
        ended.set()

    ended, world.nodes.copy_seconds = trio.Event(), 600
    await world.grant("bob", "view", "default")
    await world.request("POST", OPERATIONS, manifest("Backup"))
    nursery.start_soon(world.handler.run)
    nursery.start_soon(follow)
    await trio.sleep(60)
    assert not ended.is_set()
    await world.request("DELETE", f"{RBAC}/default/rolebindings/bob-view")
    with trio.fail_after(30):
        await ended.wait()
    assert not world.operations[0].is_finished


@pytest.mark.parametrize(
    "case", ["earlier backup", "foreign trash", "earlier trash", "node", "move", "rollback", "backup command"]
)
async def test_operation_does_only_what_its_requester_may(world, autojump_clock, case):
    await let_bob_create_operations(world)
    await world.migrate()
    world.annotate(world.claim, world.claim.metadata.annotations | {COMMAND: "dump"})
    document = {
        "earlier backup": manifest(source=world.nodes.add_backup(("secret",), uid="earlier", at=LONG_AGO)["id"]),
        "foreign trash": manifest(source=world.trash_entry(("secret",), namespace="other", namespace_uid="uid-other")),
        "earlier trash": manifest(source=world.trash_entry(("secret",), namespace_uid="earlier")),
        "node": manifest(source="b1", node="w2"),
        "move": manifest("Move", node="w2", stopPods=True),
        "rollback": manifest("Rewind", "deployment/app"),
        "backup command": manifest("Backup"),
    }[case]
    await world.request("POST", OPERATIONS, document, who=BOB)
    assert (await outcome(world)).error.code in (403, 404) and world.data[0] == "original"
    listed = json.loads((await world.call("GET", f"{CLAIM}/backups", who=BOB)).body.splitlines()[-1])
    assert [each["id"] for each in listed["result"]] == ["b1"]

    world.remove(STORED_KIND, "default", "mine")
    await world.request("POST", OPERATIONS, document)
    status = await outcome(world)
    assert status.phase == "Succeeded" or (case == "backup command" and "is not running" in status.message)


@pytest.mark.parametrize("verb", ["backups", "restore"])
async def test_claim_with_a_forged_status_does_not_reach_the_volume_of_another(world, autojump_clock, verb):
    await let_bob_create_operations(world, "other")
    world.store.put(with_metadata(world.claim, namespace="other", uid="forged"))
    world.nodes.add_backup(("planted",), claim="other/data")
    path, body = f"/orchestr8/v1/volumes/other/data/{verb}", LATEST if verb == "restore" else {}
    assert "has no volume yet" in str(await world.post(path, body, who=BOB)) and world.nodes.calls == []


async def test_rollback_is_recorded_in_the_name_of_its_requester(world, autojump_clock):
    await world.migrate()
    await world.grant("bob", "edit", "default")
    assert "result" in await world.post(*await world.confirmed_rewind(who=BOB), who=BOB)
    authors = {each.author for each in world.store._local.since(0) if each.key.kind == "Deployment"}
    assert any("bob" in each for each in authors)


async def test_finished_operations_expire_and_scheduled_ones_do_not_pile_up(world, autojump_clock, monkeypatch):
    monkeypatch.setattr(controller, "KEPT_MAX", 2)
    for _ in range(4):
        await world.post(f"{CLAIM}/backups", {})
    world.annotate(world.claim, {"orchestr8.io/backup-schedule": "@every 5m"})
    await trio.sleep(1_000)
    names = [each.name for each in world.operations]
    assert names[:2] == ["auto-backup-data", "auto-trialrestore-data"] and len(names) == 4
    assert {each.status.phase for each in world.operations} == {"Succeeded"}
    world.annotate(world.claim, {"orchestr8.io/backup": "false"})
    await trio.sleep(10)
    revision = world.store.revision
    await trio.sleep(600)
    assert world.store.revision == revision, "an idle cluster writes nothing"
    monkeypatch.setattr(controller, "KEPT_FOR", controller.KEPT_FOR / 1_000)
    await trio.sleep(1_000)
    assert world.operations == []
