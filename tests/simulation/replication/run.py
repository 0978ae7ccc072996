"""One seeded run of a replicated volume: a period of faults, recovery, and then the loss of one host.

``checks.py`` checks safety throughout. This module checks that the volume comes back. It may wait for an operator only:

1. if the disk of its only current copy has failed, even briefly, or has been wiped or restored from a backup;
2. if that happened to one copy while DRBD had marked the other as stale, before the masters knew of the mark;
3. if an operator's ``drbdsetup disconnect`` outdates a copy that the masters are making the only current one;
4. if a restore of the cluster leads to a record that names a node without a copy.
"""

from __future__ import annotations

from tests.simulation.replication.checks import Excluded
from tests.simulation.replication.disk import BLANK
from tests.simulation.replication.scenarios import Scenario, any_faults
from tests.simulation.replication.world import World
from tests.simulation.story import Violation

_LOSSES = (
    ("power cut",),
    ("isolation",),
    ("pause",),
    ("cut from masters",),
    ("bad disk",),
    ("bad disk", "read-only state"),
)


def run(seed: int, scenario: Scenario = any_faults, *, checks_copies: bool = True) -> World:
    world = World(seed, checks_copies=checks_copies)
    try:
        scenario(world)
        if _recovers(world):
            _survives_loss_of_host(world)
    except Excluded as excluded:
        world.note(f"excluded: {excluded}")
    except Exception as error:
        error.add_note(world.story.text())
        error.add_note(f"replay: .venv/bin/python -m tests.simulation replication {seed} --story")
        raise
    return world


def _recovers(world: World) -> bool:
    """End all faults. No copy is replaced any more, because a rebuild would hide a pair that cannot reconnect."""
    world.faults.stop()
    world.masters.rebuild_rounds = None
    if world.becomes_protected() and world.writes_again() and world.becomes_protected():
        world.note("recovered")
        return True
    if reason := _reason_to_wait(world):
        world.note(f"waits for an operator: {reason}")
        return False
    raise Violation(f"stuck: the volume is not Protected and writable after the faults: {world.masters.state}")


def _reason_to_wait(world: World) -> str:
    """Return why the volume may wait for ever, judged by what really happened to the disks."""
    record = world.masters.state.record
    hosts = [world.hosts[node] for node in record.nodes]
    if record.verification and any(host.copy is None for host in hosts):
        return "a restored record names a node without a copy"
    current = [host.disk for host in hosts if host.name in record.current]
    if all(disk is None or disk.has_failed or disk.was_rewound for disk in current):
        return "the only current copy was destroyed"
    if any(
        disk is not None and not disk.has_failed and not disk.was_rewound and disk.state == "Consistent"
        for disk in current
    ):
        return ""
    if len(current) == 1 and current[0].was_outdated_by_hand:
        return "an operator outdated the copy that became the only current one"
    marked = [host.name for host in hosts if host.disk is not None and host.disk.uuids.current != BLANK]
    if any(node in record.current and record.peer_of(node) in world.destroyed for node in marked):
        return "one copy was destroyed while DRBD had marked the other as stale"
    return ""


def _survives_loss_of_host(world: World) -> None:
    record = world.masters.state.record
    node = world.random.choice(record.nodes)
    for kind in world.random.choice(_LOSSES):
        world.faults.begin(kind, node)
    if not world.writes_again(without=node):
        raise Violation(f"stuck: writing does not resume without {node}: {world.masters.state}")
    world.note("survived the loss of the primary" if node == record.primary else "survived the loss of the secondary")
