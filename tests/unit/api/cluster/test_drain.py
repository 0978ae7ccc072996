"""Tests of the emptyDir volumes that do not block a drain."""

from __future__ import annotations

import datetime as dt

import pytest

from orchestr8.api.cluster.drain import DISPOSABLE_VOLUMES, DrainDecision, DrainRules, PodDocument, decide
from orchestr8.applications.databases.engines import ENGINES
from orchestr8.applications.databases.objects import DatabaseRequest, database_objects


def decide_without_options(template: PodDocument) -> DrainDecision:
    metadata = template["metadata"] | {"ownerReferences": [{"kind": "ReplicaSet", "controller": True}]}
    return decide(template | {"metadata": metadata}, DrainRules(), dt.datetime.now(dt.UTC), lambda: False)


@pytest.mark.parametrize("engine", ENGINES)
def test_a_database_is_drained_without_options(engine: str) -> None:
    objects = database_objects(DatabaseRequest(engine=engine, name="db"), {}, "secret")
    (deployment,) = (each for each in objects if each["kind"] == "Deployment")
    assert decide_without_options(deployment["spec"]["template"]) == DrainDecision()


@pytest.mark.parametrize(("listed", "is_removed"), [("", False), ("shm", False), ("shm, cache", True)])
def test_every_empty_dir_must_be_declared_disposable(listed: str, is_removed: bool) -> None:
    volumes = [{"name": name, "emptyDir": {}} for name in ("shm", "cache")]
    template = {"metadata": {"annotations": {DISPOSABLE_VOLUMES: listed}}, "spec": {"volumes": volumes}}
    assert decide_without_options(template).is_removed == is_removed
