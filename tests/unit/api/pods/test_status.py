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
def test_the_command_line_judges_a_pods_json_as_masters_judge_the_pod(phase, ready):
    conditions = (PodCondition(type="Ready", status=ready),) if ready is not None else ()
    pod = Pod(status=PodStatus(phase=phase, conditions=(PodCondition(type="Initialized", status="True"), *conditions)))
    document = msgspec.json.decode(codec.encode(pod))
    assert pod.is_ready == document_is_ready(document) == (ready == "True")
    assert pod.has_finished == document_has_finished(document) == (phase in ("Succeeded", "Failed"))
    assert condition_status(pod, "Ready") == (ready or "Unknown")


def test_the_time_of_a_transition_stays_while_the_status_does():
    condition = PodCondition(type="Ready", status="True", last_transition_time=BEFORE)
    assert transition_time(condition, "True", NOW) == BEFORE
    assert transition_time(condition, "False", NOW) == NOW
    assert transition_time(None, "True", NOW) == NOW
    assert transition_time(PodCondition(type="Ready", status="True"), "True", NOW) == NOW


def test_a_condition_takes_the_place_of_the_one_of_its_type():
    first, second = PodCondition(type="Initialized", status="False"), PodCondition(type="Ready", status="False")
    changed = PodCondition(type="Initialized", status="True")
    assert replace_condition((first, second), changed) == (changed, second)
    assert replace_condition((second,), changed) == (second, changed)
