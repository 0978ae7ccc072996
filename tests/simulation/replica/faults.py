"""Selection and injection of the faults of one replica simulation.

Each seed enables a random subset of the fault types, with random intensity. Runs that omit some faults reach states
that a uniform mix never does (Groce et al. 2012, "Swarm testing"). The real transport delivers messages in order and
without duplicates, loses them only on a reconnect, and delivers none across a reconnect. ``losses``, ``duplicates``,
``reorders`` and ``ghosts`` (messages from an earlier connection) violate these guarantees and must still be harmless.
"""

from __future__ import annotations

from dataclasses import dataclass
from random import Random
from typing import TYPE_CHECKING

from tests.simulation.replica.roster import CHANGES, LOSSES

if TYPE_CHECKING:
    from tests.simulation.replica.world import World

Bounds = tuple[float, float]

_SORTS = {
    "crash": 5,
    "crash all": 2,
    "partition": 4,
    "one way": 4,
    "isolate": 4,
    "swizzle": 2,
    "reset": 5,
    "slow link": 3,
    "slow disk": 2,
    "full disk": 2,
    "failed sync": 2,
    "snapshot": 4,
    "transfer": 2,
}


@dataclass(frozen=True)
class Faults:
    """The fault mix of one run. Seconds are virtual. ``losses`` to ``ghosts`` are fractions of all messages."""

    size: int = 3
    faulty_seconds: float = 15.0
    healing_seconds: float = 15.0
    delay_seconds: Bounds = (0.0005, 0.03)
    fault_every_seconds: Bounds = (0.1, 0.7)
    patient_seconds: float = 4.0  # maximum time that the next fault waits for a leader
    think_seconds: Bounds = (0.005, 0.05)
    sync_seconds: Bounds = (0.0005, 0.01)
    cut_seconds: Bounds = (0.1, 3.0)
    append_batch_bytes: int = 300  # small batches provoke pipelining
    losses: float = 0.0
    duplicates: float = 0.02
    reorders: float = 0.0
    ghosts: float = 0.0
    clock_drift: float = 0.0  # each master's clock runs fast or slow by up to this fraction
    membership: str = "none"  # or "losses" or "changes"; both together could destroy a majority of the copies
    weights: tuple[tuple[str, int], ...] = tuple(_SORTS.items())


def draw(random: Random) -> Faults:
    """Draw the fault mix for one seed."""
    sorts = [sort for sort in _SORTS if random.random() < 0.7] or ["crash", "isolate"]
    if "snapshot" not in sorts and random.random() < 0.5:
        sorts.append("snapshot")
    membership = random.choice(("none", "losses", "changes"))
    more = {"none": {}, "losses": LOSSES, "changes": CHANGES}[membership]
    return Faults(
        size=random.choice((3, 3, 3, 3, 3, 3, 5)),
        delay_seconds=random.choice(((0.0005, 0.03), (0.0005, 0.005), (0.001, 0.15))),
        fault_every_seconds=random.choice(((0.1, 0.7), (0.1, 0.4), (0.3, 2.0))),
        patient_seconds=random.choice((4.0, 4.0, 4.0, 0.5)),
        think_seconds=random.choice(((0.005, 0.05), (0.001, 0.02), (0.02, 0.2))),
        sync_seconds=random.choice(((0.0005, 0.01), (0.0005, 0.01), (0.005, 0.08))),
        cut_seconds=random.choice(((0.1, 3.0), (0.05, 0.6), (1.0, 5.0))),
        append_batch_bytes=random.choice((300, 300, 3_000, 1 << 20)),
        losses=random.choice((0.0, 0.0, 0.01, 0.1)),
        duplicates=random.choice((0.0, 0.02, 0.2)),
        reorders=random.choice((0.0, 0.0, 0.02, 0.2)),
        ghosts=random.choice((0.0, 0.0, 0.02)),
        clock_drift=random.choice((0.0, 0.02)),
        membership=membership,
        weights=tuple((sort, _SORTS[sort] * random.choice((1, 1, 3))) for sort in sorts) + tuple(more.items()),
    )


class FaultyNetwork:
    """Injector of the faults in ``Faults`` for the duration of the faulty phase."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.patient_until = 0.0
        self.sorts, self.weights = zip(*world.faults.weights, strict=True)

    def start(self) -> None:
        self.world.at(self.world.pick(self.world.faults.fault_every_seconds), self._next)

    def _next(self) -> None:
        """Inject a fault if one is due, and schedule the next.

        Most faults wait for a leader, because otherwise the masters would spend the whole run in elections.
        """
        world = self.world
        if not world.faulty:
            return
        lead = any(node.replica is not None and node.replica.leads_with_full_state for node in world.nodes.values())
        if lead or world.now > self.patient_until:
            self.patient_until = world.now + (0.0 if world.random.random() < 0.2 else world.faults.patient_seconds)
            self._one()
        world.at(world.pick(world.faults.fault_every_seconds), self._next)

    def _one(self) -> None:
        world, random = self.world, self.world.random
        node = random.choice([node for node in world.nodes.values() if node.enrolled])
        leaders = [each for each in world.nodes.values() if each.replica is not None and each.replica.leads]
        if leaders and random.random() < 0.5:
            node = random.choice(leaders)
        sort = random.choices(self.sorts, self.weights)[0]
        if sort in LOSSES or sort in CHANGES:
            world.happened[sort] += world.roster.happen(sort, node)
            return
        world.happened[sort] += 1
        links = list(world.wire.links)
        match sort:
            case "crash":
                node.crash_for(world.pick((0.05, 1.5)))
            case "crash all":
                for each in world.nodes.values():
                    each.crash_for(world.pick((0.05, 1.5)))
            case "partition":
                way = random.choice(links)
                self._cut([way, way[::-1]])
            case "one way":
                self._cut([random.choice(links)])
            case "isolate":
                self._cut([way for way in links if node.name in way])
            case "swizzle":
                self._swizzle(random.sample(links, random.randint(2, len(links))))
            case "reset":
                world.wire.disconnect(random.choice(links))
            case "slow link":
                world.wire.slow(random.choice(links), world.pick((0.05, 1.0)), world.pick((0.2, 2.0)))
            case "slow disk":
                node.slow_disk(world.pick((0.1, 1.0)))
            case "full disk":
                node.fill_disk(world.pick((0.1, 3.0)))
            case "failed sync":
                node.fail_next_sync()
            case "snapshot":
                for each in random.choice(([node], list(world.nodes.values()))):
                    each.take_snapshot(keep_entries=random.choice((0, 3, 20)))
            case "transfer":
                node.transfer()

    def _cut(self, ways: list[tuple[str, str]]) -> None:
        wire = self.world.wire
        for way in ways:
            wire.cut(way)
        resets = self.world.random.random() < 0.5

        def repair() -> None:
            for way in ways:
                wire.repair(way, reset=resets)

        self.world.at(self.world.pick(self.world.faults.cut_seconds), repair)

    def _swizzle(self, ways: list[tuple[str, str]]) -> None:
        """Cut one-way links one at a time, then restore them in a different order."""
        world = self.world
        seconds = 0.0
        for way in ways:
            world.at(seconds, lambda way=way: world.wire.cut(way))  # type: ignore[misc]
            seconds += world.pick((0.02, 0.3))
        seconds += world.pick((0.0, 1.0))
        for way in world.random.sample(ways, len(ways)):
            reset = world.random.random() < 0.5
            world.at(seconds, lambda way=way, reset=reset: world.wire.repair(way, reset=reset))  # type: ignore[misc]
            seconds += world.pick((0.02, 0.5))
