"""An in-process API server with one claim, the real replication controller, and nodes that only send reports."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import trio
from msgspec.structs import replace

from orchestr8.api.cluster.node import Node, NodeCondition
from orchestr8.api.meta import ObjectMeta, OwnerReference, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage import replication
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import BTRFS_FEATURE, DISK_FEATURE, RESTIC_FEATURE, TRASH_FEATURE
from orchestr8.api.storage.replication import CopyReport, Replication, read_replication, read_reports
from orchestr8.api.storage.volume import PersistentVolume, StorageClass
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.controllers import Moment
from orchestr8.master.state.batches import key_of
from orchestr8.master.storage.provisioning.bindings import bound_claim, bound_volume
from orchestr8.master.storage.provisioning.new_volumes import provision_local_volume
from orchestr8.master.storage.replication import controller
from orchestr8.store.command import Delete, Txn
from orchestr8.store.plan import Create, Update
from tests.support.apiserver.local_api import Api
from tests.support.operations import running_requests
from tests.support.volumes import objects

CLAIM_PATH = "/orchestr8/v1/volumes/default/data"
VOLUME = "pvc-1"
CLASSES = {
    "local": objects.local_class(),
    "disk": StorageClass(metadata=ObjectMeta(name="disk"), provisioner=storage.DISK_PROVISIONER),
    "replicated": StorageClass(
        metadata=ObjectMeta(name="replicated"), provisioner=storage.DISK_PROVISIONER, parameters={"copies": "2"}
    ),
}


def node(name: str, disk: str = "10Gi", *, drbd: bool = True, ready: bool = True) -> Node:
    built = objects.node(name, disk)
    features = (DISK_FEATURE, BTRFS_FEATURE, TRASH_FEATURE, RESTIC_FEATURE, *[replication.REPLICATION_FEATURE] * drbd)
    conditions = (NodeCondition(type="Ready", status="True" if ready else "Unknown"),)
    return replace(built, status=replace(built.status, declared_features=features, conditions=conditions))


class ProtectableClaim:
    """The claim ``data`` with 1 GiB on w1, which the pod db-0 uses, and an empty node w2.

    While ``running``, a rebuild advances by ``percent_per_tick``, and ``on_pod_stopped`` runs when the pod has stopped.
    ``calls`` records the streams to the nodes, and ``failures`` maps a stream's method to its error.
    """

    def __init__(self, class_name: str = "disk", api: Api | None = None) -> None:
        self.api = api or Api()
        self.api.deps = dataclasses.replace(self.api.deps, sessions=self)
        self.api.handler = ApiHandler(self.api.deps)
        self.store = self.api.store
        self.percent, self.percent_per_tick = 0, 20
        self.on_pod_stopped: Callable[[], None] = lambda: None
        self.calls: list[tuple[str, str]] = []
        self.failures: dict[str, Orchestr8Error] = {}
        self.nodes_with_data = {"w1"}
        claim, now = with_metadata(objects.claim(of=class_name), uid="1"), self.api.deps.clock.now()
        volume = bound_volume(provision_local_volume(claim, CLASSES[class_name], node("w1")), claim, now)
        annotations = volume.metadata.annotations | {storage.DIRECTORY_CREATED: "yes"}
        volume = with_metadata(volume, uid="2", annotations=annotations)
        for each in (*CLASSES.values(), node("w1"), node("w2"), volume, bound_claim(claim, volume)):
            self.store.put(each)
        self.start_pod()

    @property
    def volume(self) -> PersistentVolume:
        return self.store.view().get(PersistentVolume, "", VOLUME)

    @property
    def claim(self) -> PersistentVolumeClaim:
        return self.store.view().get(PersistentVolumeClaim, "default", "data")

    @property
    def record(self) -> Replication | None:
        return read_replication(self.volume)

    @property
    def pod(self) -> Pod | None:
        return self.store.view().get(Pod, "default", "db-0")

    def start_pod(self, owner: str = "StatefulSet") -> None:
        owners = (OwnerReference(api_version="apps/v1", kind=owner, name="db", uid="3", controller=True),)
        self.store.put(with_metadata(objects.pod("db-0", "data", on="w1", phase="Running"), owner_references=owners))

    def replicate(self) -> None:
        """Bring the volume to the state Protected without a command."""
        self.store.put(replication.with_new_replication(self.volume, "w1", self.store.revision))
        self.settle()
        assert replication.read_status(self.volume).state == "Protected"

    def lose_primary_while_degraded(self) -> None:
        """Lose w2, let w1 write alone, then lose w1 and bring back w2 with an outdated copy."""
        self.store.put(node("w2", ready=False))
        self.report("w1", is_connected=False, asks_to_write_alone=True)
        self.reconcile()
        self.store.put(node("w1", ready=False))
        self.store.put(node("w2"))
        self.report("w2", disk="Outdated", is_connected=False)
        self.reconcile()
        assert replication.read_status(self.volume).state == "Waiting"

    def fail_over(self) -> None:
        """Make w2 the primary, because the disk of w1 has failed."""
        self.report("w1", disk="Diskless", has_failed=True)
        self.reconcile()
        assert self.record.primary == "w2"

    def report(self, name: str, **fields: Any) -> None:
        """Change some fields of the node's report. Unless ``epoch`` is given, it is made in the present epoch."""
        reports = read_reports(self.volume)
        report = replace(reports.get(name, CopyReport(epoch=0)), **{"epoch": self.record.epoch, **fields})
        self.store.put(replication.with_reports(self.volume, reports | {name: report}))

    def reconcile(self) -> None:
        deps = self.api.deps
        plan = controller.decide(self.store.view(), key_of(self.volume), Moment(deps.clock.now(), 0), deps.names)
        for write in plan.writes:
            if isinstance(write, Create | Update):
                self.store.put(write.obj)

    def settle(self) -> None:
        for _ in range(15):
            self._tick()

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async def run() -> None:
            while True:
                await trio.sleep(0.02 if self.percent_per_tick else 5)
                self._tick()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(run)
            yield
            nursery.cancel_scope.cancel()

    async def post(self, verb: str, **body: Any) -> dict[str, Any]:
        """Run an operation, and return its result, or ``{"error": message}``."""
        async with self.running(), running_requests(self.api.deps):
            answer = await self.api.call("POST", f"{CLAIM_PATH}/{verb}", body)
        last = json.loads(answer.body.splitlines()[-1])
        return last["result"] if "result" in last else {"error": last.get("error", last)["message"]}

    @asynccontextmanager
    async def open_stream(self, name: str, method: str, params: Any) -> AsyncIterator[_Stream]:
        self.calls.append((name, method))
        usage = {VOLUME: 4} if name in self.nodes_with_data else {}
        response = {"volume.read": b"data", "volume.write": {"bytes": 4}, "volume.usage": usage}.get(method, {})
        if method == "volume.space":
            response = {"volumes": {volume: {"fileBytes": size} for volume, size in usage.items()}}
        yield _Stream(self.failures.get(method, response))

    def _tick(self) -> None:
        if (pod := self.pod) is not None and pod.metadata.deletion_timestamp is not None:
            self.store.commit(Txn("", (), (Delete(key_of(pod)),)))
            self.on_pod_stopped()
        if storage.BUSY in self.volume.metadata.annotations:
            return
        self.reconcile()
        if (record := self.record) is None or record.verification:
            return
        ready = [name for name in record.nodes if self.store.view().get(Node, "", name).is_ready]
        if record.primary not in ready:
            return
        self.percent = min(100, self.percent + self.percent_per_tick) if len(ready) == 2 else 0
        second_disk = "Unknown" if len(ready) < 2 else "UpToDate" if self.percent == 100 else "Inconsistent"
        for name in ready:
            is_primary = name == record.primary
            self.report(
                name,
                disk="Missing" if record.stage == "Removing" else "UpToDate" if is_primary else second_disk,
                peer_disk=second_disk if is_primary else "UpToDate",
                has_data=True,
                is_connected=len(ready) == 2,
                is_primary=is_primary,
                is_mounted=is_primary,
                percent=self.percent,
            )


class _Stream:
    def __init__(self, response: Any) -> None:
        self._responses = [response]

    async def send(self, message: Any) -> None:
        await trio.lowlevel.checkpoint()

    async def receive(self) -> Any:
        await trio.lowlevel.checkpoint()
        if not self._responses:
            raise trio.EndOfChannel
        if isinstance(response := self._responses.pop(), Exception):
            raise response
        return response
