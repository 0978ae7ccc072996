"""Tests of workload revisions: their authors, their healthy time and the suggested rollback target."""

from __future__ import annotations

import functools

import pytest
import trio

from orchestr8.api.well_known import DEPLOYMENT_REVISION, REVISION_HISTORY
from orchestr8.api.workloads.revision_list import RELEASE_OUTCOME, Revision, was_rolled_back
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.workloads import deployment
from orchestr8.master.history import workload_revisions
from orchestr8.store.command import Key
from tests.support.apiserver import samples
from tests.support.apiserver.read_access import ANN, allow_ann
from tests.support.cli.rollback import APPS, with_revisions
from tests.support.history.cluster import MERGE, HistoryApi
from tests.support.operations import running_requests

ROUTE = "/orchestr8/v1/revisions/default"
REWIND = "/orchestr8/v1/rewind/default/deployment/web"
WEB = f"{samples.DEPLOYMENTS}/web"
WELL = {"replicas": 2, "updatedReplicas": 2, "availableReplicas": 2}


def serving():
    api = HistoryApi()
    api.serve(revisions=functools.partial(workload_revisions.answer, api.history))
    return api


def template_of(image):
    return {"spec": {"containers": [{"name": "main", "image": image}]}}


async def roll_out(api, seconds, *, healthy):
    """Run the real controller to create the ReplicaSet, then set the Deployment's status."""
    moment = Moment(api.deps.clock.now(), trio.current_time())
    for write in deployment.decide(api.store.view(), Key("Deployment", "default", "web"), moment).writes:
        api.store.put(write.obj)
    now = await api.request("GET", WEB)
    api.write({**now, "status": {"observedGeneration": now["metadata"]["generation"], **(WELL if healthy else {})}})
    await api.history.catch_up()
    await trio.sleep(seconds)


async def set_image(api, image, user):
    change = {"spec": {"template": template_of(image)}}
    how = {"impersonate_user": user, "impersonate_group": "system:masters"}
    await api.request("PATCH", WEB, change, content_type=MERGE, **how)


async def test_newest_healthy_revision_is_suggested_and_rolled_back_to(autojump_clock):
    api = serving()
    await api.request("POST", samples.DEPLOYMENTS, samples.deployment())
    await roll_out(api, 60, healthy=True)
    for number, user, healthy in ((2, "bo", True), (3, "cy", False), (4, "di", False)):
        await set_image(api, f"web:{number}", user)
        await roll_out(api, 100 * number, healthy=healthy)
    rows = (await api.request("GET", f"{ROUTE}/deployments/web"))["revisions"]
    assert [(each["number"], each["healthySeconds"], each["images"]) for each in rows] == [
        (4, 0, ["web:4"]),
        (2, 200, ["web:2"]),
        (1, 60, ["registry/main:1"]),
        (3, 0, ["web:3"]),
    ]
    assert [each["author"] for each in rows if each["number"] > 1] == ["di", "bo", "cy"]

    (way,) = (await api.request("GET", f"{REWIND}?to=previous&data=false"))["templates"]
    assert way["present"].replace("web:4", "web:2") == way["earlier"] != way["present"]
    async with running_requests(api.deps):
        assert b'"result"' in (await api.call("POST", REWIND, {"to": "previous", "data": False})).body
    await roll_out(api, 50, healthy=True)
    now = (await api.request("GET", f"{ROUTE}/deployments/web"))["revisions"][0]
    assert (now["number"], now["isCurrent"], now["healthySeconds"], now["images"]) == (5, True, 250, ["web:2"])


def test_undone_revision_is_offered_last_although_its_pods_were_ready():
    def revision(number, **annotations):
        return Revision(number, template_of(f"web:{number}"), {"annotations": annotations}, is_current=number == 3)

    rows = workload_revisions.revision_rows(
        [revision(1), revision(2, **{RELEASE_OUTCOME: "2:failed"}), revision(3)], []
    )
    assert [(each.number, each.outcome) for each in rows] == [(3, ""), (1, ""), (2, "failed")]


async def test_route_requires_read_access_to_the_workload_and_its_revisions():
    api = serving()
    await with_revisions(api, "StatefulSet", "db:1", "db:2")
    first = await api.request("GET", f"{APPS}/controllerrevisions/web-1")
    odd = {**first, "metadata": {"name": "odd", "ownerReferences": first["metadata"]["ownerReferences"]}}
    await api.request("POST", f"{APPS}/controllerrevisions", {**odd, "revision": 0, "data": {"spec": []}})
    for resource in ("statefulsets", "controllerrevisions"):
        refused = await api.call("GET", f"{ROUTE}/statefulsets/web", **ANN)
        assert refused.status == 403 and resource in refused.value["message"]
        await allow_ann(api, "apps", resource)
    rows = (await api.request("GET", f"{ROUTE}/statefulsets/web", **ANN))["revisions"]
    assert [(each["number"], each["healthySeconds"]) for each in rows] == [(2, 0), (1, None)]
    for wrong in ("statefulsets/none", "statefulsets/web/1", "pods/web", "statefulsets"):
        assert (await api.call("GET", f"{ROUTE}/{wrong}", **ANN)).status == 404


@pytest.mark.parametrize(
    ("uses", "rolled_back"),
    [
        *(("abc", ""), ("aba", "b"), ("abac", "b"), ("abca", "bc"), ("abcb", "c"), ("abcbd", "c"), ("abcbad", "bc")),
        *(("aA", ""), ("aAa", "A"), ("abA", "b"), ("abAc", "b")),
    ],
)
def test_revision_was_rolled_back_if_an_older_one_followed_it_or_runs(uses, rolled_back):
    """Each letter is one rollout of a ReplicaSet. A capital is another ReplicaSet with the same image."""
    revisions = {}
    for name in set(uses):
        *earlier, last = (str(number) for number, each in enumerate(uses, 1) if each == name)
        annotations = {DEPLOYMENT_REVISION: last, REVISION_HISTORY: ",".join(earlier)}
        revisions[name] = Revision(int(last), template_of(name.lower()), {"annotations": annotations}, name == uses[-1])
    found = (name for name, each in revisions.items() if was_rolled_back(each, revisions.values()))
    assert "".join(sorted(found)) == rolled_back


def test_age_of_a_controller_revision_is_its_creation_time():
    first, second, third = (
        Revision(number, template_of(f"db:{day}"), {"creationTimestamp": f"2026-01-0{day}T00:00:00Z"}, number == 4)
        for day, number in ((1, 3), (2, 2), (3, 4))
    )
    assert [was_rolled_back(each, (first, second, third)) for each in (first, second, third)] == [False, True, False]
