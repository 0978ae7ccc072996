"""A feature that a host of the previous release lacks is refused, changes nothing, and works after its upgrade."""

from __future__ import annotations

import pytest

from orchestr8.api.cluster.upgrade_gate import Feature
from orchestr8.api.storage.volume import PersistentVolumeClaim
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.git_release import FollowRequest, GitLocation
from orchestr8.applications.objects import DeployOptions
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.errors import Conflict
from orchestr8.master.access.identity import Identity
from orchestr8.master.applications.following import follow_branch
from orchestr8.master.sources.record import all_sources
from orchestr8.release.manifest import UPGRADES_FROM, is_older
from orchestr8.version import VERSION
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.previews import URL
from tests.simulation.procedures.projects import deploy
from tests.simulation.procedures.versions import restart_with


@pytest.mark.parametrize("feature", Feature)
def test_the_gate_has_only_the_features_of_this_version(feature):
    assert is_older(UPGRADES_FROM, feature.since) and not is_older(VERSION, feature.since)


async def test_a_directory_needs_upgraded_nodes(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await restart_with(cluster, "w2", UPGRADES_FROM)
        await cluster.run(f"deploy --image {cluster.push('registry.test/web:1')} --name blog --port 8080 -n default")
        command = deploy(tmp_path, {"db": {"image": cluster.push("registry.test/web:1"), "volumes": ["/srv/db:/data"]}})
        assert "w2 must run 0.4.0 or later to use a directory as a volume" in await cluster.fail(command, 4)
        assert [each.metadata.name for each in cluster.view.list(Deployment, "default")] == ["blog"]
        await restart_with(cluster, "w2", VERSION)
        await cluster.run(command)
        assert [each.metadata.name for each in cluster.view.list(PersistentVolumeClaim)] == ["shop-srv-db-dir"]


async def test_a_check_with_a_variable_needs_upgraded_nodes_unless_it_has_a_shell(tmp_path, autojump_clock):
    def command(test):
        return deploy(tmp_path, {"web": {"image": cluster.push("registry.test/web:1"), "healthcheck": {"test": test}}})

    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await restart_with(cluster, "w2", UPGRADES_FROM)
        assert "w2 must run 0.4.0" in await cluster.fail(command(["CMD", "echo", "${A:-a}"]), 4)
        await cluster.run(command("echo ${A:-a}"))


@pytest.mark.parametrize("option", ["--again", "--ephemeral-path /cache", "--calls ''", "--memory 1Gi"])
async def test_new_options_need_upgraded_masters(tmp_path, autojump_clock, monkeypatch, option):
    async with simulated_cluster(tmp_path) as cluster:
        command = f"deploy --image {cluster.push('registry.test/web:1')} --name blog --port 8080 -n default"
        refusal = f"must run 0.4.0 or later to release with {option.split()[0]}"
        with monkeypatch.context() as patched:
            patched.setattr("orchestr8.master.apiserver.discovery.__version__", UPGRADES_FROM)
            assert refusal in (printed := await cluster.fail(f"{command} {option}", 4)) and "the master at" in printed
        with monkeypatch.context() as patched:
            for store in cluster.world.stores():
                patched.setitem(store._transport.versions, "m1", UPGRADES_FROM)
            assert f"m1 {refusal}" in await cluster.fail(f"{command} {option}", 4)
            assert not cluster.view.list(Deployment, "default")
            await cluster.run(command)
        await cluster.run(f"{command} {option}")


async def test_more_than_20_previews_need_upgraded_masters(tmp_path, autojump_clock, monkeypatch):
    async def follow(limit):
        release = ReleaseRequest(application=DeployOptions(name="shop", namespace="default", image="", port=80))
        request = FollowRequest(location=GitLocation(url=URL), release=release, max_previews=limit)
        await follow_branch(cluster.world.api()[0], Identity("admin", ("system:masters",)), request)

    async with simulated_cluster(tmp_path) as cluster:
        with monkeypatch.context() as patched:
            for store in cluster.world.stores():
                patched.setitem(store._transport.versions, "m2", UPGRADES_FROM)
            with pytest.raises(Conflict, match=r"m2 must run 0\.4\.0"):
                await follow(21)
            assert not all_sources(cluster.view)
            await follow(20)
        await follow(21)
