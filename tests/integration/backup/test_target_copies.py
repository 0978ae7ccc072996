"""Tests of how soon the API's writes reach the backup target, with the real restic."""

from __future__ import annotations

import dataclasses
import json
import os
import random

import pytest
import trio

from orchestr8.api.access.rbac import RoleBinding
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.well_known import REVOCATION_NOT_COPIED
from orchestr8.backup import archive
from orchestr8.backup.restic.address import CLUSTER_REPOSITORY
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import ClientCertificate, Query, Request
from orchestr8.master.cluster_backups import recovery
from orchestr8.master.cluster_backups.revocations import RevocationGuard
from orchestr8.master.cluster_backups.target_copies import TargetCopier
from orchestr8.master.cluster_backups.target_owner import TargetOwner
from orchestr8.master.volume_rules.backup_target import target_repository, target_writes
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from tests.support.apiserver.fakes import FakeWorker, deps
from tests.support.backup import master
from tests.support.backup.servers import RESTIC
from tests.support.store.build import pod, put, run, txn

pytestmark = pytest.mark.slow
ADMIN = ClientCertificate("kubernetes-admin", ("system:masters",))
BINDINGS = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings"


async def test_changes_and_revocations_reach_the_target(tmp_path, nursery, monkeypatch):
    monkeypatch.setenv("PATH", f"{RESTIC.parent}:{os.environ['PATH']}")
    (target := tmp_path / "target").mkdir()
    store, names, clock = master.LocalStore(), NameGenerator(random.Random(1)), Clock()
    keeper = master.keeper(tmp_path, store)
    nursery.start_soon(keeper.key_sync.run)
    keys = [await keeper.key_sync.key()]
    bindings = [RoleBinding(metadata=ObjectMeta(name=name, namespace="shop", uid=name)) for name in ("jo", "kim")]
    run(store.state, txn(put(Namespace(metadata=ObjectMeta(name="shop"))), *map(put, bindings)))
    run(store.state, txn(*target_writes(store.view(), f"file://{target}", "", names, clock.now())))
    copier = TargetCopier(keeper, TargetOwner(keeper, names), None, clock)
    guard = RevocationGuard(store, copier.copy_now)
    api = ApiHandler(dataclasses.replace(deps(store.state, FakeWorker()), store=store, watch_revocations=guard.watch))
    nursery.start_soon(copier.run)

    async def write(method, path, body=None):
        raw, headers = json.dumps(body).encode() if body else b"", {"content-type": "application/json"}
        response = await api.handle(Request(method, path, Query.parse(""), headers, raw, ADMIN))
        assert response.status < 300, response.body
        return [value for name, value in response.headers if name == "warning"]

    async def restored():
        repository = target_repository(store.view(), CLUSTER_REPOSITORY)
        file = await recovery.fetch_newest(repository, keys, tmp_path, clock.now(), pytest.fail)
        return archive.load(file, keys)[1].view()

    async def until_current():
        with trio.fail_after(180):
            while not await copier.is_current():  # noqa: ASYNC110 - this is how `backup target show` is used
                await trio.sleep(0.1)

    assert await copier.copy_now() == ""
    run(store.state, txn(put(pod("of-a-controller", "shop"))))
    assert await copier.is_current()

    await write("POST", "/api/v1/namespaces/shop/configmaps", {"metadata": {"name": "settings"}})
    assert not await copier.is_current()
    await until_current()
    assert (await restored()).get(ConfigMap, "shop", "settings")

    assert await write("DELETE", f"{BINDINGS}/jo") == []
    assert await copier.is_current()
    assert [each.metadata.name for each in (await restored()).list(RoleBinding)] == ["kim"]

    target.rename(tmp_path / "unmounted")
    (warning,) = await write("DELETE", f"{BINDINGS}/kim")
    assert REVOCATION_NOT_COPIED in warning and "cannot write to" in warning
    assert not store.view().list(RoleBinding) and not await copier.is_current()
    (tmp_path / "unmounted").rename(target)
    await until_current()
    assert not (await restored()).list(RoleBinding)
