"""Tests of a problem's stable id and its subject, which determines who may see the problem."""

from __future__ import annotations

import dataclasses
import datetime as dt

import pytest

from orchestr8.api.cluster.node import AWAITS_HOST
from orchestr8.api.images.builds import BUILD_LABEL
from orchestr8.api.meta import with_metadata
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.status import problems_route as route
from orchestr8.master.status.problems.listing import state_problems
from orchestr8.master.status.problems.stale import unused_images, version_skew
from orchestr8.problems import ProblemSubject, RecentStatus, by_id
from tests.support.apiserver.local_api import Api
from tests.support.master.status import holding
from tests.support.problems.listing import NOW, made
from tests.support.problems.shared import grant, problem, waiting_pod


@pytest.mark.parametrize(
    ("hurts", "subject"),
    [
        ("cluster", ("cluster", "", "")),
        ("node w1", ("node", "", "w1")),
        ("deployment shop/web", ("deployment", "shop", "web")),
        ("image shop/team/web:1", ("image", "", "shop/team/web:1")),
    ],
)
def test_subject_is_parsed_from_the_affected_object(hurts, subject):
    assert problem(hurts).subject == ProblemSubject(*subject)


def test_an_owners_kind_cannot_move_a_problem_into_another_namespace():
    owned = {"ownerReferences": [{"kind": "deployment bank/x", "name": "web", "uid": "d", "controller": True}]}
    (found,) = state_problems(holding(waiting_pod("a", "ErrImagePull", owned)), NOW)
    assert found.subject.namespace == "shop"


def test_pods_that_alternate_between_two_reasons_are_one_problem_with_one_id():
    pulling, resting = waiting_pod("a", "ErrImagePull"), waiting_pod("b", "ImagePullBackOff")
    found = [state_problems(holding(*pods), NOW) for pods in ([pulling], [resting], [pulling, resting])]
    assert [each.pods for (each,) in found] == [1, 1, 2]
    assert len({each.id for (each,) in found}) == 1


def test_ids_differ_within_one_list():
    assert len(by_id([problem("node w1"), problem("node w1"), problem("node w2"), problem("node w1", "Other")])) == 4


def test_hosts_that_run_different_versions_are_named():
    view = holding(made("Node", "w1", status={"nodeInfo": {"kubeletVersion": "v0.1.0"}}))
    assert not list(version_skew(view, {"m1": "0.1.0+other.build"}))
    (found,) = version_skew(view, {"m1": "0.2.0", "m2": "0.2.0"})
    assert found.cause.startswith("hosts run different versions: 0.1.0 on w1; 0.2.0 on m1")
    (found,) = version_skew(view, {"m1": "0.2.0", "m2": "0.2.0+20270101000000.g1a2b3c4d"})
    assert found.cause.endswith("0.2.0 on m1; 0.2.0+20270101000000 on m2")
    awaited = made(
        "Node", "w1", {"annotations": {AWAITS_HOST: "true"}}, status={"nodeInfo": {"kubeletVersion": "v0.1.0"}}
    )
    assert not list(version_skew(holding(awaited), {"m1": "0.2.0"}))


def test_unused_loaded_image_is_reported_after_a_month():
    blobs = [{"digest": f"sha256:{'a' * 64}", "sizeBytes": 7_000_000}]
    image = made("LoadedImage", spec={"names": ["docker.io/library/web:1"], "blobs": blobs})
    later = NOW + dt.timedelta(days=31)
    assert not list(unused_images(holding(image), NOW))
    assert not list(unused_images(holding(with_metadata(image, labels={BUILD_LABEL: "web"})), later))
    for name, is_told in (("web:2", True), ("NO NAME", True), ("web:1", False), (f"web@{blobs[0]['digest']}", False)):
        for_rollback = made("ReplicaSet", spec={"template": {"spec": {"containers": [{"name": "c", "image": name}]}}})
        remedies = [each.remedy for each in unused_images(holding(image, for_rollback), later)]
        assert remedies == ["orchestr8 image remove docker.io/library/web:1"] * is_told


async def test_users_see_only_problems_of_objects_that_they_may_read():
    listed = [
        problem("node w1"),
        problem("deployment default/web", pods=2),
        problem("deployment default/stuck"),
        problem("secret default/tls"),
        problem("deployment other/web", pods=1),
    ]

    async def recent():
        return RecentStatus(NOW, {"leader": "m1", "warnings": ["text"]}, by_id(listed))

    api = Api()
    api.handler = ApiHandler(dataclasses.replace(api.deps, routes={"problems": route.answer}, recent_status_fn=recent))
    deployments = {"apiGroups": ["apps"], "resources": ["deployments"], "verbs": ["get"]}
    await grant(api, "ann", "default", deployments, {"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]})
    await grant(api, "bob", "default", deployments)

    async def seen(query="", **how):
        answer = await api.request("GET", f"/orchestr8/v1/problems{query}", **how)
        return [each["hurts"] for each in answer["problems"]], answer["status"]

    assert await seen() == ([each.hurts for each in listed], {"leader": "m1"})
    assert await seen("?namespace=other") == (["deployment other/web"], {"leader": "m1"})
    assert await seen(impersonate_user="ann") == (["deployment default/web", "deployment default/stuck"], None)
    assert await seen(impersonate_user="bob") == (["deployment default/stuck"], None)
    assert await seen("?namespace=other", impersonate_user="ann") == ([], None)
