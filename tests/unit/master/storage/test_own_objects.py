"""Tests that the leader's work on a database neither uses nor deletes a user's object that has its name and marks."""

from __future__ import annotations

from contextlib import asynccontextmanager
from unittest.mock import AsyncMock

import pytest
import trio

from orchestr8.api.encoding import codec
from orchestr8.api.meta import owner_reference, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.applications.databases.objects import CONTAINER, DATABASE_LABEL, ENGINE_LABEL, VOLUME
from orchestr8.backup.restic.messages import BackupRecord
from orchestr8.errors import Unavailable
from orchestr8.master.databases import upgrade
from orchestr8.master.databases.session import UpgradeSession
from orchestr8.master.operations.progress import Progress
from orchestr8.master.storage.backups.database_trial import try_server
from orchestr8.util.names import NameGenerator
from tests.support.history.cluster import DEPLOYMENTS, MERGE, deployment
from tests.support.volumes import objects
from tests.support.volumes.operated import API_CONTROLLERS, OPERATIONS, operated_app

NEW = "db-postgres18"


@asynccontextmanager
async def database():
    async with operated_app(*API_CONTROLLERS) as world:
        labels, db = {DATABASE_LABEL: "db", ENGINE_LABEL: "postgres"}, deployment("db", "postgres:17", replicas=1)
        db["metadata"]["labels"] = labels
        db["spec"]["template"]["metadata"]["labels"] |= labels
        db["spec"]["template"]["spec"]["containers"][0]["name"] = CONTAINER
        db["spec"]["template"]["spec"]["volumes"] = [{"name": VOLUME, "persistentVolumeClaim": {"claimName": "data"}}]
        await world.request("POST", DEPLOYMENTS, db)
        world.store.put(with_metadata(world.claim, labels=labels))
        await trio.sleep(2)
        yield world


def find_claim(world, name):
    claim = world.store.view().get(PersistentVolumeClaim, "default", name)
    return claim if claim is not None and claim.metadata.deletion_timestamp is None else None


async def try_beside_leftover(world, names):
    owners = (owner_reference(world.claim),)
    world.store.put(with_metadata(objects.claim("data-trial"), uid=names.uid(), owner_references=owners))
    backup = BackupRecord(id="b", at=world.deps.clock.now(), volume_uid="2", size_bytes=1)
    return await try_server(world.deps, Progress(), world.claim, "w1", (None, backup))


async def test_trial_deletes_the_leftover_of_a_leader(autojump_clock):
    async with database() as world:
        with pytest.raises(Unavailable, match="still being deleted"):
            await try_beside_leftover(world, world.deps.names.for_owner(world.claim.metadata.uid))
        assert find_claim(world, "data-trial") is None


async def test_trial_keeps_and_names_a_claim_that_looks_like_its_leftover(autojump_clock):
    async with database() as world:
        assert "pvc/data-trial already exists" in (await try_beside_leftover(world, world.deps.names)).obstacle
        assert find_claim(world, "data-trial") is not None


async def start_upgrade(world, monkeypatch):
    monkeypatch.setattr(UpgradeSession, "execute", AsyncMock(return_value=b"version 17\nsize 1"))
    world.elect()
    parameters = {"version": 18, "image": "postgres:18"}
    world.nursery.start_soon(world.post, "/orchestr8/v1/databases/default/db/upgrade", parameters)


async def cancel_during_preparation(world, meanwhile=lambda: None):
    """Return the output of the upgrade."""
    await world.until(lambda: any("prepare" in each.metadata.name for each in world.store.view().list(Pod)))
    meanwhile()
    path = f"{OPERATIONS}/{world.operations[0].name}"
    await world.request("PATCH", path, {"spec": {"cancel": True}}, content_type=MERGE)
    await world.until(lambda: world.operations[0].is_finished)
    assert not [
        each
        for each in world.store.view().list(Pod)
        if "prepare" in each.metadata.name and not each.metadata.deletion_timestamp
    ]
    return str(world.operations[0].status.output)


async def test_cancelled_upgrade_removes_its_own_claim(autojump_clock, monkeypatch):
    async with database() as world:
        await start_upgrade(world, monkeypatch)
        assert "was kept" not in await cancel_during_preparation(world)
        assert find_claim(world, NEW) is None


async def test_cancelled_upgrade_keeps_an_exact_copy_of_its_claim(autojump_clock, monkeypatch):
    def replace_claim():
        own = find_claim(world, NEW)
        world.remove(own.kind, "default", NEW)
        world.store.put(with_metadata(own, uid=world.deps.names.uid()))

    async with database() as world:
        await start_upgrade(world, monkeypatch)
        assert f"orchestr8 delete pvc/{NEW}" in await cancel_during_preparation(world, replace_claim)
        assert find_claim(world, NEW) is not None


async def test_upgrade_does_not_fill_a_claim_that_appears_after_its_check(autojump_clock, monkeypatch):
    def create_once_committed():
        if world.operations[0].status.committed and find_claim(world, NEW) is None:
            planned = codec.from_builtins("PersistentVolumeClaim", world.operations[0].status.state["claim"])
            world.store.put(with_metadata(planned, namespace="default", uid=world.deps.names.uid()))

    async with database() as world:
        world.on_step = lambda: world.operations and not world.operations[0].is_finished and create_once_committed()
        await start_upgrade(world, monkeypatch)
        await world.until(lambda: world.operations and world.operations[0].is_finished)
        assert f"another client created persistentvolumeclaim/{NEW}" in world.operations[0].status.message
        assert find_claim(world, NEW) is not None


async def test_upgrade_of_an_earlier_release_continues_and_names_the_claim_that_it_keeps(autojump_clock, monkeypatch):
    async def save_as_released(self, **changes):
        await save(self, **changes | {"old_claim_uid": ""})

    save = upgrade._Upgrade._save
    monkeypatch.setattr(upgrade._Upgrade, "_save", save_as_released)
    monkeypatch.setattr(NameGenerator, "for_owner", lambda self, owner_uid: self)
    async with database() as world:
        await start_upgrade(world, monkeypatch)
        assert f"orchestr8 delete pvc/{NEW}" in await cancel_during_preparation(world)
        assert find_claim(world, NEW) is not None
