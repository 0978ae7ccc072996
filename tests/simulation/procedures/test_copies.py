"""A preview or rehearsal copies its application, and leaves the neighbours in its namespace alone."""

from __future__ import annotations

import json
import re

import pytest
from msgspec.structs import replace

from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.databases.engines import ENGINES
from orchestr8.master.access.operation_requests import operations_in, unfinished_requests
from orchestr8.master.clones.record import all_copies
from orchestr8.master.clones.request import CLONE, CloneParameters
from orchestr8.master.sources import record
from tests.simulation.procedures import projects
from tests.simulation.procedures.harness import SERVER, simulated_cluster
from tests.simulation.procedures.previews import follow_with_preview
from tests.simulation.procedures.shop import FAILING_CHECK, VOLUME, deploy, served, settled_spec, writer

KINDS = ("Deployment", "Service", "Secret", "PersistentVolumeClaim")
SHOP = {"Deployment/shop", "Service/shop", "PersistentVolumeClaim/shop-data"}
SHOP |= {"Secret/shop-env-values", "Secret/shop-digest-key"}
BLOG = {"Deployment/blog", "Service/blog", "PersistentVolumeClaim/blog-data", "Secret/keys", "Secret/blog-digest-key"}
BLOG |= {"Secret/blog-env-values"}
DATABASE = {"Deployment/db", "Service/db", "Secret/db", "PersistentVolumeClaim/db-postgres17"}


async def deploy_blog(cluster, options=""):
    await cluster.run("create secret generic keys --from-literal KEY=private")
    image = cluster.push("registry.test/blog:1", writer("/data"))
    await cluster.run(f"deploy --image {image} -e VERSION=post --port 80 --env-from keys {VOLUME} {options}")


def objects_in(cluster, namespace):
    found = (f"{kind}/{each.name}" for kind in KINDS for each in cluster.view.stored_list(kind, namespace))
    return {re.sub(r"(?<=-env-values)-\w+", "", each) for each in found}


def variables_in(cluster, namespace):
    return cluster.variables(cluster.view.get(Deployment, namespace, "shop"))


async def rehearse(cluster, line, exit_code=0):
    """Return the output, all objects that the copy ever had, and the pods that it has run."""
    seen, pods = set(), {}

    def look():
        for copy in all_copies(cluster.view):
            if copy.name not in earlier:
                seen.update(objects_in(cluster, copy.name))
                pods.update({each.metadata.name: each for each in cluster.view.list(Pod, copy.name)})

    earlier, cluster.on_step = {each.name for each in all_copies(cluster.view)}, look
    return await cluster.fail(line, exit_code), seen, list(pods.values())


def release_branch_as(monkeypatch, image):
    async def with_checkout(session, checkout):
        return replace(session.request, application=replace(session.request.application, image=image))

    monkeypatch.setattr("orchestr8.master.applications.preparation.with_checkout", with_checkout)


async def ended_preview(cluster, earlier=None):
    def find():
        (source,) = record.all_sources(cluster.view)
        ended = (each for each in source.application.previews if each.phase in ("Ready", "Failed"))
        return next((each for each in ended if earlier is None or each.operation != earlier.operation), None)

    return await cluster.wait_for("the preview has been released", find)


async def test_rehearsal_copies_a_shared_database_and_the_neighbours_that_are_named(
    tmp_path, autojump_clock, monkeypatch
):
    monkeypatch.setitem(ENGINES, "postgres", ENGINES["postgres"]._replace(probe=("true",)))
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run("database create postgres db --version 17")
        await deploy_blog(cluster, "--database db")
        await cluster.run(deploy(cluster, 1, f"--port 80 {VOLUME}"))
        blog = [each.metadata.uid for each in cluster.pods("blog-")]

        printed, seen, pods = await rehearse(cluster, deploy(cluster, 2, "--rehearse"))
        assert "passed its rehearsal" in printed and seen == SHOP
        (new,) = (each for each in pods if "shop:2" in each.spec.containers[0].image)
        variables, host = (
            {each.name: each.value for each in new.spec.containers[0].env},
            f"shop.{new.metadata.namespace}.svc",
        )
        assert (variables["ORCHESTR8_COPY_HOST"], variables["ORCHESTR8_COPY_URL"]) == (host, f"http://{host}:80")
        assert variables_in(cluster, "default") == {"VERSION": "2"}

        # Only the new version uses the database.
        own = SHOP | DATABASE | {"Secret/shop-digest-key"}
        assert (await rehearse(cluster, deploy(cluster, 3, "--database db")))[1] == own

        printed, *_ = await rehearse(cluster, deploy(cluster, 4, "-e NEWS=http://blog", check=FAILING_CHECK), 4)
        assert "the copy lacks app/blog. If shop calls it, deploy with --calls app/blog" in printed
        assert "--calls: app/blgo does not exist" in await cluster.fail(deploy(cluster, 5, "--calls app/blgo"), 3)
        assert "must be app/NAME" in await cluster.fail(deploy(cluster, 5, "--calls blog"), 2)
        assert served(cluster) == ["3"]

        assert (await rehearse(cluster, deploy(cluster, 5, "--calls app/blog")))[1] == own | BLOG
        assert (await rehearse(cluster, deploy(cluster, 6)))[1] == own | BLOG
        assert (await settled_spec(cluster)).calls == ("app/blog",)
        await cluster.patch("app shop", calls=[])
        assert (await settled_spec(cluster)).calls == ()
        assert (await rehearse(cluster, deploy(cluster, 7)))[1] == own
        assert [each.metadata.uid for each in cluster.pods("blog-")] == blog
        assert cluster.storage.read("blog-data") == ["post"]


async def test_rehearsal_of_a_project_ignores_system_files_and_removed_mounts(tmp_path, autojump_clock):
    def project(version, *volumes, **service):
        web = {"image": cluster.push(f"registry.test/shop:{version}"), "volumes": ["/srv/shop:/data", *volumes]}
        return f"{projects.deploy(tmp_path, {'web': web | service})} --rehearse"

    zone, socket = (
        ("/etc/localtime:/etc/localtime:ro", "/etc/timezone:/etc/timezone:ro"),
        "/run/mail.sock:/mail.sock:ro",
    )
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await deploy_blog(cluster)
        await cluster.run(project(1, *zone, socket))
        printed = await cluster.fail(project(2, *zone, socket), 4)
        assert "deployment/web cannot be copied safely: it uses hostPath" in printed
        for version in (2, 3):
            printed, seen, pods = await rehearse(cluster, project(version, *zone))
            assert "passed its rehearsal" in printed and ("without /run/mail.sock" in printed) == (version == 2)
            assert "Deployment/web" in seen and seen.isdisjoint(BLOG)
            assert pods and not any(volume.host_path for each in pods for volume in each.spec.volumes)
        mounted = {each.host_path.path for each in cluster.pods("web-")[0].spec.volumes if each.host_path}
        assert mounted == {"/etc/localtime", "/etc/timezone", "/srv/shop"}

        await cluster.run(f"{project(4, privileged=True)} --ignore-rehearsal")
        printed = await cluster.fail(project(5), 4)
        assert "it begins with the running version" in printed and "once with --ignore-rehearsal" in printed
        await cluster.run(f"{project(5)} --ignore-rehearsal")
        assert "passed its rehearsal" in await cluster.fail(project(6), 0)


async def test_preview_gets_a_neighbour_only_after_it_is_named(tmp_path, autojump_clock, monkeypatch):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await deploy_blog(cluster)
        await cluster.run(deploy(cluster, 1, f"--port 80 {VOLUME}", script=writer("/data")))
        release_branch_as(monkeypatch, cluster.push("registry.test/shop:cart", projects.CRASH))
        await follow_with_preview(cluster)
        first = await ended_preview(cluster)
        assert first.phase == "Failed" and objects_in(cluster, first.namespace) == SHOP
        assert variables_in(cluster, first.namespace)["ORCHESTR8_COPY_HOST"] == f"shop.{first.namespace}.svc"

        options, deletion = re.search(r"deploy with (.*), and then run `orchestr8 (.*)`", first.message).groups()
        await cluster.run(f"deploy --image registry.test/shop:1 --name shop {options}")
        release_branch_as(monkeypatch, cluster.push("registry.test/shop:fixed"))
        await cluster.run(deletion)
        second = await ended_preview(cluster, first)
        assert second.phase == "Ready" and objects_in(cluster, second.namespace) == SHOP | BLOG
        assert cluster.storage.read("blog-data", second.namespace) == ["post", "post"]
        assert variables_in(cluster, second.namespace)["ORCHESTR8_COPY_HOST"] == f"shop.{second.namespace}.svc"


async def test_data_of_a_deleted_preview_skips_the_trash_unlike_that_of_a_clone(tmp_path, autojump_clock, monkeypatch):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(deploy(cluster, 1, f"--port 80 {VOLUME}", script=writer("/data")))
        release_branch_as(monkeypatch, cluster.push("registry.test/shop:cart", f"echo cart >> /data/log; {SERVER}"))
        await follow_with_preview(cluster)
        assert "cart" in cluster.storage.read("shop-data", (await ended_preview(cluster)).namespace)
        await cluster.run("clone default test")
        cloned = set(cluster.storage.lines("shop-data", "test"))
        await cluster.run("delete namespace test")
        await cluster.run("source remove shop")
        await cluster.wait_for("the preview is gone", lambda: not all_copies(cluster.view))
        await cluster.wait_for("its volume is gone", lambda: len(cluster.view.stored_list("PersistentVolume")) == 1)
        await cluster.wait_for("the trash has only the clone", lambda: cluster.storage.trashed_lines() == cloned)


async def test_preview_uses_calls_that_no_release_has_recorded_yet(tmp_path, autojump_clock, monkeypatch):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await deploy_blog(cluster)
        await cluster.run(deploy(cluster, 1, f"--port 80 {VOLUME}"))
        release_branch_as(monkeypatch, cluster.push("registry.test/shop:cart"))
        await follow_with_preview(cluster, calls=("app/blog",))
        assert objects_in(cluster, (await ended_preview(cluster)).namespace) == SHOP | BLOG


@pytest.mark.parametrize("masters", [1, 3])
async def test_preview_does_not_wait_for_a_neighbours_release(tmp_path, autojump_clock, monkeypatch, masters):
    """With three masters, the leader dies during the clone, which then checks its source again."""

    def is_releasing_blog():
        return any(each.status.committed and "blog" in each.spec.target for each in unfinished_requests(cluster.view))

    async with simulated_cluster(tmp_path, masters=masters) as cluster:
        await deploy_blog(cluster)
        await cluster.run(deploy(cluster, 1, f"--port 80 {VOLUME}"))
        slow = cluster.push("registry.test/blog:2", SERVER)
        await cluster.patch("app blog", source={"image": slow}, releaseCommand="sleep 280")
        await cluster.wait_for("the blog's release has committed", is_releasing_blog)
        release_branch_as(monkeypatch, cluster.push("registry.test/shop:cart"))
        await follow_with_preview(cluster)
        if masters > 1:
            await cluster.wait_for("the copy exists", lambda: all_copies(cluster.view))
            assert not all_copies(cluster.view)[0].is_complete
            await cluster.kill_leader()
            await cluster.restart_masters()
        preview = await ended_preview(cluster)
        assert preview.phase == "Ready" and objects_in(cluster, preview.namespace) == SHOP and is_releasing_blog()


async def test_clone_of_a_namespace_has_every_application(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await deploy_blog(cluster)
        await cluster.run(deploy(cluster, 1, f"--port 80 {VOLUME}"))
        await cluster.run("clone default test")
        assert objects_in(cluster, "test") == SHOP | BLOG
        assert variables_in(cluster, "test")["ORCHESTR8_COPY_URL"] == "http://shop.test.svc:80"
        assert variables_in(cluster, "test")["VERSION"] == "1"
        assert "env" not in json.loads(await cluster.run("get app shop -n test -o json"))["spec"]


async def test_preview_whose_clone_was_requested_by_the_previous_release(tmp_path, autojump_clock, monkeypatch):
    """Its parameters have no part, so it copies the namespace, as it was asked to."""
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await deploy_blog(cluster)
        await cluster.run(deploy(cluster, 1, f"--port 80 {VOLUME}"))
        release_branch_as(monkeypatch, cluster.push("registry.test/shop:cart"))
        monkeypatch.setattr(
            "orchestr8.master.clones.previews.CloneParameters", lambda part, **earlier: CloneParameters(**earlier)
        )
        await follow_with_preview(cluster)
        preview = await ended_preview(cluster)
        (clone,) = (each for each in operations_in(cluster.view) if each.spec.type == CLONE)
        assert "part" not in clone.spec.parameters
        assert preview.phase == "Ready" and objects_in(cluster, preview.namespace) == SHOP | BLOG
