"""Kill the client, the leader or the worker at every step of every type of operation. No command follows."""

from __future__ import annotations

import itertools
from functools import partial

import pytest
import trio

from orchestr8.api.fields import change
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.trash_messages import UNDELETE, UNDELETE_ENTRY
from orchestr8.master.storage.snapshots.sources import CLONE_FROM
from tests.support.volumes.operated import CLAIM, VOLUME, operated_app

OUTAGE_SECONDS = {"leader": 2, "leader and client": 40, "worker": 3, "worker for long": 200}
SAMPLED = ("leader", "worker for long")  # at every third step; they differ from the others in the length of the outage


async def backup(world):
    return f"{CLAIM}/backups", {}


async def scheduled_backup(world):
    world.annotate(world.claim, {})


async def restore(world, node=""):
    world.nodes.add_backup(("restored",))
    return f"{CLAIM}/restore", {"source": "latest", "node": node}


async def restore_from_trash(world):
    return f"{CLAIM}/restore", {"source": world.trash_entry(("restored",))}


async def move(world, **to):
    return f"{CLAIM}/move", {**to, "stopPods": True}


async def rollback(world):
    await world.migrate()
    return await world.confirmed_rewind()


def lose_data(world):
    world.remove_pods()
    del world.nodes.data["w1", VOLUME]


async def pending_restore(world):
    world.nodes.add_backup(("restored",))
    lose_data(world)
    world.annotate(world.volume, world.volume.metadata.annotations | {storage.RESTORE_PENDING: "latest"})


async def clone(world):
    world.nodes.data["w1", "pvc-0"] = ("restored",)
    lose_data(world)
    world.annotate(world.volume, world.volume.metadata.annotations | {CLONE_FROM: "pvc-0"})


async def undelete(world):
    world.trash_entry(("restored",))
    lose_data(world)
    world.remove("PersistentVolume", "", VOLUME)
    world.store.put(change(world.claim, status=change(world.claim.status, phase="Pending")))
    world.annotate(world.claim, world.claim.metadata.annotations | {UNDELETE: VOLUME})


# Each type, with the first write that the volume has after a success.
TYPES = {
    "backup": (backup, "original"),
    "scheduled backup": (scheduled_backup, "original"),
    "restore": (restore, "restored"),
    "restore on another node": (partial(restore, node="w2"), "restored"),
    "restore from the trash": (restore_from_trash, "restored"),
    "pending restore": (pending_restore, "restored"),
    "move": (partial(move, node="w2"), "original"),
    "change of class": (partial(move, storageClass="local"), "original"),
    "clone": (clone, "restored"),
    "undelete": (undelete, "restored"),
    "rollback": (rollback, "original"),
}
AUTOMATIC = ("scheduled backup", "pending restore", "clone", "undelete")


def has_ended(world, kind):
    if world.volume is None or world.is_locked or not world.images:
        return False
    if kind == "scheduled backup":
        return "orchestr8.io/backup-status" in world.volume.metadata.annotations and bool(world.nodes.backups)
    if kind in AUTOMATIC:
        return not {storage.RESTORE_PENDING, CLONE_FROM, UNDELETE_ENTRY} & world.volume.metadata.annotations.keys()
    return bool(world.operations) and world.operations[0].is_finished


async def run_with_fault(kind, victim, step):
    """Return whether the operation has reached the step."""
    async with operated_app() as world:
        request, client, seconds = await TYPES[kind][0](world), trio.CancelScope(), OUTAGE_SECONDS[victim]
        faults = {
            "leader": partial(world.elect, seconds),
            "leader and client": lambda: (world.elect(seconds), client.cancel()),  # for longer than a lock lasts
            "worker": partial(world.nodes.kill, seconds),
            "worker for long": partial(world.nodes.kill, seconds),
        }
        steps = 0

        def count_step():
            nonlocal steps
            if request is None or world.operations:  # the route of a rollback first asks the nodes for a plan
                steps += 1
                if steps == step:
                    faults[victim]()

        world.on_step = count_step
        world.elect()
        response = None
        with client:
            response = await world.post(*request) if request else None
        await world.until(lambda: has_ended(world, kind))
        is_reached, world.on_step = steps >= step, lambda: None
        if victim.startswith("leader"):
            await trio.sleep_until(world.elected_at + 4)  # the next leader must not run it again
        assert has_ended(world, kind)
        check_outcome(world, kind, victim, response)
    return is_reached


def check_outcome(world, kind, victim, response):
    status = world.operations[0].status if kind not in AUTOMATIC else None
    has_succeeded = status is None or status.phase == "Succeeded"
    assert response is None or ("result" in response) == has_succeeded
    assert has_succeeded or victim == "worker for long" or (victim, kind) == ("worker", "rollback"), status.message
    writes = world.writes
    if kind == "rollback":
        assert world.images == {"app:1" if has_succeeded else "app:2"}
        (old_data,) = (data for info, data in world.nodes.snapshots.values() if "restores" not in info["note"])
        first_migration = next(data[-1] for image, data in writes if image == "app:2")
        assert all(first_migration in data for image, data in writes if image == "app:2"), "it reached the old data"
        if has_succeeded:
            assert world.data[: len(old_data)] == old_data and first_migration not in world.data
            last_migration = max(number for number, (image, _) in enumerate(writes) if image == "app:2")
            writes = writes[last_migration + 1 :]
    elif has_succeeded or "may already have switched" not in status.message:
        assert world.data[0] == (TYPES[kind][1] if has_succeeded else "original")
    kept = {write for _, _, data in world.nodes.trash.values() for write in data}
    for _, data in writes:
        if data[0] == world.data[0]:
            assert data[-1] in world.data, "a write was lost"
        elif kind not in AUTOMATIC:
            assert data[0] == "original" and data[-1] in kept.union(*world.nodes.data.values())
    if "backup" in kind and has_succeeded:
        assert world.nodes.backups["volumes/default/data"]


@pytest.mark.parametrize("victim", OUTAGE_SECONDS)
@pytest.mark.parametrize("kind", TYPES)
async def test_operation_finishes_or_undoes_itself(autojump_clock, kind, victim):
    for step in itertools.count(1, 3 if victim in SAMPLED else 1):
        try:
            if not await run_with_fault(kind, victim, step):
                break
        except BaseException as error:
            error.add_note(f"the fault was at step {step}")
            raise
    assert step > 3
