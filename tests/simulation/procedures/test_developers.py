"""What a developer can do in a namespace and its copies, and what stays out of their reach."""

from __future__ import annotations

import datetime as dt
import json
import re

import pytest
import trio
from msgspec.structs import replace

from orchestr8.api.core.configuration import Secret
from orchestr8.api.core.namespace import Namespace
from orchestr8.applications.databases.engines import ENGINES
from orchestr8.master.clones.record import all_copies
from orchestr8.master.sources import record
from orchestr8.master.sources.logins import read_protected_login
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.previews import follow_with_preview
from tests.simulation.procedures.shop import VOLUME, deploy, served, writer

GRANT = "create rolebinding jo --clusterrole orchestr8:developer --user jo"
LEVEL = "pod-security.kubernetes.io/enforce"
PRIVILEGED = json.dumps({"spec": {"hostPID": True}})


def level(cluster, namespace="default"):
    return cluster.view.get(Namespace, "", namespace).metadata.labels.get(LEVEL)


async def test_granting_an_editing_role_raises_the_level_or_refuses(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        for role, before, after in (
            ("view", None, None),
            ("edit", None, "baseline"),
            ("admin", "privileged", "baseline"),
            ("orchestr8:developer", "restricted", "restricted"),
        ):
            name = role.rpartition(":")[2]
            await cluster.run(f"create namespace {name}")
            if before:
                await cluster.run(f"label namespace {name} {LEVEL}={before}")
            grant = f"create rolebinding jo --clusterrole {role} --user jo -n {name}"
            await cluster.run(f"{grant} --dry-run=server")
            assert level(cluster, name) == before
            await cluster.run(grant)
            assert level(cluster, name) == after
        await cluster.run("create namespace other")
        await cluster.run("create role binder --verb create --resource rolebindings -n other")
        await cluster.run("create rolebinding binder --role binder --user max -n other")
        await cluster.fail("create rolebinding x --clusterrole edit --user max -n other --as max", 5)
        assert level(cluster, "other") is None
        assert "reserved" in await cluster.fail(f"{GRANT} -n kube-system")

        await cluster.run("create clusterrolebinding robot --clusterrole admin --serviceaccount default:default")
        assert "service account default" in (await cluster.attempt(GRANT)).output.replace("\n", " ")
        await cluster.run("delete clusterrolebinding robot")
        await cluster.run(f"create deployment agent --image {cluster.push('registry.test/agent:1')} --replicas 0")
        await cluster.run(f"""patch deployment agent -p '{{"spec":{{"template":{PRIVILEGED}}}}}'""")
        grant = "create rolebinding jo --clusterrole edit --user jo"
        refusal = " ".join((await cluster.attempt(grant)).output.split())
        assert "deployment/agent uses" in refusal and "--allow-privileged" in refusal
        assert not cluster.view.stored_list("RoleBinding", "default")
        await cluster.run(f"{grant} --allow-privileged")
        assert level(cluster) is None


async def test_developer_deploys_rehearses_and_rewinds_but_cannot_purge(tmp_path, autojump_clock, monkeypatch):
    monkeypatch.setitem(ENGINES, "postgres", ENGINES["postgres"]._replace(probe=("true",)))
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.set_backup_target()
        await cluster.run("create namespace bank")
        await cluster.run(f"deploy --image {cluster.push('registry.test/vault:1')} {VOLUME} -n bank")
        await cluster.run(GRANT)
        await cluster.run("create quota limit --hard pods=20")
        await cluster.run("create rolebinding reader --clusterrole view --serviceaccount default:default")
        await cluster.run("database create postgres db --version 17 --as jo")
        await cluster.run(deploy(cluster, "v1", f"--port 80 {VOLUME} --database db --as jo", script=writer("/data")))
        await trio.sleep(600)
        before = cluster.world.clock.now()
        await trio.sleep(10)

        seen = set()

        def look():
            for copy in all_copies(cluster.view):
                seen.add(level(cluster, copy.name))
                for kind in ("ResourceQuota", "RoleBinding"):
                    seen.update(each.name for each in cluster.view.stored_list(kind, copy.name))

        cluster.on_step = look
        printed = await cluster.fail(deploy(cluster, "v2", "--rehearse --as jo", script=writer("/data")), 0)
        assert "passed its rehearsal" in printed and seen == {"baseline", "limit", "reader"}

        volumes = await cluster.fail("volume list --as jo", 0)
        assert "shop-data" in volumes and "bank" not in volumes and "PROMISED" not in volumes.upper()
        usage = dict(line.split()[::6] for line in (await cluster.run("top apps --no-headers --as jo")).splitlines())
        assert usage.keys() == {"app/shop", "database/db"} and "?" not in usage.values()
        await cluster.run("database list-backups db --as jo")
        await cluster.run("volume list-backups shop-data --as jo")
        await cluster.run("rollback app/shop --with-data --yes --as jo")
        assert served(cluster) == ["v1"]
        await cluster.run(deploy(cluster, "v3", "--no-rehearse --as jo", script=writer("/data")))
        printed = await cluster.fail(f"rollback app/shop --at {before.astimezone(dt.UTC):%FT%TZ} --yes --as jo", 0)
        assert served(cluster) == ["v1"], printed
        await cluster.run(re.search(r"To undo this rewind: orchestr8 (.*? rewind-\S+)", printed)[1] + " --yes --as jo")
        assert served(cluster) == ["v3"]

        for line in (
            "volume list --deleted",
            "clone default copy",
            f"label namespace default {LEVEL}-",
            "delete namespace default",
            "get pods -n bank",
        ):
            await cluster.fail(f"{line} --as jo", 5)


async def test_roles_apply_in_a_preview_until_they_are_revoked(tmp_path, autojump_clock, monkeypatch):
    async with simulated_cluster(tmp_path, masters=1) as cluster:

        async def with_checkout(session, checkout):
            image = cluster.push("registry.test/shop:cart")
            return replace(session.request, application=replace(session.request.application, image=image))

        def ready_preview():
            (source,) = record.all_sources(cluster.view)
            return next((each.namespace for each in source.application.previews if each.phase == "Ready"), None)

        monkeypatch.setattr("orchestr8.master.applications.preparation.with_checkout", with_checkout)
        await cluster.run(deploy(cluster, "v1", f"--port 80 {VOLUME}"))
        await follow_with_preview(cluster)
        preview = await cluster.wait_for("the preview is ready", ready_preview)
        await cluster.run("clone default staging")
        exported = await cluster.run("export -")
        assert "namespace: staging" in exported and preview not in exported
        await cluster.fail(f"get pods -n {preview} --as jo", 5)
        await cluster.run(GRANT)
        await cluster.run("create rolebinding max --clusterrole view --user max")

        for user in ("jo", "max"):
            assert "shop-" in await cluster.fail(f"get pods -n {preview} --as {user}", 0)
        await cluster.fail("get pods -n staging --as jo", 5)
        await cluster.fail(f"delete namespace {preview} --as max", 5)
        await cluster.fail(f"label namespace {preview} {LEVEL}- --as jo", 5)
        assert "PodSecurity" in await cluster.fail(
            f"run x --image x --overrides '{PRIVILEGED}' -n {preview} --as jo", 5
        )
        assert "cluster-admin" in await cluster.fail(
            f"deploy https://git.test/a.git --previews x -n {preview} --as jo", 5
        )

        uid = cluster.view.get(Namespace, "", preview).metadata.uid
        await cluster.run(f"delete namespace {preview} --as jo")
        await cluster.wait_for(
            "the preview is fresh", lambda: any(each.preview and each.uid != uid for each in all_copies(cluster.view))
        )
        await cluster.run(f"get pods -n {preview} --as jo")
        await cluster.run("certificate revoke jo")
        await cluster.fail(f"get pods -n {preview} --as jo", 5)


async def test_git_login_leaves_the_namespace_and_its_history(tmp_path, autojump_clock):
    url, add = "https://git.test/shop.git", "source add --timeout 0 --secret"
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run("create secret generic login --from-literal password=private")
        await cluster.run(f"{add} login {url}")
        await cluster.run("clone default staging")
        await cluster.run(f"deploy --image {cluster.push('registry.test/tool:1')} --env-from login")
        assert "tool" in (refusal := await cluster.attempt(GRANT)).output and refusal.exit_code
        assert level(cluster) is None
        await cluster.run("delete deployment tool")
        await cluster.wait_for("its pod is gone", lambda: not cluster.view.stored_list("Pod", "default"))

        for namespace, allowed in (("default", url), ("staging", "")):
            await cluster.run(f"{GRANT} -n {namespace}")
            moved = cluster.view.get(Secret, "kube-system", f"git.{namespace}.login")
            assert moved.data == {"password": b"private", "url": allowed.encode()}
            assert cluster.view.get(Secret, namespace, "login") is None
        assert "Deleted" in await cluster.fail("history secret/login", 0)
        assert "Deleted" not in (await cluster.attempt("history secret/login --as jo")).output
        assert "login" in await cluster.fail("timeline", 0)
        assert "login" not in await cluster.fail("timeline --as jo", 0)
        assert (await cluster.attempt("revert secret/login --yes --as jo")).exit_code
        assert "git.default.login" in await cluster.fail("create secret generic login --as jo", 5)
        assert "not allowed for" in await cluster.fail(f"{add} login https://jo.test/x.git --as jo", 5)
        await cluster.run(f"{add} login {url} --replace --as jo")

        for name, user in (("owners", ""), ("own", "--as jo")):
            await cluster.run(f"create secret generic {name} --from-literal password=x {user}")
            await cluster.run(f"{add} {name} https://git.test/{name}.git {user}")
        assert [name for name in ("owners", "own") if cluster.view.get(Secret, "default", name)] == ["own"]


@pytest.mark.parametrize("user", ["", "--as jo"])
async def test_rewind_to_before_the_move_leaves_the_login_where_it_is(tmp_path, autojump_clock, user):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run("create secret generic login --from-literal password=private")
        await cluster.run("source add --timeout 0 --secret login https://git.test/manifests.git")
        await cluster.run(deploy(cluster, "v1"))
        await trio.sleep(10)
        at = f"--at {cluster.world.clock.now():%FT%TZ} --yes {user}"
        await trio.sleep(10)
        await cluster.run(GRANT)
        await cluster.run(deploy(cluster, "v2"))
        await cluster.run(f"rollback app/shop {at}")
        assert served(cluster) == ["v1"] and cluster.view.get(Secret, "default", "login") is None


async def test_source_of_0_3_0_keeps_its_login_when_that_is_moved(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        since = f"{cluster.world.clock.now():%FT%TZ}"
        stored = {
            "namespace": "default",
            "name": "shop",
            "id": "1",
            "webhookDigest": "",
            "requested": 1,
            "spec": {"url": "git@git.test:shop.git", "branch": "", "path": "", "everySeconds": 60, "secret": "key"},
            "owner": {"user": "ann", "groups": ["system:masters"], "uid": "", "since": since},
        }
        owner = {"apiVersion": "v1", "kind": "Namespace", "name": "default"}
        owner["uid"] = cluster.view.get(Namespace, "", "default").metadata.uid
        metadata = {"name": "orchestr8-source.default.shop", "namespace": "kube-system", "ownerReferences": [owner]}
        config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}
        manifest = json.dumps(config_map | {"data": {"source.json": json.dumps(stored)}})
        assert (await cluster.attempt("create -f -", manifest)).exit_code == 0
        await cluster.run("create secret generic key --from-literal ssh-privatekey=k --from-literal known_hosts=h")
        await cluster.run(GRANT)

        (source,) = record.all_sources(cluster.view)
        login = read_protected_login(cluster.view, "default", source.spec)
        assert login == {"ssh-privatekey": b"k", "known_hosts": b"h", "url": b"git@git.test:shop.git"}
        assert cluster.view.get(Secret, "default", "key") is None


async def test_external_ips_need_an_assigned_range_under_a_level(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        take = """patch service web --type merge -p '{"spec":{"externalIPs":["192.0.2.7"]}}'"""
        await cluster.run("create service clusterip web --tcp 80")
        await cluster.run(take)
        assert "service/web uses externalIPs" in " ".join((await cluster.attempt(GRANT)).output.split())
        await cluster.run(f"label namespace default {LEVEL}=baseline")
        await cluster.run("""patch service web -p '{"spec":{"selector":{"app":"other"}}}'""")
        other_port = """patch service web --type merge -p '{"spec":{"ports":[{"port":53}]}}'"""
        for line in (other_port, take.replace("2.7", "2.8")):
            assert "does not let a Service take the traffic" in await cluster.fail(line, 5)
        ranges = json.dumps({"spec": {"network": {"externalIPRanges": ["192.0.2.0/28"]}}})
        await cluster.run(f"patch clustersettings cluster --type merge -p '{ranges}'")
        await cluster.run(take.replace("2.7", "2.8"))
