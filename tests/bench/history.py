"""Measure the cost of recording history on a master, compared with the cost of applying the same writes.

Usage: ``python -m tests.bench.history [WRITES]``.
"""

from __future__ import annotations

import json
import sys
import time
import tracemalloc

import trio

from orchestr8 import limits
from orchestr8.api.encoding import codec
from orchestr8.store.command import Key, Put, Txn
from tests.support.history.cluster import HistoryApi, deployment

_ROUND = 1_000  # writes between catch-ups; fewer than the store retains
_OBJECTS = 500


def _write(number: int, author: str) -> Txn:
    document = deployment(f"web-{number % _OBJECTS}", image=f"web:{number}")
    document["metadata"]["namespace"] = "default"
    key = Key("Deployment", "default", document["metadata"]["name"])
    return Txn("", (), (Put(key, codec.encode(codec.from_builtins("Deployment", document))),), author=author)


async def _fill(api: HistoryApi, writes: int, author: str) -> dict[str, float]:
    applying = recording = 0.0
    for start in range(0, writes, _ROUND):
        transactions = [_write(number, author) for number in range(start, min(writes, start + _ROUND))]
        started = time.process_time()
        for transaction in transactions:
            api.store.commit(transaction)
        applied = time.process_time()
        await api.history.catch_up()
        applying += (applied - started) / 2  # this store applies each write to two states
        recording += time.process_time() - applied
    return {"apply_us": round(1e6 * applying / writes, 1), "record_us": round(1e6 * recording / writes, 1)}


async def _question_ms(api: HistoryApi, subject: str, **query: object) -> float:
    started = time.process_time()
    await api.read("timeline", subject, **query)
    return round(1e3 * (time.process_time() - started), 2)


async def _measure(writes: int) -> dict[str, object]:
    api = HistoryApi()
    figures: dict[str, object] = {
        "write_of_a_controller": await _fill(api, writes, ""),
        "write_of_a_user": await _fill(api, writes, "ann"),
        "timeline_of_a_workload_ms": await _question_ms(api, "deployment/default/web-1"),
        "timeline_that_finds_nothing_ms": await _question_ms(api, "", only="warnings"),
        "open_page_without_news_ms": await _question_ms(api, "deployment/default/web-1", after=api.store.revision),
    }
    tracemalloc.start()
    await _fill(api := HistoryApi(), writes, "ann")
    history = api.history
    vars(api.store).clear()  # the store shares the objects of its recent changes with the history
    with_history = tracemalloc.get_traced_memory()[0]
    history.revisions.expire(sys.maxsize)
    return figures | {"memory_mib": round((with_history - tracemalloc.get_traced_memory()[0]) / limits.MIB, 1)}


if __name__ == "__main__":
    print(json.dumps(trio.run(_measure, int(sys.argv[1]) if sys.argv[1:] else limits.REVISIONS_KEPT), indent=2))
