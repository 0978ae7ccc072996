"""Tests of validation for the ``nodes`` section of ClusterSettings, and of duration parsing."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.encoding import codec
from orchestr8.api.machinery import durations
from orchestr8.api.validation.objects import validate_create


def causes(**nodes: Any) -> list[str]:
    settings = codec.from_builtins("ClusterSettings", {"metadata": {"name": "cluster"}, "spec": {"nodes": nodes}})
    return [cause.field.removeprefix("spec.nodes.") for cause in validate_create(settings)]


@pytest.mark.parametrize(
    "nodes",
    [
        {},
        {"evictionHard": {"memory.available": "200Mi", "nodefs.available": "7.5%", "pid.available": "0"}},
        {"evictionSoft": {"memory.available": "1Gi"}, "evictionSoftGracePeriod": {"memory.available": "1m30s"}},
        {"systemReserved": {"cpu": "500m", "memory": "1Gi", "ephemeral-storage": "5Gi"}},
        {"shutdownGracePeriod": "1m", "shutdownGracePeriodCriticalPods": "20s"},
        {"shutdownGracePeriodByPodPriority": [{"priority": 0, "shutdownGracePeriodSeconds": 10}]},
        {"containerLogMaxSize": "1Mi", "containerLogMaxFiles": 3, "podPidsLimit": 64},
        {"deletedPodLogRetention": "0s", "deletedPodLogBudget": "5Gi"},
        {"leaseDuration": "5s", "busyLeaseDuration": "5m"},
        {"hostPathPrefixes": ["/srv/shared", "/var/log/"]},
    ],
)
def test_good_settings_pass(nodes: dict[str, Any]) -> None:
    assert causes(**nodes) == []


@pytest.mark.parametrize(
    ("nodes", "field"),
    [
        ({"evictionHard": {"memory.free": "1Gi"}}, "evictionHard"),
        ({"evictionHard": {"memory.available": "lots"}}, "evictionHard[memory.available]"),
        ({"evictionHard": {"nodefs.available": "101%"}}, "evictionHard[nodefs.available]"),
        ({"evictionHard": {"nodefs.available": "-1%"}}, "evictionHard[nodefs.available]"),
        ({"evictionSoft": {"memory.available": "1Gi"}}, "evictionSoftGracePeriod[memory.available]"),
        ({"evictionSoftGracePeriod": {"memory.available": "90"}}, "evictionSoftGracePeriod[memory.available]"),
        ({"evictionPressureTransitionPeriod": "soon"}, "evictionPressureTransitionPeriod"),
        ({"systemReserved": {"pods": "1"}}, "systemReserved"),
        ({"systemReserved": {"cpu": "-1"}}, "systemReserved[cpu]"),
        ({"leaseDuration": "4s"}, "leaseDuration"),
        ({"busyLeaseDuration": "40"}, "busyLeaseDuration"),
        ({"busyLeaseDuration": "1h"}, "busyLeaseDuration"),
        ({"podPidsLimit": 1}, "podPidsLimit"),
        ({"hostPathPrefixes": ["/srv", "data"]}, "hostPathPrefixes[1]"),
        ({"hostPathPrefixes": ["/srv/../etc"]}, "hostPathPrefixes[0]"),
        ({"deletedPodLogRetention": "a week"}, "deletedPodLogRetention"),
        ({"deletedPodLogBudget": "-1Gi"}, "deletedPodLogBudget"),
        ({"containerLogMaxFiles": 1}, "containerLogMaxFiles"),
        ({"containerLogMaxSize": "10"}, "containerLogMaxSize"),
        (
            {
                "shutdownGracePeriod": "1m",
                "shutdownGracePeriodByPodPriority": [{"priority": 0, "shutdownGracePeriodSeconds": 1}],
            },
            "shutdownGracePeriodByPodPriority",
        ),
        (
            {"shutdownGracePeriodByPodPriority": [{"priority": 5}, {"priority": 5}]},
            "shutdownGracePeriodByPodPriority[1].priority",
        ),
    ],
)
def test_bad_settings_name_the_field(nodes: dict[str, Any], field: str) -> None:
    assert causes(**nodes) == [field]


@pytest.mark.parametrize(
    ("text", "expected"), [("30s", 30), ("1m30s", 90), ("1.5h", 5400), ("500ms", 0.5), ("0", 0), ("0s", 0)]
)
def test_durations_are_read(text: str, expected: float) -> None:
    assert durations.parse_seconds(text) == expected


@pytest.mark.parametrize("text", ["", "5", "s", "5 s", "-1s", "1d", "1s1"])
def test_invalid_duration_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="is not a duration"):
        durations.parse_seconds(text)
