"""Tests of encrypting a master's state with the configured key generation while it keeps serving."""

from __future__ import annotations

import json
from pathlib import Path
from random import Random

import pytest
import trio
from trio.testing import MockClock

from orchestr8 import limits
from orchestr8.master.state.encryption import StateEncryption, status_json
from orchestr8.pki.encryption_keys import EncryptionKeys
from orchestr8.store.command import Key, Put, Txn
from tests.simulation.raft.cluster import Cluster, put, running

pytestmark = pytest.mark.usefixtures("inline_threads")

SECRET = "hunter2"


def settings(generation: int) -> Txn:
    spec = {"security": {"encryptionKeyGeneration": generation}}
    body = json.dumps({"metadata": {"name": "cluster"}, "spec": spec}).encode()
    return Txn(f"settings-{generation}", (), (Put(Key("ClusterSettings", "", "cluster"), body),))


def in_the_clear(cluster: Cluster) -> list[str]:
    return [name for name, content in cluster.disks["m1"].files.items() if SECRET.encode() in content]


async def reaches(encryption: StateEncryption, generation: int) -> None:
    with trio.fail_after(60):
        while encryption.generation != generation:  # noqa: ASYNC110 - time is virtual
            await trio.sleep(0.1)


async def test_the_plain_files_of_the_first_release_are_encrypted(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LOG_ENTRIES_BEFORE_SNAPSHOT", 5)
    keys = EncryptionKeys(tmp_path, Random(1))
    async with running(1, keys=keys) as cluster, trio.open_nursery() as nursery:
        await cluster.wait_leader()
        for number in range(8):
            await cluster.propose("m1", put(f"before-{number}", SECRET))
        assert in_the_clear(cluster)
        encryption = StateEncryption(cluster.encrypted["m1"], keys)
        nursery.start_soon(encryption.run, cluster.stores["m1"])
        await reaches(encryption, 1)
        assert not in_the_clear(cluster)
        await cluster.propose("m1", put("after", SECRET))
        assert not in_the_clear(cluster)
        nursery.cancel_scope.cancel()


async def test_key_rotation_under_load_leaves_only_the_new_key(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LOG_ENTRIES_BEFORE_SNAPSHOT", 20)
    keys = EncryptionKeys(tmp_path, Random(1))
    keys.ensure_generation(1)
    old = (tmp_path / "encryption.keys").read_text()
    async with running(1, keys=keys) as cluster, trio.open_nursery() as nursery:
        await cluster.wait_leader()
        encryption = StateEncryption(cluster.encrypted["m1"], keys)
        nursery.start_soon(encryption.run, cluster.stores["m1"])

        async def write() -> None:
            for number in range(300):
                await cluster.propose("m1", put(f"map-{number}", SECRET))

        async with trio.open_nursery() as load:
            load.start_soon(write)
            for generation in (2, 3):
                await cluster.propose("m1", settings(generation))
                await reaches(encryption, generation)
        assert old not in (tmp_path / "encryption.keys").read_text()
        assert not keys.has_older
        digest = cluster.stores["m1"].digest()
        nursery.cancel_scope.cancel()
        await cluster.kill("m1")
        await cluster.start()
        await cluster.wait_leader()
        assert cluster.stores["m1"].digest() == digest


def test_status_names_masters_without_the_current_key() -> None:
    assert status_json(1, {"m1": 1, "m2": 1})["line"] == "encrypted, key 1"
    assert status_json(2, {"m1": 2, "m2": 1})["line"] == "encrypted; m2 not yet using key 2"
    assert status_json(1, {"m1": 1, "m2": 0})["line"].startswith("not yet encrypted on m2")
