"""Tests of what `--from` restores: the latest backup of a re-created claim, and the backups of other claims."""

from __future__ import annotations

import datetime as dt

import msgspec
import pytest

from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.master.storage.backups import catalog
from orchestr8.master.storage.recovery import history
from orchestr8.master.storage.transfer import restore
from tests.support.backup.wal_records import base, time, upload
from tests.support.history.cluster import BOB
from tests.support.problems.operator import Operator
from tests.support.volumes.operated import API_CONTROLLERS, CLAIM, OperatedApp


@pytest.fixture
async def world(nursery):
    world = OperatedApp(nursery)
    await world.start(API_CONTROLLERS)
    world.elect()
    return world


@pytest.fixture
async def operator(world, tmp_path, monkeypatch):
    return Operator.of_api(world.deps, tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("own_sizes", "days", "is_refused"),
    [([0], 0, True), ([40, 50], 1, True), ([100, 0], 0, True), ([100, 90], 0, False), ([50], 31, False)],
)
async def test_latest_never_hides_the_backups_of_an_earlier_volume(
    world, operator, autojump_clock, own_sizes, days, is_refused
):
    at = world.deps.clock.now() - dt.timedelta(days=days)
    world.nodes.add_backup(("album",), uid="deleted", at=at.isoformat(), size_bytes=100)
    for size in own_sizes:
        latest = world.nodes.add_backup(("new",), size_bytes=size)["id"]
    result = await operator.attempt("volume restore data --from latest --yes")
    printed = " ".join(result.output.split())
    assert "--from b1" in printed and "100 B" in printed and f"{own_sizes[-1]} B" in printed
    assert (result.exit_code, world.data[0]) == ((4, "original") if is_refused else (0, "new"))
    if is_refused:
        assert f"--from {latest}" in printed
        await operator.run("volume restore data --from b1 --yes")
        assert world.data[0] == "album"


@pytest.mark.parametrize(("source", "data"), [("other/orders", "second"), ("other/orders:b1", "first")])
async def test_claim_is_filled_from_a_deleted_claim_of_another_namespace(
    world, operator, autojump_clock, monkeypatch, source, data
):
    async def read_on_master(view, sessions, repository, work, read):  # a deleted claim has no node to run restic
        return await catalog.read_repository(sessions, "w2", repository)

    monkeypatch.setattr(catalog, "_read_on_master", read_on_master)
    for each in ("first", "second"):
        world.nodes.add_backup((each,), claim="other/orders", uid="deleted")
    assert world.store.view().get(PersistentVolumeClaim, "other", "orders") is None
    assert "claim other/orders" in " ".join((await operator.run(f"volume restore data --from {source} --yes")).split())
    assert world.data[0] == data


@pytest.mark.parametrize(("source", "replays"), [("b1", False), ("b2", True), ("b3", False), ("latest", False)])
async def test_wal_is_replayed_only_on_the_last_backup_of_a_deleted_volume(
    world, operator, autojump_clock, monkeypatch, source, replays
):
    async def list_uploads(*_):
        return [upload(now - 50, 1, 2), upload(now - 10, 1, 2, (2, now - 10))]

    now = int(world.deps.clock.now().timestamp())
    monkeypatch.setattr(history, "_uploads", list_uploads)
    monkeypatch.setattr(restore, "wal_node", lambda *_: "w1")  # the claim's host is alive
    for age, uid, run in ((90, "deleted", 1), (60, "deleted", 1), (30, "2", 2)):
        record = world.nodes.add_backup(("rows",), uid=uid, at=time(now - age).isoformat())
        record["base"] = msgspec.to_builtins(base(0, 1, run).base)
    await operator.run(f"volume restore data --from {source} --yes")
    (backup,) = (params["backup"] for _, method, params in world.nodes.calls if method == "backup.restore")
    assert list((backup["replay"] or {}).get("uploads", ())) == [f"u{now - 50}"] * replays


@pytest.mark.parametrize("name", ["../cluster", "other/../../cluster", "orders", "other/"])
async def test_source_claim_is_not_a_path(world, autojump_clock, name):
    error = (await world.post(f"{CLAIM}/restore", {"source": "latest", "sourceClaim": name}))["error"]
    assert (error["code"], world.nodes.calls) == (400, [])


async def test_source_in_another_namespace_needs_the_right_to_read_its_data(world, autojump_clock):
    world.nodes.add_backup(("orders",), claim="other/orders", uid="deleted")
    body = {"source": "latest", "sourceClaim": "other/orders"}
    await world.grant("bob", "admin", "default")
    for role in ("view", "edit", "admin"):
        for request in (body, body | {"dryRun": True}):
            assert (await world.post(f"{CLAIM}/restore", request, who=BOB))["error"]["code"] == 403
        assert world.nodes.calls == []
        await world.grant("bob", role, "other")
    assert "result" in await world.post(f"{CLAIM}/restore", body, who=BOB)
    assert world.data[0] == "orders"
