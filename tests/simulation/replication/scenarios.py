"""The faults of one run: random ones, or a script for a race that random faults rarely produce."""

from __future__ import annotations

from collections.abc import Callable

from tests.simulation.replication.backups import HostBackup
from tests.simulation.replication.faults import KINDS
from tests.simulation.replication.host import Host
from tests.simulation.replication.masters import REPLACE_ROUNDS
from tests.simulation.replication.world import World

Scenario = Callable[[World], None]
_FAULTY_ROUNDS, _RACE_ROUNDS = 250, 30


def any_faults(world: World) -> None:
    """Use a random subset of the faults, so that rare combinations get their turn."""
    random_faults(*world.random.sample(KINDS, world.random.randint(3, len(KINDS))))(world)


def random_faults(*kinds: str) -> Scenario:
    def scenario(world: World) -> None:
        world.faults.kinds = kinds
        _wait(world, _FAULTY_ROUNDS)

    return scenario


def secondary_restarts_beside_a_frozen_primary(world: World) -> None:
    _, secondary = _protect(world)
    world.faults.begin("slow controller", secondary.name)
    world.faults.begin("power cut", secondary.name, 5)
    _wait(world)


def primary_vouches_for_a_secondary_that_has_restarted(world: World) -> None:
    """The secondary restarts just before it would have become current, and the primary is slow to notice."""
    primary, secondary = _protect(world)
    faults = world.faults
    faults.begin("link cut", primary.name)
    _wait(world)
    faults.end("link cut", "")
    _reach(world, lambda: primary.device.peer is not None)
    faults.begin("slow controller", primary.name)
    _reach(world, lambda: primary.device.peer_state == "UpToDate")
    faults.begin("slow timeout", primary.name)
    faults.begin("power cut", secondary.name, 1)
    _wait(world, 10)
    faults.end("slow controller", "")
    _wait(world)
    faults.begin("slow worker", primary.name)
    faults.end("slow timeout", primary.name)
    _wait(world)


def dropped_primary_returns_before_the_promotion(world: World) -> None:
    old, new = _protect(world)
    world.faults.begin("cut from masters", old.name)
    _reach(world, lambda: world.masters.state.record.primary == new.name)
    world.faults.begin("slow controller", new.name)
    _wait(world, 10)
    world.faults.begin("slow assignments", new.name)
    world.faults.end("slow controller", "")
    world.faults.end("cut from masters", old.name)
    _interrupt_resync(world, new)


def successor_forgets_its_grant(world: World) -> None:
    """The new primary's worker restarts, and is waiting for another grant when the old primary returns."""
    old, new = _protect(world)
    world.faults.begin("cut from masters", old.name)
    _reach(world, lambda: world.masters.state.record.current == (new.name,))
    world.faults.begin("worker kill", new.name)
    world.faults.end("cut from masters", old.name)
    _wait(world)
    world.faults.begin("slow controller", new.name)
    world.faults.end("worker kill", new.name)
    _interrupt_resync(world, new)


def disk_fails_while_the_link_is_breaking(world: World) -> None:
    primary, _ = _protect(world)
    world.faults.begin("slow timeout", primary.name)
    world.faults.begin("slow controller", primary.name, 12)  # a new link would make the primary notice
    world.faults.begin("link cut", primary.name)
    _wait(world, 10)
    world.faults.begin("bad disk", primary.name)
    world.faults.end("slow timeout", primary.name)
    _wait(world)


def disk_fails_before_the_first_sync(world: World) -> None:
    world.masters.rebuild_rounds = None
    world.faults.begin("link cut", "a")
    _wait(world)
    record = world.masters.state.record
    world.faults.begin("bad disk", record.primary if record.stage == "Creating" else record.secondary, 5)
    _wait(world)


def secondary_is_restored_from_a_backup(world: World) -> None:
    _, secondary = _protect(world)
    _restore_after_writes(world, secondary)
    _lose_the_primary_once_protected(world)


def secondary_is_restored_from_its_last_moments(world: World) -> None:
    """No count shows that the copy has gone back in time."""
    _, secondary = _protect(world)
    world.faults.begin("slow worker", secondary.name)
    _wait(world, 10)
    _restore_after_writes(world, secondary)
    world.faults.end("slow worker", secondary.name)
    _lose_the_primary_once_protected(world)


def primary_is_restored_from_a_backup(world: World) -> None:
    primary, _ = _protect(world)
    _restore_after_writes(world, primary)
    world.checker.note_rewind(primary.name, is_witnessed=True)  # the backup is old enough to leave no excuse
    _wait(world)


def only_current_copy_is_restored_from_a_backup(world: World) -> None:
    primary, secondary = _protect(world)
    backup = HostBackup(primary)
    _write_for_a_while(world)
    world.faults.begin("power cut", secondary.name)
    _write_for_a_while(world)
    world.faults.begin("power cut", primary.name)
    backup.restore_disks()


def secondary_is_restored_from_before_several_reconnects(world: World) -> None:
    primary, secondary = _protect(world)
    backup = HostBackup(secondary)
    for _ in range(3):
        world.faults.begin("link cut", primary.name, 15)
        _write_for_a_while(world)
        assert world.becomes_protected()
    world.faults.begin("power cut", secondary.name, 5)
    backup.restore_disks()
    _lose_the_primary_once_protected(world)


def secondary_is_rolled_back_with_its_memory(world: World) -> None:
    _, secondary = _protect(world)
    _roll_back_with_memory(world, secondary, 20)
    _lose_the_primary_once_protected(world)


def primary_is_rolled_back_with_its_memory(world: World) -> None:
    """The masters still wait for the primary's node when it returns, as they do if the host answers pings."""
    primary, _ = _protect(world)
    world.masters.replace_rounds = 1000
    _roll_back_with_memory(world, primary, 20)
    _wait(world)
    world.masters.replace_rounds = REPLACE_ROUNDS


def _restore_after_writes(world: World, host: Host) -> None:
    backup = HostBackup(host)
    _write_for_a_while(world)
    world.faults.begin("power cut", host.name, 2)
    backup.restore_disks()


def _roll_back_with_memory(world: World, host: Host, rounds: int) -> None:
    """The host's kernel and pod run for a while before its worker hears from the masters."""
    backup = HostBackup(host)
    _write_for_a_while(world)
    world.faults.begin("power cut", host.name)
    backup.restore_disks()
    _wait(world, rounds)
    world.faults.end("power cut", host.name)
    backup.resume_memory()
    world.faults.begin("slow assignments", host.name, 20)


def _write_for_a_while(world: World) -> None:
    _wait(world, 2 * _RACE_ROUNDS)
    assert world.writes_again(), "the scenario did not unfold as scripted"


def _lose_the_primary_once_protected(world: World) -> None:
    _wait(world)
    if world.becomes_protected():
        world.faults.begin("power cut", world.masters.state.record.primary)
        _wait(world, 2 * _RACE_ROUNDS)


def _interrupt_resync(world: World, new: Host) -> None:
    """Restart the new primary as soon as it starts to be overwritten."""
    world.run_until(lambda: new.device.state != "UpToDate", _RACE_ROUNDS)
    world.faults.begin("power cut", new.name, 1)
    _wait(world)


def _protect(world: World) -> tuple[Host, Host]:
    """Run until a pod writes to a Protected volume, and return the primary and the secondary."""
    world.masters.rebuild_rounds = None
    assert world.becomes_protected() and world.writes_again(), "the volume does not work even without faults"
    record = world.masters.state.record
    return world.hosts[record.primary], world.hosts[record.secondary]


def _reach(world: World, condition: Callable[[], bool]) -> None:
    assert world.run_until(condition), "the scenario did not unfold as scripted"


def _wait(world: World, rounds: int = _RACE_ROUNDS) -> None:
    world.run_until(lambda: False, rounds)
