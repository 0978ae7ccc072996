"""Export leaves out the objects that every cluster creates itself, but never an object of a user."""

import msgspec
import pytest

from orchestr8.manifests.export import is_created_by_cluster
from orchestr8.master.controllers.cluster.cluster_defaults import LocalStorageClass
from tests.support.controllers.cluster import World


def test_every_built_in_storage_class_is_left_out():
    world = World()
    for key in LocalStorageClass.all_keys(world.view):
        world.settle(LocalStorageClass.decide, key)
    documents = [msgspec.json.decode(stored.json) for stored in world.view.stored_list("StorageClass")]
    assert len(documents) == len(LocalStorageClass.all_keys(world.view))
    assert [each["metadata"]["name"] for each in documents if not is_created_by_cluster(each)] == []


@pytest.mark.parametrize("name", ["disk", "replicated"])
def test_a_class_of_another_provisioner_is_exported_even_with_a_built_in_name(name):
    document = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name}}
    assert not is_created_by_cluster({**document, "provisioner": "driver.longhorn.io"})
