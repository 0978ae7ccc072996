"""Each field of an Application is released with the permissions of the user who wrote it, or not at all."""

from __future__ import annotations

import datetime as dt
import itertools
import json
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from orchestr8.api.application import API_VERSION, UpdateOptions
from orchestr8.api.patch import APPLY_PATCH, MERGE_PATCH
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.master.access import application_writers
from orchestr8.master.access.identity import Identity, IssuedLogin
from orchestr8.master.access.oidc.newest_logins import NewestLogins
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.access.owners import LOGIN_LIFETIME, new_owner
from orchestr8.master.access.updaters import change_updater
from orchestr8.master.apiserver.object_client import ObjectClient
from orchestr8.master.apiserver.owner_groups import follow_owner_groups
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.policy.host_names.records import read_records
from orchestr8.master.state.application_members import find_application
from orchestr8.master.state.batches import key_of, put
from orchestr8.store.command import Txn
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import VOLUME, deploy, running_commands, served
from tests.simulation.procedures.tags import TAG, finish_update, images, move, updates

KIM = "--as kim"


@asynccontextmanager
async def team(tmp_path, first="v1", options=""):
    """Kim is an editor, and the commands without a user come from an administrator."""
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run("create rolebinding kim --clusterrole edit --user kim")
        if first:
            await cluster.run(deploy(cluster, first, options))
        yield cluster


def shop(cluster):
    return find_application(cluster.view, "default", "shop")


def patch(user="", **spec):
    return f"patch app shop {user} --type merge -p '{json.dumps({'spec': spec})}'"


def manifest(image, **spec):
    spec = {"source": {"image": image}, **spec}
    return {"apiVersion": API_VERSION, "kind": "Application", "metadata": {"name": "shop"}, "spec": spec}


async def outcome(cluster):
    """Return the last release, once no edit is left."""
    await trio.sleep(1)
    await cluster.wait_for(
        "the releases have ended", lambda: not shop(cluster).has_new_spec and shop(cluster).status.health != "Releasing"
    )
    return shop(cluster).status.current_release


def kims_fields(cluster):
    """They fail until the Secret exists."""
    return {"source": {"image": cluster.push("registry.test/shop:kim")}, "env": {"KIM": "1"}, "envFrom": ["late"]}


async def fail_kims_edit(cluster):
    await cluster.run(patch(KIM, **kims_fields(cluster)))
    assert (await outcome(cluster)).phase == "Failed"
    await cluster.run("create secret generic late")


def has_released_kims_fields(cluster):
    return "kim" in repr([each.spec.template for each in cluster.view.list(ReplicaSet, "default")]).lower()


def variables(cluster):
    env = cluster.view.get(Deployment, "default", "shop").spec.template.spec.containers[0].env
    return {each.name for each in env}


async def test_admission_refuses_what_the_author_may_not_do(tmp_path, autojump_clock):
    async with team(tmp_path, options="--port 80") as cluster:
        assert "Ingress is disabled" in await cluster.fail(patch(KIM, hosts=["free.test"]), 5)
        await cluster.run("""patch clustersettings cluster --type merge -p '{"spec":{"ingress":{"enabled":true}}}'""")
        await cluster.run("create namespace other")
        await cluster.run("create ingress bank -n other --rule bank.test/*=bank:80 --rule *.bank.test/*=bank:80")
        await cluster.wait_for("the bank owns its names", lambda: "*.bank.test" in read_records(cluster.view))
        git, before = {"image": None, "git": {"url": "https://git.test/shop.git"}}, shop(cluster).spec
        for reason, fields in {
            "x.bank.test belongs to another namespace": {"hosts": ["X.bank.test"]},
            "y.bank.test belongs to another namespace": {"hosts": ["free.test"], "redirects": ["y.bank.test"]},
            "spec.previews needs": {"source": git, "previews": {"branches": ["*"]}},
            "spec.rehearse needs": {"source": {"image": "registry.test/shop:kim"}, "rehearse": True},
            "every automatic update would fail": {"updates": {"everySeconds": 60}},
        }.items():
            assert reason in await cluster.fail(patch(KIM, **fields), 5)
            await cluster.run(f"{patch(**fields)} --dry-run=server")
        assert shop(cluster).spec == before
        await cluster.run(f"{patch(KIM, hosts=['free.test'])} --dry-run=server")

        await cluster.run(patch(rehearse=True))
        await outcome(cluster)
        assert "spec.rehearse needs" in await cluster.fail(patch(KIM, env={"A": "1"}), 5)
        await cluster.run(patch(KIM, replicas=2))
        assert (await outcome(cluster)).phase == "Succeeded"


@pytest.mark.parametrize(
    "command",
    [
        patch(env={"ANN": "1"}),
        "set env app/shop ANN=1",
        "set env deploy/shop ANN=1",
        "deploy --image registry.test/shop:v1 -e ANN=1",
        "apply -f {file}",
    ],
)
async def test_a_failed_edit_is_not_released_by_the_next_user(tmp_path, autojump_clock, command):
    async with team(tmp_path) as cluster:
        (file := tmp_path / "app.json").write_text(json.dumps(manifest("registry.test/shop:v1", env={"ANN": "1"})))
        await fail_kims_edit(cluster)
        await cluster.run(command.replace("{file}", str(file)))
        await outcome(cluster)
        await cluster.run("rollout status app/shop")
        assert "ANN" in variables(cluster) and "KIM" not in shop(cluster).spec.env
        for line in ("revert app/shop --yes", patch(attempt=1), "rollback app/shop --yes"):
            await cluster.attempt(line)
            await outcome(cluster)
            assert not has_released_kims_fields(cluster), line


async def revisions(cluster):
    path = "/orchestr8/v1/history/revisions?resource=applications.ops.orchestr8.io&namespace=default&name=shop"
    return sorted(each["revision"] for each in json.loads(await cluster.run(f"get --raw '{path}'"))["entries"])


@pytest.mark.parametrize("next_edit", [{"replicas": 2}, {"attempt": 1}, None], ids=["release", "no release", "none"])
@pytest.mark.parametrize("entrance", ["edit", "deploy"])
async def test_no_revert_releases_the_fields_of_a_failed_release(tmp_path, autojump_clock, entrance, next_edit):
    async with team(tmp_path) as cluster:
        if entrance == "edit":
            await fail_kims_edit(cluster)
        else:
            await cluster.fail(deploy(cluster, "kim", f"--release-command 'exit 1' {KIM}"))
            await outcome(cluster)
        if next_edit:
            await cluster.run(patch(**next_edit))
            await outcome(cluster)
        await cluster.run("label app shop team=sales")
        refusals = 0
        for revision, option in itertools.product(await revisions(cluster), ("--to-revision", "--before")):
            result = await cluster.attempt(f"revert app/shop {option} {revision} --yes")
            refusals += "was ever released" in " ".join(result.output.split())
            await outcome(cluster)
            images = [each.spec.parameters.get("image") for each in operations_in(cluster.view)]
            assert repr(images).count("kim") == 1, (option, revision)
        assert refusals and served(cluster)[0] == "v1"


async def test_revert_returns_to_each_version_that_was_released(tmp_path, autojump_clock):
    async with team(tmp_path) as cluster:
        await cluster.run(patch(KIM, source={"image": cluster.push("registry.test/shop:v2")}))
        await outcome(cluster)
        for version in ("v3", "v4"):
            await cluster.run(deploy(cluster, version, KIM))
            await outcome(cluster)
        for revision, version in zip((await revisions(cluster))[-3:], ("v2", "v3", "v4"), strict=True):
            await cluster.run(f"revert app/shop --to-revision {revision} --yes")
            await outcome(cluster)
            assert served(cluster) == [version]


async def test_a_deleted_application_that_never_ran_is_not_released_by_a_revert(tmp_path, autojump_clock):
    async with team(tmp_path, first="") as cluster:
        await cluster.fail(deploy(cluster, "kim", f"--release-command 'exit 1' {KIM}"))
        await outcome(cluster)
        await cluster.run("delete app shop")
        assert "was ever released" in " ".join((await cluster.attempt("revert app/shop --yes")).output.split())
        assert shop(cluster) is None


@pytest.mark.parametrize("retry", ["author", "revoked author", "other user", "author of 0.3.0"])
async def test_only_its_author_can_try_a_failed_edit_again(tmp_path, autojump_clock, retry):
    async with team(tmp_path) as cluster:
        await fail_kims_edit(cluster)
        if retry == "revoked author":
            await cluster.run("certificate revoke kim")
            await trio.sleep(2)
            await cluster.run("create rolebinding new --clusterrole edit --user kim")
        elif retry == "author of 0.3.0":  # it kept no writer
            app = shop(cluster).with_status(replace(shop(cluster).status, writer=""))
            await cluster.world.api()[0].store.propose(Txn("as in 0.3.0", (), (put(app.obj),)))
        result = await cluster.attempt(patch("" if retry == "other user" else KIM, attempt=1))
        await outcome(cluster)
        assert (result.exit_code, "is discarded" in result.stderr) == (0, retry != "author")
        assert served(cluster) == ["kim" if retry == "author" else "v1"]
        assert has_released_kims_fields(cluster) == ("KIM" in shop(cluster).spec.env) == (retry == "author")


async def test_an_edit_through_a_master_of_0_3_is_released_unless_it_follows_a_failed_one(tmp_path, autojump_clock):
    async def edit_as_in_0_3(**spec):
        with pytest.MonkeyPatch.context() as earlier_master:
            earlier_master.setattr(application_writers, "sorted", lambda fields: None, raising=False)
            await cluster.run(patch(**spec))
        return await outcome(cluster)

    async with team(tmp_path) as cluster:
        assert (await edit_as_in_0_3(replicas=2)).phase == "Succeeded" and served(cluster) == ["v1", "v1"]
        await fail_kims_edit(cluster)
        assert "repeat it" in (await edit_as_in_0_3(replicas=3)).message
        assert (await edit_as_in_0_3(replicas=3)).phase == "Succeeded" and not has_released_kims_fields(cluster)


@pytest.mark.parametrize("is_server_side", [False, True])
async def test_a_manifest_releases_all_of_its_fields_whoever_sent_them_first(tmp_path, autojump_clock, is_server_side):
    async with team(tmp_path) as cluster:
        await fail_kims_edit(cluster)
        fixed = manifest("registry.test/shop:kim", envFrom=["late"], replicas=2)
        client = ObjectClient.acting_as(cluster.world.api()[0], Identity("ann", ("system:masters",)))
        target = client.target(API_VERSION, "Application", "default", "shop")
        if is_server_side:
            await client.request("PATCH", target, fixed, APPLY_PATCH, fieldManager="gitops", force="true")
        else:  # kubectl sends only what differs
            annotations = {"kubectl.kubernetes.io/last-applied-configuration": json.dumps(fixed)}
            body = {"metadata": {"annotations": annotations}, "spec": {"replicas": 2}}
            await client.request("PATCH", target, body, MERGE_PATCH)
        assert (await outcome(cluster)).phase == "Succeeded"
        assert served(cluster) == ["kim", "kim"] and "KIM" not in variables(cluster)


@pytest.mark.parametrize("entrance", ["edit", "deploy"])
@pytest.mark.parametrize("exit_code", [0, 1])
async def test_an_edit_behind_another_users_release_builds_on_its_outcome(
    tmp_path, autojump_clock, entrance, exit_code
):
    async with team(tmp_path) as cluster:
        command, image = f"sleep 20; exit {exit_code}", cluster.push("registry.test/shop:kim")
        if entrance == "edit":
            await cluster.run(patch(KIM, source={"image": image}, releaseCommand=command))
        else:
            client = cluster.start(f"deploy --image {image} --release-command '{command}' {KIM}")
        await cluster.wait_for("the command runs", lambda: running_commands(cluster))
        await cluster.run(patch(replicas=2))
        assert (await outcome(cluster)).phase == "Succeeded"
        assert served(cluster) == ["v1" if exit_code else "kim"] * 2
        if entrance == "deploy":
            await client.result()


@pytest.mark.parametrize("loss", ["certificate revoke kim", "delete rolebinding kim"])
async def test_a_waiting_edit_ends_with_its_authors_access(tmp_path, autojump_clock, loss):
    async with team(tmp_path) as cluster:
        await cluster.run("create secret generic late")
        await cluster.run(patch(releaseCommand="sleep 30"))
        await cluster.wait_for("the command runs", lambda: running_commands(cluster))
        await cluster.run(patch(KIM, **kims_fields(cluster)))
        assert "an edit by kim is waiting" in (await cluster.attempt(patch(replicas=2))).output
        await cluster.attempt(loss)
        await outcome(cluster)
        await cluster.run(patch(replicas=2))
        assert (await outcome(cluster)).phase == "Succeeded"
        assert served(cluster) == ["v1", "v1"] and not has_released_kims_fields(cluster)


async def test_only_its_author_builds_on_a_failed_first_release(tmp_path, autojump_clock):
    async with team(tmp_path, first="") as cluster:
        failing = deploy(cluster, "kim", f"-e KIM=1 --release-command 'exit 1' {KIM}")
        await cluster.fail(failing)
        await cluster.run(patch(releaseCommand="true"))
        assert "apply a manifest with all fields" in (await outcome(cluster)).message
        await cluster.fail(failing)
        await cluster.run(deploy(cluster, "v1"))
        assert not has_released_kims_fields(cluster)

        await cluster.run("delete app shop")
        await cluster.fail(failing)
        await cluster.run(patch(KIM, releaseCommand="true"))
        assert (await outcome(cluster)).phase == "Succeeded" and served(cluster) == ["kim"]


async def test_updates_run_as_the_last_user_who_must_be_able_to_rehearse(tmp_path, autojump_clock):
    async with team(tmp_path, first="") as cluster:
        await cluster.run("create rolebinding bo --clusterrole orchestr8:developer --user bo")
        move(cluster, 1)
        assert "every automatic update would fail" in await cluster.fail(f"deploy --image {TAG} --every 1m {KIM}", 5)
        assert shop(cluster) is None and operations_in(cluster.view) == []
        await cluster.run(f"deploy --image {TAG} --every 1m")
        for line in (f"deploy --image {TAG} -e KIM=1 {KIM}", patch(KIM, env={"KIM": "1"})):
            assert "every automatic update would fail" in await cluster.fail(line, 5)

        await cluster.run(f"deploy --image {TAG} -e BO=1 --as bo")
        await cluster.run(patch("--as bo", **kims_fields(cluster)))
        assert (await outcome(cluster)).phase == "Failed"
        await cluster.run("create secret generic late")
        second = move(cluster, 2)
        await finish_update(cluster, 1)
        assert images(cluster, "shop") == [second] and not has_released_kims_fields(cluster)
        await cluster.run(f"deploy --image {TAG}")
        move(cluster, 3)
        await finish_update(cluster, 2)
        users = [each.status.requester.user for each in updates(cluster)]
        assert users[0] == "bo" != users[1]
        await cluster.run(f"deploy --image {TAG} --every 0 {KIM}")


@pytest.mark.parametrize("next_command", [patch(env={"ANN": "1"}), f"deploy --image {TAG} -e ANN=1", "retry"])
async def test_options_that_no_object_records_take_effect_only_with_their_edit(tmp_path, autojump_clock, next_command):
    async with team(tmp_path, first="") as cluster:
        await cluster.run("create rolebinding bo --clusterrole orchestr8:developer --user bo")
        move(cluster, 1)
        await cluster.run(f"deploy --image {TAG}")
        await cluster.run(patch(updates={"minAgeSeconds": 1}))
        await outcome(cluster)
        await cluster.run(patch("--as bo", envFrom=["late"], updates={"everySeconds": 60}, deletedData="ignore"))
        assert (await outcome(cluster)).phase == "Failed" and shop(cluster).spec.updates.every_seconds
        await cluster.run("create secret generic late")
        move(cluster, 2)
        await trio.sleep(120)
        assert not updates(cluster) and not shop(cluster).status.images

        await cluster.run(patch("--as bo", attempt=1) if (is_retried := next_command == "retry") else next_command)
        assert (await outcome(cluster)).phase == "Succeeded"
        move(cluster, 3)
        await trio.sleep(120)
        spec, users = shop(cluster).spec, {each.status.requester.user for each in updates(cluster)}
        assert (spec.updates.every_seconds, spec.deleted_data) == ((60, "ignore") if is_retried else (None, "refuse"))
        assert spec.updates.min_age_seconds == 1 and users == ({"bo"} if is_retried else set())


async def test_only_its_author_gives_up_deleted_data_after_a_failed_edit(tmp_path, autojump_clock):
    async with team(tmp_path, options=VOLUME) as cluster:
        await cluster.run(patch(volumes=[]))
        await outcome(cluster)
        await cluster.run("delete pvc shop-data")
        await cluster.run(patch(KIM, **kims_fields(cluster), deletedData="ignore"))
        assert (await outcome(cluster)).phase == "Failed"
        await cluster.run(patch(volumes=[{"path": "/data", "storageClass": "disk"}]))
        assert "would start empty" in (await outcome(cluster)).message
        for change in ({"volumes": [], "deletedData": "refuse"}, {"deletedData": "ignore"}):
            await cluster.run(patch(**change))
            await outcome(cluster)
        await cluster.run(patch(volumes=[{"path": "/data", "storageClass": "disk"}]))
        assert (await outcome(cluster)).phase == "Succeeded"


async def test_updates_of_a_failed_first_deploy_stay_with_its_author(tmp_path, autojump_clock):
    async with team(tmp_path, first="") as cluster:
        await cluster.run("create rolebinding bo --clusterrole orchestr8:developer --user bo")
        move(cluster, 1)
        for user, every_seconds in (("", None), ("--as bo", 60)):
            await cluster.fail(f"deploy --image {TAG} --every 1m --release-command 'exit 1' --as bo")
            await cluster.run(f"deploy --image {TAG} --release-command true {user}")
            await outcome(cluster)
            assert shop(cluster).spec.updates.every_seconds == every_seconds
            await cluster.run("delete app shop")


@pytest.mark.parametrize("is_first", [False, True], ids=["later", "first"])
async def test_updates_of_a_failed_deploy_never_start(tmp_path, autojump_clock, is_first):
    async with team(tmp_path, first="") as cluster:
        await cluster.run("create rolebinding bo --clusterrole orchestr8:developer --user bo")
        move(cluster, 1)
        if not is_first:
            await cluster.run(f"deploy --image {TAG} --watch 1m")
        await cluster.fail(f"deploy --image {TAG} --every 1m --release-command 'exit 1' -e BO=1 --as bo")
        move(cluster, 2)
        await trio.sleep(120)
        assert not updates(cluster) and not shop(cluster).updates.every_seconds

        await cluster.run(f"deploy --image {TAG} -e KIM=1 {KIM}")
        await outcome(cluster)
        options = shop(cluster).spec.updates
        assert (options.every_seconds, options.watch_seconds) == (None, None if is_first else 60)


@pytest.mark.parametrize(("first", "second"), [(0, 0), (0, 1), (1, 0)])
@pytest.mark.parametrize("entrance", ["edit", "deploy"])
async def test_each_queued_release_keeps_its_update_options_if_it_succeeds(
    tmp_path, autojump_clock, entrance, first, second
):
    async with team(tmp_path, first="") as cluster:
        await cluster.run("create rolebinding bo --clusterrole orchestr8:developer --user bo")
        move(cluster, 1)
        await cluster.run(f"deploy --image {TAG} --watch 1m")
        command, clients = f"sleep 20; exit {first}", []
        if entrance == "edit":
            updates = {"everySeconds": 60, "watchSeconds": 120}
            await cluster.run(patch("--as bo", env={"BO": "1"}, releaseCommand=command, updates=updates))
        else:
            options = f"-e BO=1 --every 1m --watch 2m --release-command '{command}' --as bo"
            clients.append(cluster.start(f"deploy --image {TAG} {options}"))
        await cluster.wait_for("the command runs", lambda: running_commands(cluster))
        # Otherwise the updates would release Kim's image in Bo's name.
        assert "every automatic update would fail" in await cluster.fail(deploy(cluster, "kim", KIM), 5)
        options = f"-e ANN=1 --min-age 1s --watch 1m --release-command 'exit {second}'"
        clients.append(cluster.start(f"deploy --image {TAG} {options}"))
        for each in clients:
            await each.result()
        await outcome(cluster)
        watch_seconds = 120 if second and not first else 60
        expected = UpdateOptions(None if first else 60, None if second else 1, watch_seconds)
        assert shop(cluster).spec.updates == shop(cluster).updates == expected


async def test_updates_pause_30_days_after_their_owners_last_login(tmp_path, autojump_clock):
    async with team(tmp_path, first="") as cluster:
        first, deps, issuer = move(cluster, 1), cluster.world.api()[0], "https://id.test"
        await cluster.run(f"auth oidc set {issuer} --client-id o8 --skip-check")
        await cluster.run(f"deploy --image {TAG} --every 1m")
        await outcome(cluster)
        then = deps.clock.now() - LOGIN_LIFETIME + dt.timedelta(seconds=60)
        login = IssuedLogin(issuer, int(then.timestamp()))
        owner = new_owner(Identity("jo", ("system:masters",), login=login), cluster.view, then)
        await deps.store.propose(change_updater(cluster.view, key_of(shop(cluster).obj), lambda _: owner, "earlier"))
        assert "automatic updates will stop on" in (await cluster.problem("LoginExpiring"))["cause"]
        await trio.sleep(60)
        second = move(cluster, 2)
        await trio.sleep(120)
        assert images(cluster, "shop") == [first] and await cluster.problem("LoginExpired")

        logins, now = NewestLogins(), int(deps.clock.now().timestamp())
        logins.add(SimpleNamespace(identity=owner.identity, issuer=issuer, issued_at=now))
        cluster.world.nursery.start_soon(follow_owner_groups, deps, logins, {})
        await finish_update(cluster, 1)
        assert images(cluster, "shop") == [second] and not await cluster.problems()


async def test_the_requests_of_a_release_grow_linearly_with_its_workers(tmp_path, autojump_clock, monkeypatch):
    async def count_reads(count, command):
        reads.clear()
        await cluster.run(patch(workers=[{"name": f"w{n}", "replicas": 0, "command": [command]} for n in range(count)]))
        assert (await outcome(cluster)).phase == "Succeeded"
        return len(reads)

    reads, find = [], RequesterApi.find
    monkeypatch.setattr(RequesterApi, "find", lambda api, *key: reads.append(key) or find(api, *key))
    async with team(tmp_path) as cluster:
        four, eight, sixteen = [await count_reads(count, f"run-{count}") for count in (4, 8, 16)]
        assert 0 < sixteen - eight <= 2 * (eight - four)


async def test_a_rewind_does_not_reveal_the_applications_of_an_earlier_namespace(tmp_path, autojump_clock):
    async with team(tmp_path, first="") as cluster:
        await cluster.run("create namespace store")
        await cluster.run(deploy(cluster, "v1", "-n store"))
        await trio.sleep(2)
        at = cluster.world.clock.now().isoformat(timespec="seconds")
        await trio.sleep(2)
        await cluster.run("delete namespace store", "y\n")
        await cluster.run("create namespace store")
        await cluster.run("create rolebinding kim --clusterrole admin --user kim -n store")
        for line in (
            f"rollback app/NAME --at {at} --yes",
            f"rollback deploy/NAME --at {at} --dry-run",
            "rollback app/NAME",
            "revert app/NAME --yes",
            "history app/NAME",
        ):
            known, unknown = [
                (await cluster.attempt(f"{line.replace('NAME', name)} -n store {KIM}")).output.replace(name, "NAME")
                for name in ("shop", "blog")
            ]
            assert known == unknown, line
        assert "deployment/shop" in await cluster.run(f"rollback app/shop --at {at} --dry-run -n store")
