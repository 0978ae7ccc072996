"""Tests of type errors: every value of the wrong type is reported, and no other value is."""

from __future__ import annotations

from orchestr8 import limits
from orchestr8.api.encoding import codec
from orchestr8.api.encoding.type_errors import type_errors
from orchestr8.api.pods.pod import Pod


def test_every_type_error_is_reported_with_its_path() -> None:
    value = {
        "metadata": {"labels": {"a": "b", "c": 1, "d.e/f": []}, "name": 5},
        "spec": {
            "containers": [{"name": "a"}, {"name": 1, "resources": {"limits": {"cpu": True}}}, "c"],
            "priority": 2**40,
            "hostNetwork": "yes",
            "nodeSelector": ["a"],
        },
    }
    assert sorted(type_errors(Pod, value)) == [
        "metadata.labels.c: expected string, got integer",
        "metadata.labels.d.e/f: expected string, got list",
        "metadata.name: expected string, got integer",
        "spec.containers[1].name: expected string, got integer",
        "spec.containers[1].resources.limits.cpu: expected string, got boolean",
        "spec.containers[2]: expected object, got string",
        "spec.hostNetwork: expected boolean, got string",
        "spec.nodeSelector: expected object, got list",
        "spec.priority: expected integer <= 2147483647",
    ]


def test_number_of_errors_is_limited() -> None:
    labels = {str(index): index for index in range(limits.FIELD_ERRORS * 2)}
    assert len(type_errors(Pod, {"metadata": {"labels": labels}})) == limits.FIELD_ERRORS


def test_a_null_in_a_map_of_lists_is_an_empty_list() -> None:
    review = codec.from_builtins("SelfSubjectReview", {"status": {"userInfo": {"extra": {"a": None}}}})
    assert review.status.user_info.extra == {"a": ()}
