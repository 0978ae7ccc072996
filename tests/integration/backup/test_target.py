"""Tests of the cluster state in a target, with the real restic and real servers."""

from __future__ import annotations

import datetime as dt
import os
import random
from pathlib import Path

import pytest
import trio

from orchestr8.api.core.configuration import Secret
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.backup import archive, recovery_keys
from orchestr8.backup.cluster_repository import STATE_FILE, cluster_repository
from orchestr8.backup.restic.runner import open_restic
from orchestr8.errors import BadRequest, Conflict
from orchestr8.master.cluster_backups import recovery, target
from orchestr8.master.cluster_backups.target_owner import TargetOwner
from orchestr8.master.volume_rules.backup_target import read_target
from orchestr8.store.command import Key, Put, Txn
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from tests.support.backup import master
from tests.support.backup.servers import RESTIC, S3_DOMAIN, Garage, Sshd, TlsProxy


async def test_set_fetch_and_remove(tmp_path: Path, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", f"{RESTIC.parent}:{os.environ['PATH']}")
    store, names, address = master.LocalStore(), NameGenerator(random.Random(1)), f"file://{tmp_path}/target"
    keeper = master.keeper(tmp_path, store)
    nursery.start_soon(keeper.key_sync.run)

    async def set_target(address: str, secret: str = "") -> None:
        await target.set_target(
            keeper, TargetOwner(keeper, names), target.TargetParams(address=address, secret=secret), names, Clock()
        )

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


@pytest.fixture
async def set_target(tmp_path, nursery, monkeypatch):
    """Return a function that sets a target with a Secret of the given keys, and returns the stored address."""
    monkeypatch.setenv("PATH", f"{RESTIC.parent}:{os.environ['PATH']}")
    monkeypatch.setenv("NO_PROXY", "*")
    store, names = master.LocalStore(), NameGenerator(random.Random(1))
    keeper = master.keeper(tmp_path, store)
    nursery.start_soon(keeper.key_sync.run)

    async def set_target(address, credentials):
        data = {key: value.encode() for key, value in credentials.items()}
        secret = Secret(metadata=ObjectMeta(name="keys", namespace="default"), data=data)
        await store.propose(Txn(names.uid(), (), (Put(Key("Secret", "default", "keys"), codec.encode(secret)),)))
        params = target.TargetParams(address=address, secret="keys", namespace="default")
        await target.set_target(keeper, TargetOwner(keeper, names), params, names, Clock())
        return read_target(store.view()).address

    return set_target


def saved_on_windows(credentials):
    return {key: "\ufeff" + value.replace("\n", "\r\n") for key, value in credentials.items()}


async def test_sftp_path_in_the_home_directory_with_keys_saved_on_windows(set_target, tmp_path):
    with Sshd(tmp_path / "sshd") as sshd:
        server = f"sftp://keeper@{sshd.ip}:{sshd.port}"
        with pytest.raises(BadRequest, match=f"permission denied.*write {server}/~/sys/backups$"):
            await set_target(f"{server}/sys/backups", sshd.credentials)  # not even root may create this
        await set_target(f"{server}/~/sys/backups", saved_on_windows(sshd.credentials))
        assert (sshd.directory / "sys/backups/cluster/config").is_file()


async def test_s3_over_tls_needs_the_ca_and_may_be_virtual_hosted(set_target, tmp_path, monkeypatch):
    # Only the bucket's name resolves, and only for restic, which never asks a DNS server.
    (tmp_path / "hosts").write_text(f"127.0.0.1 backups.{S3_DOMAIN}\n")
    (tmp_path / "nsswitch.conf").write_text("hosts: files\n")
    (tmp_path / "restic").write_text(
        f"#!/usr/bin/env -S unshare --mount sh -e\nmount --bind {tmp_path}/hosts /etc/hosts\n"
        f'mount --bind {tmp_path}/nsswitch.conf /etc/nsswitch.conf\nexec {RESTIC} "$@"\n'
    )
    (tmp_path / "restic").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    with Garage(tmp_path / "garage") as garage, TlsProxy(tmp_path / "proxy", garage) as proxy:
        with pytest.raises(BadRequest, match=r"unknown authority.*ca\.crt"):
            await set_target(proxy.address, garage.credentials)
        in_restic_syntax = f"s3:{proxy.ip}:{proxy.port}/backups/home?region=garage"
        assert await set_target(in_restic_syntax, saved_on_windows(proxy.credentials)) == proxy.address
        virtual_hosted = f"s3://backups/other?endpoint=https://{S3_DOMAIN}:{proxy.port}&region=garage&bucket-lookup=dns"
        assert await set_target(virtual_hosted, proxy.credentials) == virtual_hosted
