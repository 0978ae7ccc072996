"""An in-memory API server with two real agents on fake runtimes, all on one clock."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import msgspec
import trio

from orchestr8.api.access.rbac import PolicyRule, Role, RoleBinding, RoleRef, Subject
from orchestr8.api.cluster.ingress_settings import HAPROXY_IMAGE
from orchestr8.api.cluster.node import Node
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import PROXY_LABEL
from orchestr8.errors import Unavailable
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.hosts import usage_history
from orchestr8.master.logs.route import LogsRoute
from orchestr8.store.command import Delete, Key, Txn
from tests.support.agent.world import WAIT_SECONDS, World, container, pod
from tests.support.apiserver.local_api import Api

LOGS = "/orchestr8/v1/logs/namespaces/default"


class Site:
    """An API server and its nodes.

    Nodes in ``away`` are not connected to any master, and nodes in ``silent`` hang.
    """

    def __init__(self, nursery: trio.Nursery, worlds: dict[str, World]) -> None:
        self.worlds, self.nursery = worlds, nursery
        self.away: set[str] = set()
        self.silent: set[str] = set()
        self.open_streams = 0
        self.api = Api()
        self.clock = worlds["w1"].clock
        routes = {"logs": LogsRoute().answer, "usage": usage_history.answer}
        self.api.deps = dataclasses.replace(
            self.api.deps, sessions=self, clock=self.clock, routes=self.api.deps.routes | routes
        )
        self.api.handler = ApiHandler(self.api.deps)
        for name in worlds:
            self.api.store.put(Node(metadata=ObjectMeta(name=name)))
        self.make_namespace("uid-default")

    @asynccontextmanager
    async def open_stream(self, node: str, method: str, params: dict[str, Any]) -> AsyncIterator[Any]:
        if node in self.silent:
            await trio.sleep_forever()
        if node in self.away or not any(master.connections for master in self.worlds[node].masters.values()):
            raise Unavailable(f"node {node} is not connected to any master")
        self.open_streams += 1
        try:
            async with self.worlds[node].connection().stream(method, params) as stream:
                yield stream
        finally:
            self.open_streams -= 1

    def make_namespace(self, uid: str) -> None:
        namespace = Namespace(metadata=ObjectMeta(name="default", uid=uid))
        self.api.store.put(namespace)
        for each in self.worlds.values():
            each.cluster.put(namespace)

    def start_proxies(self, namespace: str = "kube-system") -> None:
        """Give each node a proxy, whose UID is its name after "proxy-"."""
        for node, world in self.worlds.items():
            meta = ObjectMeta(name=node, namespace=namespace, uid=f"proxy-{node}", labels={PROXY_LABEL: "proxy"})
            containers = (msgspec.structs.replace(pod().spec.containers[0], image=HAPROXY_IMAGE),)
            spec = msgspec.structs.replace(pod().spec, node_name=node, containers=containers)
            proxy = msgspec.structs.replace(pod(), metadata=meta, spec=spec)
            self.api.store.put(proxy)
            world.cluster.put(proxy)

    async def start(self, name: str, node: str, script: str, app: str = "web", **spec: Any) -> Pod:
        """Run a pod, and return when its container has started."""
        labels = spec.pop("labels", {"app": app})
        log_pod = pod(name, containers=spec.pop("containers", (container(script=script),)), **spec)
        now = self.clock.now().replace(microsecond=0)
        meta = msgspec.structs.replace(log_pod.metadata, labels=labels, creation_timestamp=now)
        log_pod, cluster = msgspec.structs.replace(log_pod, metadata=meta), self.worlds[node].cluster
        cluster.put(log_pod)
        self.api.store.put(msgspec.structs.replace(log_pod, spec=msgspec.structs.replace(log_pod.spec, node_name=node)))
        await cluster.until(lambda: cluster.phase(meta.uid) not in ("", "Pending"))
        self.copy_status(name)
        return log_pod

    def copy_status(self, name: str) -> None:
        stored = self.api.store.view().get(Pod, "default", name)
        status = self.worlds[stored.spec.node_name].cluster.statuses[stored.metadata.uid]
        self.api.store.put(msgspec.structs.replace(stored, status=status))

    async def delete(self, log_pod: Pod, *, by_force: bool = False) -> None:
        node = self.worlds[self.api.store.view().get(Pod, "default", log_pod.metadata.name).spec.node_name]
        if by_force:
            node.cluster.remove(log_pod)
        else:
            node.cluster.delete(log_pod, self.clock, grace_seconds=1)
            await node.cluster.until(lambda: log_pod.metadata.uid in node.cluster.finished)
        self.api.store.commit(Txn("", (), (Delete(Key("Pod", "default", log_pod.metadata.name)),)))

    def user(self, name: str, *rules: PolicyRule) -> ClientCertificate:
        """Return the certificate of a user who has these permissions in the namespace default."""
        meta = ObjectMeta(name=name, namespace="default")
        self.api.store.put(Role(metadata=meta, rules=rules))
        role = RoleRef(api_group="rbac.authorization.k8s.io", kind="Role", name=name)
        self.api.store.put(RoleBinding(metadata=meta, role_ref=role, subjects=(Subject(kind="User", name=name),)))
        return ClientCertificate(name)

    async def read(self, query: str, **how: Any) -> Reader:
        answer = await self.api.call("GET", f"{LOGS}?{query}", **how)
        assert answer.status == 200, answer.body
        reader = Reader()
        await reader.take(answer.body)
        return reader

    async def follow(self, query: str) -> Reader:
        response, reader = await self.api.ask("GET", f"{LOGS}?follow&{query}"), Reader()

        async def run() -> None:
            with reader.scope:
                await response.run(reader.take)
            reader.has_ended = True

        self.nursery.start_soon(run)
        await until(lambda: {"type": "live"} in reader.events)
        return reader


class Reader:
    def __init__(self) -> None:
        self.events: list[dict[str, Any]] = []
        self.scope = trio.CancelScope()
        self.has_ended = False

    async def take(self, data: bytes) -> None:
        self.events += map(json.loads, data.splitlines())

    def of(self, type_: str, field: str) -> list[Any]:
        return [event[field] for event in self.events if event["type"] == type_]

    @property
    def texts(self) -> list[str]:
        return self.of("line", "text")


async def until(condition: Callable[[], Any]) -> None:
    with trio.fail_after(WAIT_SECONDS):
        while not condition():  # noqa: ASYNC110 - virtual time
            await trio.sleep(0.1)


@asynccontextmanager
async def site(*nodes: str) -> AsyncIterator[Site]:
    async with trio.open_nursery() as nursery:
        worlds = {name: World(nursery, seed) for seed, name in enumerate(nodes or ("w1", "w2"))}
        for each in worlds.values():
            await each.start_master("m1")
            await each.start_agent()
            await each.cluster.until(lambda each=each: bool(each.cluster.heartbeats))
        yield Site(nursery, worlds)
        nursery.cancel_scope.cancel()
