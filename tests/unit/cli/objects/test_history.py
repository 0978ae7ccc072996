"""Tests of history, timeline, diff, revert and audit against the real API over TLS."""

import json
import re
from functools import partial

import pytest

from tests.support.apiserver.kubectl import kubectl_for
from tests.support.cli.history import typed
from tests.support.history.cluster import DEPLOYMENTS, HistoryApi, deployment


@pytest.fixture
async def api():
    return HistoryApi()


@pytest.fixture
async def cli(api, tmp_path):
    async with kubectl_for(api, tmp_path) as served:
        yield partial(typed, kubeconfig=served.kubeconfig())


def cells(table):
    return [re.split(r"\s{3,}", re.sub(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d", "T", line)) for line in table.splitlines()]


async def test_updates_and_deletions_can_be_listed_diffed_and_reverted(api, cli):
    await cli("apply -f -", stdin=json.dumps(deployment()))
    assert "no earlier version" in await cli("revert deploy/web", code=3)
    await cli("set image deploy/web web=nginx:2")
    change = "spec.template.spec.containers[web].image: nginx:1 → nginx:2"
    assert cells(await cli("history deploy/web")) == [
        ["REVISION", "TIME", "AUTHOR", "CHANGE", "DETAILS"],
        ["3", "T", "kubernetes-admin", "Created"],
        ["4", "T", "kubernetes-admin", "Updated", change],
    ]
    assert cells(await cli("timeline deploy web --limit 1"))[-1] == [
        *("T", "Change", "Updated", "deployment/web"),
        f"revision 4 by kubernetes-admin: {change}",
    ]
    assert "-      - image: nginx:1\n+      - image: nginx:2\n" in await cli("diff deploy/web", code=1)
    assert "+kind: Deployment" in await cli("diff deploy/web --revision 3", code=1)
    assert "image: nginx:1" in await cli("history deploy/web --revision 3")

    revision = api.store.revision
    for shown in (await cli("revert deploy/web --dry-run"), await cli("revert deploy/web", stdin="n\n", code=1)):
        assert "-      - image: nginx:2\n+      - image: nginx:1\n" in shown and api.store.revision == revision
    assert (await cli("revert deploy/web", stdin="y\n")).endswith("deployment/web reverted\n")
    assert await cli("revert deploy/web --to-revision 3") == "deployment.apps/web unchanged\n"

    await cli("delete deploy/web")
    assert [row[3:] for row in cells(await cli("history -A --deleted"))[1:]] == [["Deleted", "deployment/web"]]
    assert (await cli("revert deploy/web --yes")).endswith("deployment/web restored\n")
    assert (await api.request("GET", f"{DEPLOYMENTS}/web"))["spec"]["replicas"] == 2


async def test_apply_after_revert_merges_with_the_reverted_object(api, cli):
    def file(**data):
        return json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": data})

    await cli("apply -f -", stdin=file(a="1", b="2"))
    await cli("apply -f -", stdin=file(a="1"))
    await cli("apply -f -", stdin=file(a="1").replace('"data"', '"binaryData": {}, "data"'))  # no revision
    await cli("revert cm/c --yes")
    assert await cli("get cm c -o jsonpath={.data.b}") == "2"
    await cli("apply -f -", stdin=file(a="3"))
    assert (await api.request("GET", "/api/v1/namespaces/default/configmaps/c"))["data"] == {"a": "3"}


async def test_mistakes_get_clear_errors(api, cli):
    await cli("apply -f -", stdin=json.dumps(deployment()))
    await cli("scale deploy/web --replicas 3")
    await api.grant("vera", "view", "default")
    assert "permission to update deployments.apps here" in await cli("revert deploy/web --yes --as vera", code=1)
    assert "specify exactly one object" in await cli("history pods", code=1)
    assert "no revision 99" in await cli("diff deploy/web --revision 99", code=3)
    assert "either -f FILE" in await cli("diff", code=2)
    assert await cli("history pod/none") == "No entries for pod/none in the last 7 days.\n"
