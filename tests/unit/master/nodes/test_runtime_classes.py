"""Tests that a node receives the RuntimeClasses of its pods and is notified of their deletion."""

from __future__ import annotations

from typing import Any

from orchestr8.api.cluster.runtime_class import RuntimeClass
from orchestr8.api.encoding import codec
from orchestr8.api.fields import change
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.nodes.assignments import NodeAssignments
from orchestr8.store.command import Key
from tests.support.volumes.objects import node, pod
from tests.support.volumes.world import world


def handlers(messages: list[dict[str, Any]]) -> list[str]:
    reported = (each for message in messages for each in (*message.get("objects", ()), *message.get("put", ())))
    return [codec.decode("RuntimeClass", each["data"]).handler for each in reported if each["kind"] == "RuntimeClass"]


def test_node_receives_the_runtime_class_of_its_pod_and_its_deletion() -> None:
    wanted = pod("here", on="w1")
    kata, other = (RuntimeClass(metadata=ObjectMeta(name=name), handler=name) for name in ("kata", "other"))
    made = world(node("w1"), kata, other, change(wanted, spec=change(wanted.spec, runtime_class_name="kata")))
    assigned = NodeAssignments("w1")
    assert handlers(assigned.full_state(made.view)) == ["kata"]
    made.remove(kata)
    assert handlers(assigned.changes(made.view, [Key("RuntimeClass", "", "kata")])) == [""]
