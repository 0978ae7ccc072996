"""Tests of the links from a problem to its cause and to the workloads that it affects."""

from __future__ import annotations

import dataclasses

from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.status import problems_route
from orchestr8.master.status.problems.causes import link_problems
from orchestr8.master.status.problems.listing import state_problems
from orchestr8.problems import RecentStatus, by_id
from tests.support.apiserver.local_api import Api
from tests.support.master.status import holding
from tests.support.problems.listing import EARLIER, NO_CLASS, NOW, OWNED, STUCK, condition, made
from tests.support.problems.shared import grant, problem, waiting_pod
from tests.support.problems.volumes import claimed, node, user
from tests.support.volumes.replicated_states import annotations

CLAIM = "persistentvolumeclaim shop/data"
STUCK_WEB = made("Deployment", spec={"replicas": 3}, status=STUCK)


def _owned_by(kind, name, **metadata):
    return {"ownerReferences": [{"kind": kind, "name": name, "uid": name, "controller": True}], **metadata}


def _running(name, kind, on="w1", phase="Running", **metadata):
    return made("Pod", name, _owned_by(kind, name, **metadata), spec={"nodeName": on}, status={"phase": phase})


def _links(objects, *more, masters=None):
    """Return each problem's cause and affected workloads, with "REASON SUBJECT" in place of the IDs."""
    view = holding(*objects)
    problems = by_id([*more, *state_problems(view, NOW)])
    names = {id_: f"{each.reason} {each.hurts}" for id_, each in problems.items()}
    links = link_problems(view, problems, masters or {})
    return {names[id_]: (names.get(each.caused_by), each.affects) for id_, each in links.items()}


def test_dead_host_causes_the_problems_of_its_master_and_its_claims():
    objects = [
        *(node("w1", "Unknown"), node("w2"), *claimed(), user("data", metadata=OWNED), STUCK_WEB),
        _running("shop", "Deployment"),
        _running("queue", "StatefulSet", deletionTimestamp=EARLIER),
        _running("evicted", "Deployment", deletionTimestamp=EARLIER),
        _running("finished", "Job", phase="Succeeded"),
        _running("elsewhere", "Deployment", on="w2"),
    ]
    found = _links(objects, problem("master w1", "MasterAway"), problem("master m2", "MasterAway"))
    assert found == {
        "NodeNotReady node w1": (None, ["deployment shop/shop", "statefulset shop/queue"]),
        "MasterAway master w1": ("NodeNotReady node w1", []),
        "MasterAway master m2": (None, []),
        f"VolumeNodeDown {CLAIM}": ("NodeNotReady node w1", ["deployment shop/web"]),
        "ProgressDeadlineExceeded deployment shop/web": (f"VolumeNodeDown {CLAIM}", []),
    }


def test_master_and_node_with_different_names_are_matched_by_address():
    status = {"conditions": [condition("Ready", "Unknown")], "addresses": [{"type": "InternalIP", "address": "fd::1"}]}
    found = _links([made("Node", "w1", status=status)], problem("master m1", "MasterAway"), masters={"m1": "[fd::1]:7"})
    assert found["MasterAway master m1"] == ("NodeNotReady node w1", [])


def test_dead_node_causes_the_loss_of_a_second_copy():
    found = _links([node("w1"), node("w2", "Unknown"), *claimed(annotations=annotations("Degraded"))])
    assert found[f"VolumeDegraded {CLAIM}"] == ("NodeNotReady node w2", [])


def test_stuck_rollout_is_caused_by_its_pods_and_they_by_their_claim():
    stuck, waits = "ProgressDeadlineExceeded deployment shop/web", "ClaimWaits persistentvolumeclaim shop/web"
    assert _links([STUCK_WEB], problem("deployment shop/web", "NewerImage", pods=1))[stuck] == (None, [])
    assert _links([STUCK_WEB, waiting_pod("a", "ErrImagePull")])[stuck] == ("ErrImagePull deployment shop/web", [])
    pending = made("PersistentVolumeClaim", status={"phase": "Pending"})
    assert _links([STUCK_WEB, pending, NO_CLASS, user("web", metadata=OWNED)]) == {
        waits: (None, ["deployment shop/web"]),
        "Unschedulable deployment shop/web": (waits, []),
        stuck: ("Unschedulable deployment shop/web", []),
    }


async def test_links_reveal_only_what_the_caller_may_read():
    api = Api()
    for each in (node("w1", "Unknown"), *claimed(), user("data", metadata=OWNED)):
        api.store.put(each)

    async def recent():
        return RecentStatus(NOW, {}, by_id(state_problems(api.store.view(), NOW)))

    routes = {"problems": problems_route.answer}
    api.handler = ApiHandler(dataclasses.replace(api.deps, routes=routes, recent_status_fn=recent))
    await api.request("POST", "/api/v1/namespaces", {"metadata": {"name": "shop"}})
    claims = {"apiGroups": [""], "resources": ["persistentvolumeclaims"], "verbs": ["list"]}
    await grant(api, "ann", "shop", claims, claims | {"resources": ["pods"]})
    await grant(api, "bob", "shop", claims)

    async def seen(**how):
        problems = (await api.request("GET", "/orchestr8/v1/problems", **how))["problems"]
        return [(bool(each["causedBy"]), each["affects"]) for each in problems if each["hurts"] == CLAIM]

    web = [{"kind": "deployment", "namespace": "shop", "name": "web"}]
    assert await seen() == [(True, web)]
    assert await seen(impersonate_user="ann") == [(False, web)]
    api.store.put(user("data", metadata=OWNED, nodeName="w1"))  # the claim's problem then counts no pods
    assert await seen(impersonate_user="bob") == [(False, [])]
