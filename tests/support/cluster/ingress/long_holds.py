"""Masters that hold requests for longer than a minute, so that a slow machine does not fail a test."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager

from tests.cluster.cluster import Cluster

HOLD_SECONDS = 600
_MASTER = f"""
from orchestr8.__main__ import main
from orchestr8.master.drain import holds as drain_holds
from orchestr8.master.ingress import holds
from orchestr8.master.ingress.proxy import hold
limit, read_script = f'"HOLD_SECONDS")) or {{holds.HOLD_SECONDS_MAX}}', hold.script_text
assert limit in read_script("hold.lua")
holds.HOLD_SECONDS_MAX = drain_holds.HOLD_SECONDS_MAX = {HOLD_SECONDS}
hold.script_text = lambda name: read_script(name).replace(limit, '"HOLD_SECONDS")) or {HOLD_SECONDS}')
main()
"""


@contextmanager
def long_holds(cluster: Cluster) -> Iterator[None]:
    """Raise the limit of an operation's hold, and of the wait in each proxy that is configured meanwhile."""

    def restart_masters() -> None:
        for master in cluster.masters:
            cluster.kill(master.name, "master")
        cluster.repair()

    before = cluster.programs
    cluster.programs = before | {each.name: [sys.executable, "-c", _MASTER] for each in cluster.masters}
    try:
        restart_masters()
        yield
    finally:
        cluster.programs = before
        restart_masters()
