"""Tests that pods share the decoded parts of their spec only if these are equal."""

from __future__ import annotations

from orchestr8.api.encoding import codec
from orchestr8.api.pods.pod import Pod
from tests.support.nodes.fakes import FakeStore


def test_only_equal_specs_are_shared():
    store, owner = FakeStore(), {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "web"}
    for name, image in (("a", "web:1"), ("b", "web:1"), ("c", "web:2")):
        metadata = {"name": name, "namespace": "default", "ownerReferences": [owner]}
        spec = {"nodeName": f"node-{name}", "containers": [{"name": "c", "image": image}]}
        store.put(codec.from_builtins("Pod", {"metadata": metadata, "spec": spec}))
    first, second, _ = store.view().list(Pod)
    assert first.spec.containers is second.spec.containers
    assert all(each.obj == codec.decode("Pod", each.json) for each in store.view().stored_list("Pod"))
