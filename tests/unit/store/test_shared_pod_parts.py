"""Tests that pods share their decoded parts only if these are equal."""

from __future__ import annotations

from orchestr8.api.encoding import codec
from orchestr8.api.pods.pod import Pod
from tests.support.nodes.fakes import FakeStore


def test_only_equal_parts_are_shared():
    store, owner = FakeStore(), {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "web"}
    for name, image in (("a", "web:1"), ("b", "web:1"), ("c", "web:2")):
        metadata = {"name": name, "namespace": "default", "ownerReferences": [owner], "labels": {"version": image[-1]}}
        spec = {"nodeName": f"node-{name}", "containers": [{"name": "c", "image": image}]}
        status = {
            "conditions": [{"type": "Ready", "status": str(name != "c")}],
            "containerStatuses": [{"name": "c", "image": image, "containerID": name}],
        }
        store.put(codec.from_builtins("Pod", {"metadata": metadata, "spec": spec, "status": status}))
    first, second, _ = store.view().list(Pod)
    assert first.spec.containers is second.spec.containers
    assert first.metadata.labels is second.metadata.labels
    assert first.status.conditions[0] is second.status.conditions[0]
    assert all(each.obj == codec.decode("Pod", each.json) for each in store.view().stored_list("Pod"))
