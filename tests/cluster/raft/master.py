"""Run one master's store as a process that reads JSON commands from stdin and responds on stdout.

Usage: `python -m tests.cluster.raft.master DIRECTORY NAME MEMBERS_JSON [SEED]`. The directory holds the certificate and
the Raft log. With SEED, messages pass through misbehaving_network.py. The commands are:

    {"do": "load", "writers", "seconds", "bytes", "prefix", "tell"}, "names", "status", "transfer", "cpu"
    {"do": "hold_snapshots"}            never let a snapshot file be completed
    {"do": "put", "request", "name"}    write once, with the caller's request id
    {"do": "mischief"}                  count the network faults injected so far
    {"do": "remove", "name"}            remove a member
    {"do": "arm", "points": [...]}      see faultpoints.py
    "churn", "tick", "stalls"           see strain.py; "tick" starts a loop monitor and has no response

With "tell", a writer prints {"ack": name, "revision", "at"} for each acknowledged write before it continues. The
optional "pause" is the time between the writes of one writer, and "writes" limits their number.

The master prints {"ready"} each time it opens its store, and {"voting"} once it is a voter and knows the leader.
"""

from __future__ import annotations

import gc
import json
import math
import os
import random
import sys
import threading
import time
from pathlib import Path
from typing import Any

import msgspec
import structlog
import trio

from orchestr8 import limits
from orchestr8.errors import OutcomeUnknown, TooManyRequests, Unavailable
from orchestr8.pki import files, tls_contexts
from orchestr8.raft import faultpoints
from orchestr8.raft.files import snapshot
from orchestr8.raft.files.disk import UNFINISHED, DirectoryDisk
from orchestr8.raft.membership.members import RaftSettings, RemoveMember
from orchestr8.raft.membership.rejoin import run_and_reopen
from orchestr8.raft.startup import open_store
from orchestr8.raft.store import ReplicatedStore
from orchestr8.rpc import server
from orchestr8.rpc.network import Network, TlsNetwork
from orchestr8.rpc.service import RpcService
from orchestr8.store.command import Key, Put, Txn
from tests.cluster.raft import strain
from tests.cluster.raft.misbehaving_network import FaultyNetwork
from tests.simulation.faultpoints import arm_process

_WRITE_SECONDS = 20.0
_COMMAND_SECONDS = 60.0
_ticker = strain.Ticker()


def tell(**line: Any) -> None:
    sys.stdout.write(json.dumps(line) + "\n")
    sys.stdout.flush()


def config_map(name: str, size_bytes: int) -> bytes:
    head = b'{"metadata":{"name":"%s","namespace":"bench"},"data":{"x":"' % name.encode()
    return head + b"x" * max(0, size_bytes - len(head) - 3) + b'"}}'


async def load(store: ReplicatedStore, order: dict[str, Any]) -> dict[str, Any]:
    latencies: list[float] = []
    unknown = 0
    run = random.getrandbits(48)

    async def writer(number: int) -> None:
        nonlocal unknown
        sequence = 0
        while trio.current_time() < end and sequence < order.get("writes", math.inf):
            if "pause" in order:
                await trio.sleep(order["pause"])
            sequence += 1
            # With "tell", each write creates a new object. Otherwise each writer overwrites one object.
            name = f"{order['prefix']}-{number}" + (f"-{run:x}-{sequence}" if order.get("tell") else "")
            put = Put(Key("ConfigMap", "bench", name), config_map(name, order["bytes"]))
            started = trio.current_time()
            try:
                with trio.fail_after(_WRITE_SECONDS):
                    result = await store.propose(Txn(f"{run:x}/{number}/{sequence}", (), (put,)))
            except (OutcomeUnknown, Unavailable, TooManyRequests, trio.TooSlowError):
                unknown += 1
                continue
            latencies.append(trio.current_time() - started)
            if order.get("tell"):
                tell(ack=name, revision=result.revision, at=time.monotonic())

    started = trio.current_time()
    end = started + order["seconds"]
    async with trio.open_nursery() as nursery:
        for number in range(order["writers"]):
            nursery.start_soon(writer, number)
    seconds = trio.current_time() - started
    latencies.sort()
    return {
        "writes": len(latencies),
        "per_second": round(len(latencies) / seconds, 1),
        "p50_ms": round(1000 * latencies[len(latencies) // 2], 2) if latencies else None,
        "p99_ms": round(1000 * latencies[len(latencies) * 99 // 100], 2) if latencies else None,
        "unknown": unknown,
    }


async def execute(store: ReplicatedStore, order: dict[str, Any]) -> dict[str, Any]:
    match order["do"]:
        case "load":
            return await load(store, order)
        case "names":
            with trio.fail_after(_COMMAND_SECONDS):
                await store.read_barrier()
            config_maps = store.view().stored_list("ConfigMap")
            return {
                "names": {each.key.name: each.revision for each in config_maps},
                "digest": store.digest(),
                "index": store.status().applied_index,
            }
        case "status":
            return msgspec.to_builtins(store.status())
        case "transfer":
            started = trio.current_time()
            return {"handed_over": await store.transfer_leadership(), "seconds": trio.current_time() - started}
        case "churn":
            return await strain.churn(store, order)
        case "stalls":
            return _ticker.take()
        case "put":
            put = Put(Key("ConfigMap", "bench", order["name"]), config_map(order["name"], 100))
            with trio.fail_after(_COMMAND_SECONDS):
                return {"revision": (await store.propose(Txn(order["request"], (), (put,)))).revision}
        case "remove":
            with trio.fail_after(_COMMAND_SECONDS):
                return {"voters": (await store.change_members(RemoveMember(order["name"]))).voters}
        case "arm":
            arm_process(order["points"])
            return {}
        case "cpu":
            return {"cpu_seconds": time.process_time(), "at": time.monotonic()}
        case other:
            raise SystemExit(f"unknown order {other!r}")


async def report_voting(store: ReplicatedStore) -> None:
    while (status := store.status()).leader is None or store.node_id not in status.voters:  # noqa: ASYNC110
        await trio.sleep(0.05)
    tell(voting=store.node_id)


def hold_snapshots(directory: Path) -> None:
    """Block the disk's threads before they rename a file, as soon as there is an unfinished snapshot."""

    def hold(_point: faultpoints.Point) -> None:
        if any(directory.glob(f"{snapshot.PREFIX}*{UNFINISHED}")):
            threading.Event().wait()

    faultpoints.arm(None, hold)


async def main(directory: Path, name: str, members: dict[str, str], seed: str) -> None:
    identity = files.load_identity(directory)
    assert identity is not None
    network: Network = TlsNetwork(
        client=tls_contexts.rpc_client(identity.ca_pem, identity), server=tls_contexts.rpc_server(identity)
    )
    if seed:
        network = mischief = FaultyNetwork(network, random.Random(seed))

    async def answer(store: ReplicatedStore, order: dict[str, Any]) -> None:
        tell(answer=order.get("id"), **await execute(store, order))

    async def live() -> None:
        settings, service = RaftSettings(name, members), RpcService()
        async with (
            DirectoryDisk(directory / "raft") as disk,
            open_store(settings, network, disk, random.SystemRandom(), service) as store,
        ):
            async with trio.open_nursery() as nursery:
                await nursery.start(server.serve, network, members[name], service)
                tell(ready=name, pid=os.getpid())
                nursery.start_soon(report_voting, store)
                gc.freeze()  # this line and the next match what supervise.py does for a full master
                sys.setswitchinterval(0.001)
                buffer = b""
                async with trio.lowlevel.FdStream(os.dup(0)) as orders:
                    async for data in orders:
                        *lines, buffer = (buffer + data).split(b"\n")
                        for order in map(json.loads, lines):
                            if order["do"] == "mischief":
                                tell(answer=order.get("id"), **mischief.done)
                            elif order["do"] == "hold_snapshots":
                                hold_snapshots(directory / "raft")
                                tell(answer=order.get("id"))
                            elif order["do"] == "tick":
                                nursery.start_soon(_ticker.run)
                            else:
                                nursery.start_soon(answer, store, order)
                nursery.cancel_scope.cancel()

    await run_and_reopen(live)


if __name__ == "__main__":
    limits.AUDIT_SOON_SECONDS = float(os.environ.get("O8_TEST_AUDIT_SOON_SECONDS", limits.AUDIT_SOON_SECONDS))
    structlog.configure(
        processors=[structlog.processors.add_log_level, structlog.processors.LogfmtRenderer()],
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
    )
    trio.run(main, Path(sys.argv[1]), sys.argv[2], json.loads(sys.argv[3]), *(sys.argv[4:] or [""]))
