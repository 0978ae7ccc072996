"""Tests of choosing the architecture and the node of a build."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.images.builds import CONFINED_FEATURE
from orchestr8.applications.build_placement import CannotBuild, choose_architecture, choose_node


def node(name: str, architecture: str = "amd64", memory: str = "1Gi", **spec: Any) -> dict[str, Any]:
    status = {"conditions": [{"type": "Ready", "status": "True"}], "allocatable": {"memory": memory}}
    metadata = {"name": name, "labels": {"kubernetes.io/arch": architecture}}
    return {"metadata": metadata, "spec": spec, "status": {**status, "declaredFeatures": []}}


@pytest.mark.parametrize(("previous", "chosen"), [("", "arm64"), ("amd64", "amd64"), ("riscv64", "arm64")])
def test_architecture_is_the_previous_or_most_common_one(previous: str, chosen: str) -> None:
    assert choose_architecture([node("a"), node("b", "arm64"), node("c", "arm64")], previous) == chosen


@pytest.mark.parametrize(("previous", "chosen"), [("", "big"), ("small", "small"), ("cordoned", "big"), ("pi", "big")])
def test_node_is_the_previous_or_largest_one(previous: str, chosen: str) -> None:
    nodes = [node("small"), node("big", memory="2Gi"), node("cordoned", unschedulable=True), node("pi", "arm64", "8Gi")]
    assert choose_node(nodes, "amd64", previous)["metadata"]["name"] == chosen


def test_untrusted_build_needs_a_node_that_confines_it() -> None:
    with pytest.raises(CannotBuild, match="user namespace"):
        choose_node([node("lxc")], "amd64", "", is_untrusted=True)
    assert choose_node([node("lxc")], "amd64", "")["metadata"]["name"] == "lxc"
    (confining := node("vm"))["status"]["declaredFeatures"].append(CONFINED_FEATURE)
    assert choose_node([node("lxc"), confining], "amd64", "lxc", is_untrusted=True) is confining
