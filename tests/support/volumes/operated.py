"""A Deployment that keeps writing to its claim, with the real API server, workload controllers and operations.

The nodes are a model, in which a volume's data is a tuple of writes. A *step* is the moment after each write of the
leader, and before and after each action of a node. ``on_step`` can inject a fault at any of them.
"""

from __future__ import annotations

import dataclasses
import datetime as dt
import itertools
import json
import math
from contextlib import asynccontextmanager
from types import SimpleNamespace

import msgspec
import trio

from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.fields import change
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.pods.pod import Pod, PodCondition
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.backup_policy import ENABLED
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.trash_entry import DELETED, TrashEntry, origin_of
from orchestr8.api.storage.trash_messages import TrashListRequest
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.backup.key_sync import KEY_NAME
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.errors import BadRequest, Orchestr8Error, Unavailable
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.controller_registry import ControllerSettings, controllers
from orchestr8.master.controllers import loop
from orchestr8.master.leader_tasks import JOB_SOURCES
from orchestr8.master.operations.runner import run_operations
from orchestr8.master.state.batches import key_of
from orchestr8.master.storage.provisioning.bindings import bound_claim, bound_volume
from orchestr8.master.storage.provisioning.new_volumes import provision_local_volume
from orchestr8.master.storage.restore_points.automatic import snapshot_before_update
from orchestr8.master.volume_rules.backup_target import TARGET_FIELD, TARGET_KEY, BackupTarget
from orchestr8.store.command import Delete, Txn
from tests.support.history.cluster import DEPLOYMENTS, MERGE, HistoryApi, deployment
from tests.support.volumes import objects
from tests.support.volumes.protectable import CLASSES, node

CLAIM = "/orchestr8/v1/volumes/default/data"
REWIND = "/orchestr8/v1/rewind/default/deployment/app"
OPERATIONS = "/apis/ops.orchestr8.io/v1/namespaces/default/operations"
VOLUME = "pvc-1"
_CONTROLLERS = ("deployment-controller", "replicaset-controller", "volume-protection-controller")
API_CONTROLLERS = ("operation-controller", "definition-controller", "role-controller")


class ModelNodes:
    """``data`` maps a node and a volume to its writes. ``backups`` maps a repository to its records and their data."""

    def __init__(self, world):
        self.data, self.trash, self.snapshots, self.backups = {}, {}, {}, {}
        self.down_until, self.calls, self.copy_seconds = -math.inf, [], 2
        self._world, self._scopes, self._numbers = world, set(), itertools.count(1)

    def kill(self, seconds):
        self.down_until = trio.current_time() + seconds
        for scope in self._scopes:
            scope.cancel()

    def add_backup(self, data, *, claim="default/data", uid="2", at=None, size_bytes=100):
        at = at or self._world.deps.clock.now().isoformat()
        record = {"id": f"b{next(self._numbers)}", "at": at, "volumeUid": uid, "sizeBytes": size_bytes}
        self.backups.setdefault(f"volumes/{claim}", []).append((record, data))
        return record

    def add_to_trash(self, name, data, origin):
        entry = {"id": f"trash-{next(self._numbers)}", "origin": origin, "trashedAt": "2026-01-01T00:00:00Z"}
        self.trash[entry["id"]] = name, msgspec.to_builtins(entry), data
        return entry["id"]

    @asynccontextmanager
    async def open_stream(self, name, method, params):
        if trio.current_time() < self.down_until:
            raise Unavailable(f"node {name} is not connected")
        self.calls.append((name, method, params))
        (to_node, inbox), (outbox, from_node) = trio.open_memory_channel(9), trio.open_memory_channel(9)
        self._scopes.add(scope := trio.CancelScope())

        async def serve():
            with outbox:
                with scope:
                    try:
                        await self._world.step()
                        response = await self._serve(name, method, params, inbox, outbox.send_nowait)
                        await self._world.step()
                    except Orchestr8Error as error:
                        response = error
                outbox.send_nowait(Unavailable(f"node {name} was lost") if scope.cancelled_caught else response)

        async def receive():
            if isinstance(message := await from_node.receive(), Exception):
                raise message
            return message

        self._world.nursery.start_soon(serve)
        try:
            yield SimpleNamespace(send=to_node.send, receive=receive)
        finally:
            scope.cancel()
            self._scopes.discard(scope)

    async def _serve(self, name, method, params, inbox, send):
        place = name, params.get("name") or params.get("volume")
        repository = self.backups.get(params.get("repository", {}).get("path"), [])
        if method in ("backup.create", "backup.restore", "volume.read", "volume.clone"):
            await trio.sleep(self.copy_seconds)
        match method:
            case "volume.usage":
                return {volume: 1 for on, volume in self.data if on == name}
            case "volume.read":
                return json.dumps(self.data[place]).encode()
            case "volume.write":
                data = tuple(json.loads(await inbox.receive()))
                await inbox.receive()
                await self._switch(place, data, params)
                return {"bytes": len(data)}
            case "volume.remove":
                self.add_to_trash(name, self.data.pop(place, ()), params["origin"])
            case "volume.undelete":
                if params["entry"] not in self.trash:
                    raise BadRequest("the entry is not in this node's trash")
                await self._switch(place, self.trash[params["entry"]][2], params)
                del self.trash[params["entry"]]
            case "volume.clone":
                self.data.setdefault(place, self.data[name, params["source"]])
            case "trash.list":
                query = msgspec.convert(params, TrashListRequest)
                own = (entry for on, entry, _ in self.trash.values() if on == name)
                entries = [each for each in own if query.selects(msgspec.convert(each, TrashEntry))]
                return {"items": [{"node": name, "entry": each, "remainingSeconds": 9} for each in entries]}
            case "trash.purge":
                del self.trash[params["entry"]]
            case "backup.list":
                return {"result": [record for record, _ in repository]}
            case "backup.create":
                return {"result": self.add_backup(self.data[place])}
            case "backup.prune" | "backup.verify":
                return {"result": {}}
            case "backup.restore":
                send({"staged": True})
                await inbox.receive()
                (data,) = (data for record, data in repository if record["id"] == params["backup"]["id"])
                await self._switch(place, data, params)
            case "snapshot.list":
                return {"snapshots": [info for info, _ in self.snapshots.values()]}
            case "snapshot.changes":
                return {"added": 0, "modified": 1, "deleted": 0, "complete": True, "examples": []}
            case "snapshot.create":
                self.snapshots[params["id"]] = {**params, "createdAt": "2026-01-01T00:00:00Z"}, self.data[place]
                return self.snapshots[params["id"]][0]
            case "snapshot.roll_back":
                self.data[place] = self.snapshots[params["id"]][1]
        return {}

    async def _switch(self, place, data, params):
        await self._world.step()
        if place in self.data:
            self.add_to_trash(place[0], self.data[place], params["origin"])
        self.data[place] = data


class OperatedApp(HistoryApi):
    """``writes`` lists each write of a pod, as its image and the data that the write has produced."""

    def __init__(self, nursery):
        super().__init__()
        self.nursery, self.nodes, self.writes = nursery, ModelNodes(self), []
        self.on_step, self._leader = lambda: None, trio.CancelScope()
        self.deps = dataclasses.replace(self.deps, sessions=self.nodes, before_update=snapshot_before_update)
        self.handler = ApiHandler(self.deps)
        key, now = {"key": RecoveryKey(bytes(32)).text().encode()}, self.deps.clock.now()
        target = {TARGET_FIELD: msgspec.json.encode(BackupTarget(address="file:///target", since=now)).decode()}
        self.store.put(Secret(metadata=ObjectMeta(name=KEY_NAME, namespace="kube-system"), data=key))
        self.store.put(ConfigMap(metadata=ObjectMeta(name=TARGET_KEY.name, namespace="kube-system"), data=target))
        claim = with_metadata(objects.claim(of="disk"), uid="1", annotations={ENABLED: "false"})
        for each in (*CLASSES.values(), node("w1"), node("w2")):
            self.store.put(each)
        self.provision(claim, uid="2")

    def provision(self, claim, uid="3"):
        now = self.deps.clock.now()
        volume = bound_volume(provision_local_volume(claim, CLASSES["disk"], node("w1")), claim, now)
        annotations = volume.metadata.annotations | {storage.DIRECTORY_CREATED: "yes"}
        volume = with_metadata(volume, uid=uid, annotations=annotations, creation_timestamp=now - dt.timedelta(hours=1))
        for each in (volume, bound_claim(claim, volume)):
            self.store.put(each)
        self.nodes.data["w1", volume.metadata.name] = ("original",)

    async def start(self, more_controllers=()):
        deps, wanted = self.deps, (*_CONTROLLERS, *more_controllers)
        chosen = [each for each in controllers(ControllerSettings(), deps.names, None) if each.name in wanted]
        self.nursery.start_soon(loop.run, chosen, self.store, self.store, deps.clock, deps.names)
        self.nursery.start_soon(self._run_pods)
        app = deployment("app", "app:1", replicas=1)
        app["spec"]["template"]["spec"]["volumes"] = [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]
        await self.request("POST", DEPLOYMENTS, app)
        await trio.sleep(2)

    async def migrate(self):
        patch = {"spec": {"template": {"spec": {"containers": [{"name": "web", "image": "app:2"}]}}}}
        await self.request("PATCH", f"{DEPLOYMENTS}/app", patch, content_type=MERGE)
        await trio.sleep(3)

    async def step(self):
        self.on_step()
        await trio.lowlevel.checkpoint()

    def elect(self, after_seconds=0):
        """Kill the leader, which can then neither write nor reach a node, and start another one."""
        self._leader.cancel()
        self._leader = scope = trio.CancelScope()
        self.elected_at = trio.current_time() + after_seconds

        def check_alive():
            if scope.cancel_called:
                raise Unavailable("this master is dead")

        async def propose(txn):
            check_alive()
            result = await self.store.propose(txn)
            await self.step()
            return result

        def open_stream(*arguments):
            check_alive()
            return self.nodes.open_stream(*arguments)

        async def run():
            with scope:
                await trio.sleep(after_seconds)
                deps = dataclasses.replace(self.deps, sessions=SimpleNamespace(open_stream=open_stream))
                await run_operations(SimpleNamespace(propose=propose), deps, JOB_SOURCES)

        self.nursery.start_soon(run)

    async def post(self, path, body, **how):
        """Return the last line of a response."""
        return json.loads((await self.call("POST", path, body, **how)).body.splitlines()[-1])

    async def confirmed_rewind(self, path=REWIND, **how):
        """Return the request for a rollback with data, after the user has confirmed its plan."""
        return path, {"to": "previous", "token": (await self.request("GET", f"{path}?to=previous", **how))["token"]}

    async def until(self, holds, seconds=600):
        with trio.fail_after(seconds):
            while not holds():
                await self.store._advanced.wait()

    @property
    def volume(self):
        return self.store.view().get(PersistentVolume, "", VOLUME)

    @property
    def claim(self):
        return self.store.view().get(PersistentVolumeClaim, "default", "data")

    @property
    def data(self):
        return self.nodes.data[storage.node_of(self.volume), VOLUME]

    @property
    def operations(self):
        return operations_in(self.store.view())

    @property
    def is_locked(self):
        return storage.BUSY in self.volume.metadata.annotations

    @property
    def images(self):
        pods = self.store.view().list(Pod)
        return {pod.spec.containers[0].image for pod in pods if pod.is_ready and not pod.metadata.deletion_timestamp}

    def annotate(self, obj, annotations):
        self.store.put(with_metadata(obj, annotations=annotations))

    def remove_pods(self):
        for pod in self.store.view().list(Pod):
            self.remove(*key_of(pod))

    def trash_entry(self, data, **origin):
        return self.nodes.add_to_trash("w1", data, msgspec.structs.replace(origin_of(self.volume, DELETED), **origin))

    async def _run_pods(self):
        """Play the scheduler and the agents. A pod writes when it starts, and again when it stops."""
        while True:
            advanced = self.store._advanced
            for pod in self.store.view().list(Pod):
                if pod.metadata.deletion_timestamp is not None:
                    if pod.spec.node_name:
                        self._write(pod)
                    self.store.commit(Txn("", (), (Delete(key_of(pod)),)))
                elif not pod.spec.node_name and self._is_usable():
                    ready = PodCondition(type="Ready", status="True", last_transition_time=self.deps.clock.now())
                    spec = change(pod.spec, node_name=storage.node_of(self.volume))
                    pod = change(pod, spec=spec, status=change(pod.status, phase="Running", conditions=(ready,)))
                    self.store.put(pod)
                    self._write(pod)
            await advanced.wait()
            await trio.sleep(0.1)

    def _is_usable(self):
        volume = self.volume
        if volume is None or {storage.BUSY, storage.RESTORE_PENDING} & volume.metadata.annotations.keys():
            return False
        return (storage.node_of(volume), VOLUME) in self.nodes.data

    def _write(self, pod):
        image, place = pod.spec.containers[0].image, (pod.spec.node_name, VOLUME)
        self.nodes.data[place] += (f"write {len(self.writes)}",)
        self.writes.append((image, self.nodes.data[place]))


@asynccontextmanager
async def operated_app(*more_controllers):
    async with trio.open_nursery() as nursery:
        world = OperatedApp(nursery)
        await world.start(more_controllers)
        yield world
        nursery.cancel_scope.cancel()
