"""Tests of the status and condition helpers, on models and on plain JSON."""

from datetime import UTC, datetime

import msgspec
import pytest

from orchestr8.api.encoding import codec
from orchestr8.api.machinery.conditions import (
    condition_status,
    document_has_finished,
    document_is_ready,
    replace_condition,
    transition_time,
)
from orchestr8.api.pods.pod import Pod, PodCondition
from orchestr8.api.pods.status import PodStatus

BEFORE, NOW = datetime(2024, 1, 1, tzinfo=UTC), datetime(2024, 1, 2, tzinfo=UTC)


@pytest.mark.parametrize("phase", [None, "Pending", "Running", "Succeeded", "Failed", "Unknown"])
@pytest.mark.parametrize("ready", ["True", "False", "Unknown", None])
def test_json_and_model_helpers_agree_on_pod_status(phase, ready):
    conditions = (PodCondition(type="Ready", status=ready),) if ready is not None else ()
    pod = Pod(status=PodStatus(phase=phase, conditions=(PodCondition(type="Initialized", status="True"), *conditions)))
    document = msgspec.json.decode(codec.encode(pod))
    assert pod.is_ready == document_is_ready(document) == (ready == "True")
    assert pod.has_finished == document_has_finished(document) == (phase in ("Succeeded", "Failed"))
    assert condition_status(pod, "Ready") == (ready or "Unknown")


def test_transition_time_changes_only_with_the_status():
    condition = PodCondition(type="Ready", status="True", last_transition_time=BEFORE)
    assert transition_time(condition, "True", NOW) == BEFORE
    assert transition_time(condition, "False", NOW) == NOW
    assert transition_time(None, "True", NOW) == NOW
    assert transition_time(PodCondition(type="Ready", status="True"), "True", NOW) == NOW


def test_condition_replaces_the_one_of_the_same_type():
    first, second = PodCondition(type="Initialized", status="False"), PodCondition(type="Ready", status="False")
    changed = PodCondition(type="Initialized", status="True")
    assert replace_condition((first, second), changed) == (changed, second)
    assert replace_condition((second,), changed) == (second, changed)
