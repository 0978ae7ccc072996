"""Injects an exception into the leader's jobs over volumes. It must be reported on its volume and spare the next."""

from __future__ import annotations

import dataclasses
from contextlib import asynccontextmanager

import pytest
import trio

from orchestr8.api.core.events import Event
from orchestr8.api.fields import change
from orchestr8.api.meta import ObjectReference, with_metadata
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.nas import NFS_FEATURE, NFS_PROVISIONER, NfsExport
from orchestr8.master.storage.snapshots.sources import CLONE_FROM
from orchestr8.master.storage.trash import undelete
from tests.support.apiserver.local_api import Api
from tests.support.errors import Bug
from tests.support.operations import lead
from tests.support.volumes import objects


class Nodes:
    @asynccontextmanager
    async def open_stream(self, node, method, params):
        responses, received = trio.open_memory_channel(1)
        responses.send_nowait({})
        yield received


@pytest.mark.parametrize(
    ("annotation", "owner", "function", "task"),
    [
        (CLONE_FROM, Nodes, "open_stream", "a volume operation"),
        (
            undelete.UNDELETE_ENTRY,
            undelete,
            "node_serving",
            "a restore from the trash",
        ),
    ],
)
async def test_only_one_volume_fails_and_it_is_retried(
    autojump_clock, monkeypatch, nursery, unexpected_errors, annotation, owner, function, task
):
    def pending():
        volumes = deps.store.view().list(storage.PersistentVolume)
        return [each.metadata.name for each in volumes if annotation in each.metadata.annotations]

    bug, deps = Bug(monkeypatch, owner, function, "bad"), dataclasses.replace(Api().deps, sessions=Nodes())
    deps.store.put(objects.node("w1"))
    for name in ("bad", "good"):
        volume = with_metadata(objects.volume(name, on="w1"), uid=name, annotations={annotation: "source"})
        deps.store.put(objects.claim(name))
        deps.store.put(
            change(volume, spec=change(volume.spec, claim_ref=ObjectReference(namespace="default", name=name)))
        )
    nursery.start_soon(lead, deps, 100)
    await trio.sleep(20)
    assert pending() == ["bad"] and len(bug.times) < 10
    (warning,) = (each for each in deps.store.view().list(Event) if each.type == "Warning")
    assert warning.involved_object.name == "bad" and "internal error" in warning.message
    bug.is_fixed = True
    await trio.sleep(60)
    assert pending() == [] and set(unexpected_errors.take()) == {task}


async def test_only_one_nfs_volume_lacks_its_directory(autojump_clock, monkeypatch, nursery, unexpected_errors):
    def pending():
        volumes = deps.store.view().list(storage.PersistentVolume)
        return [each.metadata.name for each in volumes if storage.DIRECTORY_CREATED not in each.metadata.annotations]

    bug, deps = Bug(monkeypatch, Nodes, "open_stream", "bad"), dataclasses.replace(Api().deps, sessions=Nodes())
    node = objects.node("w1")
    deps.store.put(change(node, status=change(node.status, declared_features=(NFS_FEATURE,))))
    for name in ("bad", "good"):
        volume = with_metadata(objects.volume(name), annotations={storage.PROVISIONED_BY: NFS_PROVISIONER})
        source = NfsExport("nas", "/export").source_of(name)
        deps.store.put(change(volume, spec=change(volume.spec, host_path=None, nfs=source)))
    nursery.start_soon(lead, deps, 100)
    await trio.sleep(30)
    assert pending() == ["bad"] and len(bug.times) < 10
    (warning,) = (each for each in deps.store.view().list(Event) if each.type == "Warning")
    assert warning.involved_object.name == "bad" and "internal error" in warning.message
    bug.is_fixed = True
    await trio.sleep(60)
    assert pending() == [] and set(unexpected_errors.take()) == {"the provisioning of an NFS volume"}
