"""The simulation levels. Each of the first three runs more production code than the previous one, and is slower.

- replica: the Raft core, guard, journal, snapshots and state, with a simulated driver and network.
- store: complete stores, including the driver, RPC and files.
- cluster: masters with controllers and the scheduler, and workers with pods.
- replication: the decisions about a replicated volume, against a model of DRBD.
- combinations: concurrent commands on a whole cluster, while a client writes to its sites.

Each level turns a seed into one deterministic run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Protocol

from tests.simulation.cluster import run as clusters
from tests.simulation.combinations import run as combinations
from tests.simulation.raft import stores
from tests.simulation.replica import world as replicas
from tests.simulation.replication import run as volumes
from tests.simulation.story import Story


class Life(Protocol):
    """Result of one simulation run.

    ``trace`` is a checksum of the events and their times. ``figures`` are counters that can be summed across runs.
    """

    @property
    def trace(self) -> int: ...
    @property
    def story(self) -> Story: ...
    def figures(self) -> Counter[str]: ...


LEVELS: dict[str, Callable[[int], Life]] = {
    "replica": replicas.run,
    "store": stores.run,
    "cluster": clusters.simulate,
    "replication": volumes.run,
    "combinations": combinations.simulate,
}
# Slower levels run only one in this many seeds.
SHARES = {"replica": 1, "store": 10, "cluster": 20, "replication": 1, "combinations": 20}
