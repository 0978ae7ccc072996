"""Generate large stores for test masters, and measure event loop stalls.

The stores hold many objects of about 1 KiB. To avoid replaying a hundred thousand writes, the code under test writes
the files directly: a snapshot, and a journal that continues from it.
"""

from __future__ import annotations

import json
import random
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import trio

from orchestr8.raft.files import snapshot
from orchestr8.raft.files.disk import IDENTITY
from orchestr8.raft.files.journal import Journal
from orchestr8.raft.membership.members import founding_members
from orchestr8.raft.store import ReplicatedStore
from orchestr8.store.command import Key, Put, Txn, encode_batch
from orchestr8.store.state import State

WRITES_IN_TXN = 50
_NAMESPACES = 20
_TICK_SECONDS = 0.001
_CONDITIONS = ("Initialized", "Ready", "ContainersReady", "PodScheduled")
_THEN = "2026-11-24T10:00:00Z"


def config_map(number: int, version: int = 0, size_bytes: int = 1_000) -> Put:
    key = Key("ConfigMap", f"ns-{number % _NAMESPACES}", f"cm-{number:06d}")
    head = b'{"metadata":{"name":"%s","namespace":"%s"},"data":{"v":"%d","x":"' % (
        key.name.encode(),
        key.namespace.encode(),
        version,
    )
    return Put(key, head + b"x" * max(0, size_bytes - len(head) - 3) + b'"}}')


def pod(number: int, version: int = 0) -> Put:
    """Return a typical running pod of a Deployment, with labels, an owner, a node, conditions and one container."""
    key = Key("Pod", f"ns-{number % _NAMESPACES}", f"web-{number:06d}")
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": f"rs-{number // 20}"}
    container = {
        "name": "web",
        "image": "registry/web:1",
        "ports": [{"containerPort": 80}],
        "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}},
    }
    body = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": key.name,
            "namespace": key.namespace,
            "uid": f"uid-{number}",
            "creationTimestamp": _THEN,
            "labels": {"app": f"app-{number % 50}", "pod-template-hash": "5d8f"},
            "ownerReferences": [owner],
        },
        "spec": {"nodeName": f"n{number % 50}", "containers": [container]},
        "status": {
            "phase": "Running",
            "podIP": "10.70.0.1",
            "conditions": [{"type": each, "status": "True", "lastTransitionTime": _THEN} for each in _CONDITIONS],
            "containerStatuses": [
                {
                    "name": "web",
                    "ready": True,
                    "restartCount": version,
                    "image": "registry/web:1",
                    "imageID": "sha256:" + "a" * 64,
                    "containerID": "podman://" + "c" * 64,
                    "state": {"running": {"startedAt": _THEN}},
                }
            ],
        },
    }
    return Put(key, json.dumps(body).encode())


KINDS = {"ConfigMap": config_map, "Pod": pod}


def state_of(kind: str, objects: int) -> State:
    state = State()
    add(state, kind, objects)
    return state


def add(state: State, kind: str, objects: int) -> None:
    make = KINDS[kind]
    for first in range(0, objects, WRITES_IN_TXN):
        puts = tuple(make(number) for number in range(first, min(first + WRITES_IN_TXN, objects)))
        (result,) = state.apply(encode_batch([Txn("", (), puts)]))
        assert not result.error, result


def plant(directory: Path, name: str, members: Mapping[str, str], state: State, index: int) -> None:
    """Write a master's directory with ``state`` as a snapshot at ``index`` in term 1."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    head = snapshot.SnapshotHead(index, 1, founding_members(members))
    with (directory / head.name).open("wb") as file:
        for piece in snapshot.encode(head, state.dump()):
            file.write(piece)
    journal = Journal()
    journal.setCurrentTerm(1, None)
    journal.restart_at(index, 1)
    segment, opening = journal.next_segment()
    journal.segment_created(len(opening))
    (directory / segment).write_bytes(opening + journal.take_block().data)
    (directory / IDENTITY).write_text(name + "\n")


class Ticker:
    """A task that wakes every millisecond and records how late it was."""

    def __init__(self) -> None:
        self._late: list[float] = []
        self._busy: list[float] = []

    async def run(self) -> None:
        while True:
            due, used = trio.current_time() + _TICK_SECONDS, time.thread_time()
            await trio.sleep_until(due)
            self._late.append(trio.current_time() - due)
            self._busy.append(time.thread_time() - used)

    def take(self) -> dict[str, float]:
        """Return the delays in milliseconds since the last call.

        ``busy_ms`` is the most CPU time that the loop's thread used between two ticks. Any further wall-clock delay
        comes from other processes and threads.
        """
        late, busy = sorted(self._late), self._busy
        self._late, self._busy = [], []
        if not late:
            return {}
        return {
            "max_ms": round(1000 * late[-1], 1),
            "p99_ms": round(1000 * late[len(late) * 99 // 100], 1),
            "busy_ms": round(1000 * max(busy), 1),
        }


async def churn(store: ReplicatedStore, order: dict[str, Any]) -> dict[str, Any]:
    """Let ``writers`` overwrite random ``objects`` of ``kind`` for ``seconds``, with ``puts`` in a transaction."""
    make, run = KINDS[order["kind"]], random.getrandbits(48)
    written = 0

    async def writer(number: int) -> None:
        nonlocal written
        sequence = 0
        while trio.current_time() < end:
            sequence += 1
            puts = tuple(make(random.randrange(order["objects"]), sequence) for _ in range(order["puts"]))
            with trio.fail_after(30):
                await store.propose(Txn(f"{run:x}/{number}/{sequence}", (), puts))
            written += len(puts)

    started = trio.current_time()
    end = started + order["seconds"]
    async with trio.open_nursery() as nursery:
        for number in range(order["writers"]):
            nursery.start_soon(writer, number)
    return {"puts": written, "per_second": round(written / (trio.current_time() - started), 1)}
