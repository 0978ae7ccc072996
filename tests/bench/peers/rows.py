"""The systems and rows of the comparison, and the names under which the results store them. Pure."""

from __future__ import annotations

from typing import NamedTuple

PROGRAM = "tests.bench.peers"
SYSTEMS = {"orchestr8": "orchestr8", "swarm": "Swarm", "nomad": "Nomad"}
IDLE_REPLICAS, MANY_REPLICAS, UPDATED_REPLICAS, LOST_REPLICAS = 4, 50, 3, 4
LOAD = 30


class Row(NamedTuple):
    """One row of the table. ``part`` is the measurement that produces it. A lower value is always better."""

    part: str
    label: str
    unit: str


ROWS = (
    Row("install", "Installation to first response", "s"),
    Row("one", "Start one container", "s"),
    Row("fifty", f"Start {MANY_REPLICAS} containers", "s"),
    Row("update", f"Rolling update of {UPDATED_REPLICAS} containers", "s"),
    Row("leader", "Leader loses power", "s"),
    Row("worker", "Worker loses power", "s"),
    Row("idle", "Idle master: resident memory", "MB"),
    Row("idle", "Idle master: anonymous memory", "MB"),
    Row("idle", "Idle master: CPU", "%"),
    Row("idle", "Idle worker: resident memory", "MB"),
    Row("idle", "Idle worker: anonymous memory", "MB"),
    Row("idle", "Idle worker: CPU", "%"),
    Row("overload", f"Load of {LOAD}: workers reported down", ""),
    Row("overload", f"Load of {LOAD}: leader elections", ""),
)


def qualify(system: str, name: str) -> str:
    """Return the name of a system's part or figure in the results."""
    return f"{system}: {name}"
