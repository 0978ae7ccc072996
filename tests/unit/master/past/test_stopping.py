"""Tests of stopping a workload for a rewind, and of resuming it."""

from __future__ import annotations

import pytest

from orchestr8.api.validation import syntax
from orchestr8.master.past.stopping import resumed, stopped

RETENTION = "persistentVolumeClaimRetentionPolicy"


def stateful_set(when_scaled, replicas=3):
    spec = {"replicas": replicas, RETENTION: {"whenScaled": when_scaled, "whenDeleted": "Delete"}}
    return {"kind": "StatefulSet", "metadata": {"name": "db"}, "spec": spec}


@pytest.mark.parametrize("when_scaled", ["Delete", "Retain"])
def test_stopped_stateful_set_keeps_its_claims_and_gets_its_policy_back(when_scaled):
    running = stateful_set(when_scaled)
    halted = stopped(running)
    assert halted["spec"] == stateful_set("Retain", 0)["spec"]
    assert not any(map(syntax.label_value, halted["metadata"]["labels"].values()))
    assert stopped(halted) == halted, "a new leader repeats the step"
    assert resumed(halted) == running == stateful_set(when_scaled)


def test_stateful_set_that_its_owner_has_scaled_down_is_left_alone():
    idle = stateful_set("Delete", 0)
    assert stopped(idle) == resumed(idle) == stateful_set("Delete", 0)
