"""Tests of the cluster state in a directory target, with the real restic."""

from __future__ import annotations

import datetime as dt
import os
import random
from pathlib import Path

import pytest
import trio

from orchestr8.backup import archive, recovery_keys
from orchestr8.backup.cluster_repository import STATE_FILE, cluster_repository
from orchestr8.backup.restic.runner import open_restic
from orchestr8.errors import BadRequest, Conflict
from orchestr8.master.backups import recovery, target
from orchestr8.master.state.backup_target import read_target
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from tests.support.backup import master
from tests.support.backup.servers import RESTIC


async def test_set_fetch_and_remove(tmp_path: Path, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", f"{RESTIC.parent}:{os.environ['PATH']}")
    store, names, address = master.LocalStore(), NameGenerator(random.Random(1)), f"file://{tmp_path}/target"
    keeper = master.keeper(tmp_path, store)
    nursery.start_soon(keeper.key_sync.run)

    async def set_target(address: str, secret: str = "") -> None:
        await target.set_target(keeper, target.TargetParams(address=address, secret=secret), names, Clock())

    with pytest.raises(BadRequest, match="--from-literal=AWS_SECRET_ACCESS_KEY"):
        await set_target("s3://bucket?endpoint=http://127.0.0.1:1", "missing")
    with pytest.raises(BadRequest, match="cannot write to"):
        await set_target(address)
    assert read_target(store.view()) is None
    (tmp_path / "target").mkdir()
    await set_target(address)
    assert read_target(store.view()).address == address
    await target.remove_target(keeper, names)
    assert read_target(store.view()) is None

    repository = cluster_repository(address, {}, await keeper.key_sync.key())
    (tmp_path / "damaged").mkdir()
    (tmp_path / "damaged" / STATE_FILE).write_text("not an archive")
    async with open_restic(repository, tmp_path) as restic:
        await restic.back_up(tmp_path / "damaged", volume_uid="another cluster")
    warnings: list[str] = []
    now = dt.datetime.now(dt.UTC)
    file = await recovery.fetch_newest(repository, keeper.key_sync.keys, tmp_path, now, warnings.append)
    assert len(warnings) == 1
    _, state = archive.load(file, keeper.key_sync.keys)
    recovery.adopt_target(state, address, {}, names, now)
    assert read_target(state.view()).address == address

    with pytest.raises(Conflict, match="another cluster"):
        await set_target(address)
    wrong = cluster_repository(address, {}, recovery_keys.new(random.Random(2)))
    with pytest.raises(BadRequest, match="another recovery key"):
        await recovery.fetch_newest(wrong, (), tmp_path, now, warnings.append)
    assert read_target(store.view()) is None
