"""Going back in an administrator's name gives an editor nothing that the editor was refused."""

from __future__ import annotations

import json
from contextlib import asynccontextmanager

import pytest
import trio

from orchestr8.api.network.ingress import Ingress
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import Query, Request
from orchestr8.master.history import revert
from orchestr8.master.policy.host_names.approvals import is_approved
from orchestr8.master.policy.host_names.claims import claims_of
from orchestr8.master.policy.host_names.records import read_records
from orchestr8.master.state.application_members import find_application
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import deploy, settled_spec
from tests.support.apiserver.local_api import ADMIN

APP = "app/shop -n store"


@asynccontextmanager
async def beside_a_bank(tmp_path):
    """The namespace "other" owns bank.test, and ed edits "store" and "default"."""
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run("""patch clustersettings cluster --type merge -p '{"spec":{"ingress":{"enabled":true}}}'""")
        for name in ("other", "store"):
            await cluster.run(f"create namespace {name}")
        for name in ("default", "store"):
            await cluster.run(f"create rolebinding ed --clusterrole edit --user ed -n {name}")
        await cluster.run("create ingress bank -n other --rule bank.test/*=bank:80")
        await cluster.wait_for("the bank owns its name", lambda: "bank.test" in read_records(cluster.view))
        yield cluster


async def add_path(cluster, path, options=""):
    backend = {"service": {"name": "shop", "port": {"number": 80}}}
    rule = {"host": "bank.test", "http": {"paths": [{"path": path, "pathType": "Exact", "backend": backend}]}}
    patch = json.dumps([{"op": "add", "path": "/spec/rules/-", "value": rule}])
    await cluster.run(f"patch ingress shop -n store --type json -p '{patch}' {options}")


def approvals(cluster):
    ingress = cluster.view.get(Ingress, "store", "shop")
    paths = (path for claim in claims_of(ingress) if claim.host == "bank.test" for path in claim.paths)
    return {each.path: is_approved(cluster.view, ingress, each, "other") for each in paths}


REMOVE_PATHS = """patch ingress shop -n store --type merge -p '{"spec":{"rules":[{"host":"shop.test"}]}}'"""
REWIND = f"rollback {APP} --at {{at}}"


@pytest.mark.parametrize(
    ("mistake", "way_back", "keeps_approval"),
    [
        (REMOVE_PATHS, "revert ingress/shop -n store", True),
        (REMOVE_PATHS, REWIND, True),
        ("delete ingress/shop -n store", "revert ingress/shop -n store", True),
        (f"delete {APP}", f"revert {APP}", True),
        (f"delete {APP}", REWIND, True),
        ("delete namespace store", "revert namespace/store", True),
        (REMOVE_PATHS, "revert ingress/shop -n store --as ed", False),  # or no approval could ever be withdrawn
        (REMOVE_PATHS, f"{REWIND} --as ed", False),
    ],
)
async def test_earlier_approvals_return_and_none_is_added(tmp_path, autojump_clock, mistake, way_back, keeps_approval):
    async with beside_a_bank(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "one", "-n store --port 80"))
        await cluster.run("create ingress shop -n store --rule shop.test/*=shop:80")
        await cluster.run("label ingress shop -n store orchestr8.io/application=shop")
        await add_path(cluster, "/approved")
        await add_path(cluster, "/refused", "--as ed")
        assert approvals(cluster) == {"/approved": True, "/refused": False}
        await trio.sleep(2)
        at = cluster.world.clock.now().isoformat(timespec="seconds")
        await trio.sleep(2)
        await cluster.run(mistake)
        await cluster.attempt(f"{way_back.replace('{at}', at)} --yes")  # no proxy serves the site here
        assert approvals(cluster) == {"/approved": keeps_approval, "/refused": False}


async def test_revert_of_an_application_lends_no_permissions(tmp_path, autojump_clock, monkeypatch):
    async def revert_last_edit(choice=""):
        query = f"resource=applications.ops.orchestr8.io&namespace=default&name=shop{choice}"
        path = "/orchestr8/v1/history/revert"
        plan = json.loads(await cluster.run(f"get --raw '{path}?{query}'"))["plan"]
        request = Request("POST", path, Query.parse(f"{query}&plan={plan}"), certificate=ADMIN)
        return json.loads((await ApiHandler(cluster.world.api()[0]).handle(request)).body)["steps"][0]

    async def edit(**spec):
        edited = await cluster.run(f"patch app shop --as bo --type merge -p '{json.dumps({'spec': spec})}' -o json")
        await cluster.wait_for(
            "it is accepted", lambda: not find_application(cluster.view, "default", "shop").has_new_spec
        )
        return json.loads(edited)["metadata"]["resourceVersion"]

    async with beside_a_bank(tmp_path) as cluster:
        await cluster.run("create clusterrolebinding bo --clusterrole cluster-admin --user bo")
        await cluster.run(deploy(cluster, "one", "--port 80 --every 1h"))
        await edit(replicas=2)
        await settled_spec(cluster)
        updater = find_application(cluster.view, "default", "shop").status.updater
        assert (await revert_last_edit())["problem"] == ""
        assert (await settled_spec(cluster)).replicas is None
        assert find_application(cluster.view, "default", "shop").status.updater == updater

        revision = await edit(hosts=["bank.test"])
        await cluster.wait_for("it fails", lambda: not unfinished_requests(cluster.view))
        await edit(hosts=None)
        assert "was ever released" in (await cluster.attempt("revert app/shop --yes")).output
        assert (await settled_spec(cluster)).hosts == ()
        assert "was ever released" in (await cluster.attempt(f"revert app/shop --to-revision {revision} --yes")).output
        monkeypatch.setattr(revert, "released_version", lambda json, *_: json)  # as if it had run before the bank came
        assert "would serve bank.test with your permissions" in (await revert_last_edit(f"&to={revision}"))["problem"]
