"""Helpers that run the scheduler loop on a fake store and read its results."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import trio

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.status import PodCondition
from orchestr8.master.scheduler.loop import run_scheduler
from orchestr8.util.clock import Clock
from orchestr8.util.names import system_name_generator
from tests.support.nodes.fakes import EPOCH_SECONDS, FakeStore

DEFAULT = Namespace(metadata=ObjectMeta(name="default"))


@asynccontextmanager
async def scheduler(*objects: Any, clock: Clock | None = None) -> AsyncIterator[FakeStore]:
    store = FakeStore()
    store.put(DEFAULT, *objects)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_scheduler, store, clock or Clock(EPOCH_SECONDS), system_name_generator())
        yield store
        nursery.cancel_scope.cancel()


def get(store: FakeStore, name: str) -> Pod:
    pod = store.view().get(Pod, "default", name)
    assert pod is not None
    return pod


def scheduled(store: FakeStore, name: str) -> PodCondition:
    (condition,) = (each for each in get(store, name).status.conditions if each.type == "PodScheduled")
    return condition


def nodes_of(store: FakeStore) -> dict[str, str | None]:
    return {each.metadata.name: each.spec.node_name for each in store.view().list(Pod)}
