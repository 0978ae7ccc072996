"""Tests of passing a Deployment's version on to its followers."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from orchestr8.api.encoding import codec
from orchestr8.applications.followers import FOLLOWS
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.workloads import followers
from tests.support.apiserver.local_api import LocalStore


@pytest.mark.parametrize(("pods", "labels", "images"), [(1, {}, ["shop:2"]), (2, {}, []), (1, {FOLLOWS: "worker"}, [])])
def test_only_a_complete_rollout_is_passed_on(pods: int, labels: dict[str, str], images: list[str]) -> None:
    store, status = (
        LocalStore(),
        {"observedGeneration": 1, "replicas": pods, "updatedReplicas": 1, "availableReplicas": 1},
    )
    for name, image, own_labels in (("shop", "shop:2", labels), ("worker", "shop:1", {FOLLOWS: "shop"})):
        metadata = {"name": name, "namespace": "n", "generation": 1, "labels": own_labels}
        spec = {"replicas": 1, "template": {"spec": {"containers": [{"name": name, "image": image}]}}}
        store.put(codec.from_builtins("Deployment", {"metadata": metadata, "spec": spec, "status": status}))
    view, now = store.view(), Moment(datetime(2026, 1, 1, tzinfo=UTC), 0)
    written = [each.obj for key in followers.all_keys(view) for each in followers.decide(view, key, now).writes]
    assert [codec.to_builtins(each)["spec"]["template"]["spec"]["containers"][0]["image"] for each in written] == images
