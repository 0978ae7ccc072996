"""Tests of restoring a running cluster: a restore either completes or is rejected before any change."""

from __future__ import annotations

import itertools
import random
from pathlib import Path

import pytest
import trio

from orchestr8.backup import archive, recovery_keys
from orchestr8.backup.manager import BackupManager
from orchestr8.backup.restore import RestoreStep, restore
from orchestr8.errors import BadRequest, Conflict, CorruptState, LimitExceeded, NotFound, Orchestr8Error, Unavailable
from orchestr8.store.command import StageChunk, SwapState, Txn
from orchestr8.util.names import NameGenerator
from tests.support.backup.build import KEY, OTHER_KEY
from tests.support.backup.master import LocalStore, keeper
from tests.support.store.build import config_map, put, run, txn


class Stand:
    """A master with a backup and later changes. ``reported`` records the progress reported to the user."""

    def __init__(self, directory: Path) -> None:
        recovery_keys.save(directory / "m1" / "pki", [KEY])
        self.store = LocalStore()
        self.keeper: BackupManager = keeper(directory, self.store)
        self.clusters = self.keeper.clusters
        self.reported: list[RestoreStep] = []
        self.names = NameGenerator(random.Random(1))

    async def restore(self, path: Path, *keys: recovery_keys.RecoveryKey) -> str:

        async def tell(step: RestoreStep) -> None:
            self.reported.append(step)

        done = await restore(
            self.store,
            path,
            keys or self.keeper.key_sync.keys,
            clusters=self.clusters,
            before=lambda: self.keeper.before_restore(path.name),
            names=self.names,
            report=tell,
        )
        return done.before

    def objects(self) -> list[str]:
        return [stored.key.name for stored in self.store.view().stored_list("ConfigMap", "default")]


@pytest.fixture
async def stand(tmp_path: Path, nursery: trio.Nursery) -> Stand:
    made = Stand(tmp_path)
    nursery.start_soon(made.keeper.key_sync.run)
    await made.keeper.create("by hand")
    run(made.store.state, txn(put(config_map("late"))))
    return made


async def test_restore_backs_up_the_current_state_and_can_be_undone(stand: Stand) -> None:
    path = stand.keeper.directory.find("latest")
    before = await stand.restore(path)
    assert stand.objects() == ["c0", "c1", "c2"]
    await stand.restore(stand.keeper.directory.find(before))
    assert stand.objects() == ["c0", "c1", "c2", "late"]
    assert [step.doing for step in stand.reported if not step.of][:3] == [
        "verifying the backup",
        "backing up the current state",
        "swapping",
    ]


async def test_acknowledged_writes_are_in_the_safety_backup_or_the_new_state(
    stand: Stand, nursery: trio.Nursery
) -> None:
    acknowledged: list[str] = []
    refused: list[int] = []

    async def write() -> None:
        for number in itertools.count():
            try:
                await stand.store.propose(txn(put(config_map(f"w{number}"))))
            except Unavailable:
                refused.append(number)
            else:
                acknowledged.append(f"w{number}")

    nursery.start_soon(write)
    before = await stand.restore(stand.keeper.directory.find("latest"))
    early, after = list(acknowledged), stand.objects()
    _, state = archive.load(stand.keeper.directory.find(before), stand.keeper.key_sync.keys)
    saved = [stored.key.name for stored in state.view().stored_list("ConfigMap", "default")]
    assert early and refused and set(early) <= {*saved, *after}


async def test_corrupt_foreign_or_undecryptable_backup_is_rejected_up_front(stand: Stand, tmp_path: Path) -> None:
    path = stand.keeper.directory.find("latest")
    revision, made = stand.store.revision, stand.keeper.directory.names()
    cut = tmp_path / "cut.o8b"
    cut.write_bytes(path.read_bytes()[:-1])
    with pytest.raises(CorruptState):
        await stand.restore(cut)
    with pytest.raises(BadRequest, match="recovery-key"):
        await stand.restore(path, OTHER_KEY)
    stand.clusters = ["f" * 64]
    with pytest.raises(Conflict, match="another cluster"):
        await stand.restore(path)
    assert (stand.store.revision, stand.keeper.directory.names()) == (revision, made)


async def test_interrupted_restore_is_repeated_with_the_same_backup(stand: Stand) -> None:
    wanted = stand.keeper.directory.find("latest")
    stand.store.refuse = lambda command: Unavailable("no leader") if isinstance(command, SwapState) else None
    with pytest.raises(Unavailable):
        await stand.restore(wanted)
    assert stand.keeper.directory.names()[-1] != wanted.name  # the pre-restore backup
    stand.store.refuse = lambda command: None
    for _ in range(2):
        assert stand.keeper.directory.find("latest") == wanted
        await stand.restore(stand.keeper.directory.find("latest"))
        assert stand.objects() == ["c0", "c1", "c2"]
    stand.keeper.directory.remove([wanted.name])
    with pytest.raises(NotFound, match="specify one by name"):
        stand.keeper.directory.find("latest")


@pytest.mark.parametrize("error", [Unavailable("no leader"), LimitExceeded("too large")])
async def test_failed_step_leaves_the_state_unchanged(stand: Stand, error: Orchestr8Error) -> None:
    stand.store.refuse = lambda command: error if isinstance(command, SwapState) else None
    with pytest.raises(type(error)):
        await stand.restore(stand.keeper.directory.find("latest"))
    assert "late" in stand.objects()


async def test_conflicts_are_retried_a_limited_number_of_times(stand: Stand) -> None:
    refusals = iter([Conflict("a new leader"), Conflict("another restore")])
    stand.store.refuse = lambda command: None if isinstance(command, Txn) else next(refusals, None)
    await stand.restore(stand.keeper.directory.find("latest"))
    assert "late" not in stand.objects()
    stand.store.refuse = lambda command: Conflict("a new leader") if isinstance(command, StageChunk) else None
    with pytest.raises(Conflict):
        await stand.restore(stand.keeper.directory.find("latest"))
