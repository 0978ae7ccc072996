"""Inline nfs volumes and the exports of storage classes."""

from __future__ import annotations

import msgspec
import pytest

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.nas import NFS_PROVISIONER, NfsExport
from orchestr8.api.storage.volume import StorageClass
from orchestr8.api.workloads.replicas import ReplicaSet
from orchestr8.master.controllers.workloads import replicaset
from orchestr8.master.storage.provisioning.new_volumes import provision_nfs_volume
from tests.support.apiserver.local_api import Api
from tests.support.controllers.cluster import World, key
from tests.support.volumes import objects

SERVER, EXPORT = "192.0.2.5", "/export/k8s"
BASELINE = {"pod-security.kubernetes.io/enforce": "baseline"}


def nas_class(server=SERVER, path=EXPORT):
    parameters = {"server": server, "path": path}
    return StorageClass(metadata=ObjectMeta(name="nas"), provisioner=NFS_PROVISIONER, parameters=parameters)


def pod_spec(server, path):
    volumes = [{"name": "share", "nfs": {"server": server, "path": path}}]
    return {"containers": [{"name": "main", "image": "web"}], "volumes": volumes}


async def is_admitted(stored, server, path, labels=BASELINE):
    api = Api()
    api.store.put(stored)
    await api.request("POST", "/api/v1/namespaces", {"metadata": {"name": "shop", "labels": labels}})
    pod = {"metadata": {"name": "p"}, "spec": pod_spec(server, path)}
    answer = await api.call("POST", "/api/v1/namespaces/shop/pods", pod)
    assert answer.status == 201 or (answer.status == 403 and 'storage class "nas"' in answer.value["message"])
    return answer.status == 201


@pytest.mark.parametrize(
    "path",
    [
        *("/", "/export", EXPORT, f"{EXPORT}/orchestr8/.trash", "//export/./k8s/", "/media/../export/k8s"),
        *("/EXPORT/K8s", "/k8s/orchestr8", "/orchestr8/pvc-1", "/srv/export/k8s"),
    ],
)
async def test_overlapping_path_is_rejected(path):
    assert not await is_admitted(nas_class(), SERVER, path)


@pytest.mark.parametrize(
    "server", ["nas.example", "3221225989", "0xc0.0.2.5", "::ffff:c000:205", "2001:db8::5", "127.0.0.1", "0.0.0.0"]
)
async def test_other_spelling_of_the_server_is_rejected(server):
    assert not await is_admitted(nas_class(), server, EXPORT)


async def test_class_with_a_host_name_or_the_root_directory_covers_everything_it_may_mean():
    assert not await is_admitted(nas_class(server="nas.example"), SERVER, EXPORT)
    assert not await is_admitted(nas_class(path="/"), SERVER, "/media")


@pytest.mark.parametrize(
    ("server", "path"), [(SERVER, "/export/k8s-media"), ("nas.example", "/media/films"), ("192.0.2.6", EXPORT)]
)
async def test_other_share_is_admitted(server, path):
    assert await is_admitted(nas_class(), server, path)


async def test_namespace_without_a_level_is_not_restricted():
    assert await is_admitted(nas_class(), SERVER, EXPORT, labels={})


async def test_export_stays_protected_while_a_volume_of_a_deleted_class_is_on_it():
    volume = provision_nfs_volume(objects.claim(), nas_class(), NfsExport(SERVER, EXPORT), "pvc-1")
    assert not await is_admitted(volume, SERVER, EXPORT)


@pytest.mark.parametrize(("path", "pods"), [(EXPORT, 0), ("/media", 1)])
def test_controller_creates_no_pod_that_overlaps(path, pods):
    world, labels = World(), {"app": "web"}
    world.put(nas_class())
    world.put(Namespace(metadata=ObjectMeta(name="shop", labels=BASELINE)))
    template = {"metadata": {"labels": labels}, "spec": pod_spec(SERVER, path)}
    spec = {"replicas": 1, "selector": {"matchLabels": labels}, "template": template}
    owner = msgspec.convert({"metadata": {"name": "web", "namespace": "shop"}, "spec": spec}, ReplicaSet)
    world.put(owner)
    world.settle(replicaset.decide, key(owner), world.names)
    assert len(world.view.list(Pod)) == pods
