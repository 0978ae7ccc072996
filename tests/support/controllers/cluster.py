"""A small in-memory cluster for controller tests, with the real state machine and sample objects.

``World`` runs a controller's ``decide`` and applies the plan at once. ``LocalStore`` implements the part of the
replicated store that the controller loop needs, without replication.
"""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import trio

from orchestr8.api import kinds
from orchestr8.api.cluster.node import Node, NodeCondition, NodeStatus
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import LabelSelector, Object, ObjectMeta, with_metadata
from orchestr8.api.pods.pod import Container, ContainerPort, Pod, PodCondition, PodSpec, PodTemplateSpec
from orchestr8.api.workloads.replicas import (
    Deployment,
    DeploymentSpec,
    DeploymentStrategy,
    ReplicaSet,
    ReplicaSetSpec,
    RollingUpdateDeployment,
)
from orchestr8.errors import from_code
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.transactions import transactions, within_namespace_limits
from orchestr8.store.command import Delete, Key, Put, Result, Txn, encode_batch
from orchestr8.store.plan import Plan
from orchestr8.store.state import State
from orchestr8.store.view import Change, View
from orchestr8.util.names import NameGenerator

EPOCH = datetime(2026, 1, 1, tzinfo=UTC)
Decide = Callable[[View, Key, Moment], Plan]


class World:
    def __init__(self, seed: int = 0) -> None:
        self.state = State(kinds.LEVEL)
        self.names = NameGenerator(random.Random(seed))
        self.seconds = 1_000.0
        self.put(Namespace(metadata=ObjectMeta(name="default")))

    @property
    def view(self) -> View:
        return self.state.view()

    @property
    def now(self) -> Moment:
        return Moment(EPOCH + timedelta(seconds=self.seconds), self.seconds)

    def put(self, obj: Object) -> Any:
        """Store the object with the defaults and metadata that the API server would add."""
        meta = obj.metadata
        if not meta.uid:
            obj = with_metadata(obj, uid=self.names.uid(), creation_timestamp=self.now.wall, generation=1)
        self.apply(Txn("", (), (Put(key(obj), codec.encode(apply_defaults(obj))),)))
        return self.get(type(obj), meta.name, meta.namespace)

    def remove(self, obj: Object) -> None:
        self.apply(Txn("", (), (Delete(key(obj)),)))

    def apply(self, txn: Txn) -> Result:
        (result,) = self.state.apply(encode_batch([txn]))
        if result.error:
            raise from_code(result.error, result.message)
        return result

    def get(self, cls: Any, name: str, namespace: str = "default") -> Any:
        return self.view.get(cls, namespace, name)

    def list(self, cls: Any) -> Any:
        return self.view.list(cls)

    def change(self, obj: Any, **parts: Any) -> Any:
        """Update fields of the latest version of ``obj``, given as ``spec={...}`` or ``status={...}``."""
        new = self.get(type(obj), obj.metadata.name, obj.metadata.namespace)
        for part, changes in parts.items():
            new = msgspec.structs.replace(new, **{part: msgspec.structs.replace(getattr(new, part), **changes)})
        if "spec" in parts and new.metadata.generation is not None:
            new = with_metadata(new, generation=new.metadata.generation + 1)
        return self.put(new)

    def step(self, decide: Any, subject: Key, *arguments: Any) -> Plan:
        """Reconcile ``subject`` once and apply the plan."""
        plan = within_namespace_limits(
            self.view, subject, decide(self.view, subject, self.now, *arguments), self.now.wall
        )
        for txn in transactions(self.view, subject, plan, self.now.wall, self.names):
            self.apply(txn)
        return plan

    def settle(self, decide: Any, subject: Key, *arguments: Any) -> None:
        """Reconcile ``subject`` until nothing changes."""
        for _ in range(50):
            before = self.state.revision
            self.step(decide, subject, *arguments)
            if self.state.revision == before:
                return
        raise AssertionError("the controller does not come to rest")

    def set_ready(self, pod: Pod, ready: bool = True) -> Any:
        """Write what a node's agent reports for a pod."""
        status = "True" if ready else "False"
        conditions = tuple(
            PodCondition(type=kind, status=status, last_transition_time=self.now.wall)
            for kind in ("ContainersReady", "Ready")
        )
        number = int(pod.metadata.resource_version or 1)
        return self.change(
            pod,
            status={
                "conditions": conditions,
                "phase": "Running",
                "pod_ip": pod.status.pod_ip or f"10.70.{number // 250}.{number % 250}",
            },
        )


def key(obj: Object) -> Key:
    return Key(obj.kind, obj.metadata.namespace, obj.metadata.name)


def template(image: str = "web:1", **labels: str) -> PodTemplateSpec:
    container = Container(name="web", image=image, ports=(ContainerPort(name="http", container_port=8080),))
    return PodTemplateSpec(metadata=ObjectMeta(labels=labels or {"app": "web"}), spec=PodSpec(containers=(container,)))


def replica_set(name: str = "web", replicas: int = 3, **spec: Any) -> ReplicaSet:
    selector = LabelSelector(match_labels={"app": "web"})
    values = {"replicas": replicas, "selector": selector, "template": template(), **spec}
    return ReplicaSet(metadata=ObjectMeta(name=name, namespace="default"), spec=ReplicaSetSpec(**values))


def deployment(
    replicas: int = 3, *, surge: int | str = "25%", unavailable: int | str = "25%", recreate: bool = False, **spec: Any
) -> Deployment:
    rolling = RollingUpdateDeployment(max_surge=surge, max_unavailable=unavailable)
    strategy = DeploymentStrategy(type="Recreate") if recreate else DeploymentStrategy(rolling_update=rolling)
    selector = LabelSelector(match_labels={"app": "web"})
    values = {"replicas": replicas, "selector": selector, "strategy": strategy, "template": template(), **spec}
    return Deployment(metadata=ObjectMeta(name="web", namespace="default"), spec=DeploymentSpec(**values))


def node(name: str, ready: str = "True") -> Node:
    condition = NodeCondition(type="Ready", status=ready, last_transition_time=EPOCH)
    return Node(metadata=ObjectMeta(name=name), status=NodeStatus(conditions=(condition,)))


def pod(name: str, on: str | None = None, **meta: Any) -> Pod:
    metadata = ObjectMeta(name=name, namespace="default", **{"labels": {"app": "web"}, **meta})
    spec = msgspec.structs.replace(template().spec, node_name=on)
    return Pod(metadata=metadata, spec=spec)


class LocalStore:
    """The replicated store's interface over one State. ``refuse`` is called before each proposal and may raise."""

    def __init__(self, state: State, refuse: Callable[[Txn], None] | None = None) -> None:
        self.state = state
        self.refuse = refuse
        self.proposed: list[Txn] = []
        self._changed = trio.Event()

    @property
    def revision(self) -> int:
        return self.state.revision

    def view(self) -> View:
        return self.state.view()

    async def propose(self, txn: Txn) -> Result:
        await trio.lowlevel.checkpoint()
        self.proposed.append(txn)
        if self.refuse is not None:
            self.refuse(txn)
        (result,) = self.state.apply(encode_batch([txn]))
        self.notify()
        if result.error:
            raise from_code(result.error, result.message)
        return result

    def notify(self) -> None:
        """Wake the watchers after a direct change to the state."""
        self._changed.set()
        self._changed = trio.Event()

    @asynccontextmanager
    async def watch(self, since_revision: int) -> AsyncIterator[AsyncIterator[list[Change]]]:
        yield self._changes(since_revision)

    async def _changes(self, since: int) -> AsyncIterator[list[Change]]:
        while True:
            while self.state.revision == since:
                await self._changed.wait()
            batch = list(self.state.since(since))
            since = batch[-1].revision
            yield batch
