"""The leader creates a database, guards its earlier data, and says how well the data is protected."""

from __future__ import annotations

import yaml

from orchestr8.api.pods.pod import Pod
from orchestr8.applications.databases.engines import ENGINES
from orchestr8.master.explain.reachability import compute_reach, load_neighbourhood
from tests.simulation.procedures.harness import simulated_cluster

CREATE = "database create postgres db --storage-class local"


async def test_only_pods_of_its_namespace_can_connect(tmp_path, autojump_clock, monkeypatch):
    """test_reachability.py compares this verdict with the model that also checks real packets."""
    monkeypatch.setitem(ENGINES, "postgres", ENGINES["postgres"]._replace(probe=("true",)))
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(CREATE)
        await cluster.run("create namespace other")
        for namespace in ("default", "other"):
            await cluster.run(f"deploy --image {cluster.push('registry.test/web:1')} -n {namespace}")
        (server,) = cluster.pods("db-")
        pods = load_neighbourhood(cluster.view, "default", server.metadata.name, lambda _: True)
        ports = {each.workload: each.ports for each in compute_reach(pods, lambda: None).ingress.peers}
        assert ports == {"deployment default/web": ("TCP 5432",), "deployment other/web": ()}


async def test_deleted_database_returns_with_its_data_and_a_new_password(tmp_path, autojump_clock, monkeypatch):
    async def output_of(line):
        return await cluster.fail(line, 0)

    monkeypatch.setitem(ENGINES, "postgres", ENGINES["postgres"]._replace(probe=("true",)))
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        first = await output_of(f"{CREATE} --version 17")
        assert "NOT backed up" in first and "has no snapshots" in first and "password" not in first
        await cluster.run(f"deploy --image {cluster.push('registry.test/web:1')} --database db")
        volume = cluster.storage.volume("db-postgres17").metadata.name
        assert "database" not in await cluster.run("why deploy/web")
        await cluster.run("database delete db --yes")
        assert "the database db, which does not exist" in await cluster.run("why deploy/web")
        old_pods = {each.metadata.uid for each in cluster.view.list(Pod, "default")}
        await cluster.set_backup_target()

        assert "--version 17 --deleted-data restore" in await cluster.fail(CREATE, 2)
        assert "db-postgres17 would start empty" in await cluster.fail(f"{CREATE} --version 17", 2)
        assert "data of an earlier claim" in await output_of(f"{CREATE} --version 17 --dry-run")
        printed = [await cluster.run(f"{CREATE} --version 18 --dry-run -o yaml") for _ in range(2)]
        assert len({next(yaml.safe_load_all(each))["data"]["DATABASE_PASSWORD"] for each in printed}) == 2

        second = await output_of(f"{CREATE} --version 17 --deleted-data restore")
        assert "deployment.apps/web restarted" in second and "NOT backed up" not in second
        await cluster.run("rollout status deploy/web")
        serving = [each.metadata for each in cluster.view.list(Pod, "default") if not each.metadata.deletion_timestamp]
        assert len(serving) == 2 and old_pods.isdisjoint(each.uid for each in serving)
        assert cluster.storage.volume("db-postgres17").metadata.name == volume
        assert len((await cluster.run(f"{CREATE} -o name")).splitlines()) == 5
