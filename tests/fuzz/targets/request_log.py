"""Store the requests in a proxy's file, and read them back. The master must accept each one."""

from __future__ import annotations

import msgspec

from orchestr8 import limits
from orchestr8.api.network.request_log import LoggedRequest, RequestSearch
from orchestr8.worker.agent.node.request_store import KEPT_MILLISECONDS, RequestStore
from tests.fuzz.target import Target

_NOW_MILLISECONDS = 1_800_000_000_000
_SEARCH = RequestSearch(namespace="shop", namespace_uid="u1")
_ID = b"01234567-89ab-cdef-0123-456789abcdef"
_SEEDS = (
    b"u1 shop/a.test/web 1800000000000 12 200 1 %s GET /a?b\n" % _ID,
    b"u1 shop/*.test/a,b 1 1000 503 64 %s M-SEARCH *\nu2 blog/b.test/ 2 0 404 1 %s POST /\n" % (_ID, _ID),
)


def run(data: bytes) -> None:
    store = RequestStore({})
    store.add_lines(data, _NOW_MILLISECONDS)
    restarted = RequestStore(store.buffers)
    for requests in restarted.read(_SEARCH, restarted.position):
        assert msgspec.msgpack.decode(msgspec.msgpack.encode(requests), type=list[LoggedRequest]) == requests
    restarted.expire(_NOW_MILLISECONDS + KEPT_MILLISECONDS + 1)
    assert not restarted.buffers


TARGET = Target(run, seeds=lambda: _SEEDS, max_bytes=8 * limits.MIB, budget_seconds=3)
