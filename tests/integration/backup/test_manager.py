"""Tests of a master's backup manager: scheduling, retention, copies, verification and problem reports."""

from __future__ import annotations

import datetime as dt
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from orchestr8 import limits
from orchestr8.backup import archive, create, directory, key_sync, manager, recovery_keys
from orchestr8.backup.manager import BackupManager
from orchestr8.errors import BadRequest, CorruptState, NotFound, Unavailable
from orchestr8.pki.authorities import Authorities
from tests.support.backup import build
from tests.support.backup.build import KEY, OTHER_KEY
from tests.support.backup.master import FixedClock, LocalStore, keeper, with_kube_system
from tests.support.store.build import config_map, put, run, txn

DAY = dt.timedelta(days=1)
GIB = 1 << 30


@pytest.fixture(autouse=True)
def tolerate_a_slow_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    """Extend the timeouts that include saving the recovery key, because fsync can take seconds on a busy machine."""
    for name in ("_WRITE_SECONDS", "_KEY_SECONDS", "_WAIT_FOR_PEERS_SECONDS"):
        monkeypatch.setattr(key_sync, name, 60)


@asynccontextmanager
async def running(*keepers: BackupManager) -> AsyncIterator[None]:
    async with trio.open_nursery() as nursery:
        for each in keepers:
            nursery.start_soon(each.run)
        yield
        nursery.cancel_scope.cancel()


async def until(holds: Callable[[], object]) -> None:
    """Wait in real time, because threads write the files."""
    with trio.fail_after(60):
        while not holds():  # noqa: ASYNC110
            await trio.sleep(0.005)


async def test_first_backup_is_automatic_and_its_key_is_stored_in_the_cluster(tmp_path: Path) -> None:
    store = LocalStore()
    mine = keeper(tmp_path, store)
    async with running(mine):
        await until(lambda: mine.status.count)
    (entry,) = await mine.entries()
    assert entry.header is not None and (entry.header.reason, entry.header.master) == ("first", "m1")
    (own,) = recovery_keys.load(tmp_path / "m1" / "pki")
    assert key_sync.shared_key(store.view()) == own and entry.header.key_id == own.id
    verified = archive.verify(mine.directory.find("latest"), [own])
    assert verified.contents.members == {"m1": "m1:7443"}
    assert verified.contents.network["service_cidr"] == "10.96.0.0/16"
    assert verified.contents.ca_key_pem == build.authority().key_pem


async def test_new_build_triggers_an_immediate_backup(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Expect the backup even if the version number is the same."""
    store = LocalStore()
    before = keeper(tmp_path, store)
    async with running(before):
        await until(lambda: before.status.count)
    monkeypatch.setattr(create, "program_build", lambda: "another")
    after = keeper(tmp_path, store)
    async with running(after):
        await until(lambda: after.status.count == 2)
    newest, _ = await after.entries()
    assert newest.header is not None and newest.header.reason == "upgrade"


async def test_masters_agree_on_an_existing_recovery_key(tmp_path: Path) -> None:
    state, names = with_kube_system(), ("m1", "m2", "m3")
    stores = {name: LocalStore(state, names) for name in names}
    for name, store in stores.items():
        store.leads = name == "m2"
    recovery_keys.save(tmp_path / "m1" / "pki", [KEY])
    recovery_keys.save(tmp_path / "m3" / "pki", [OTHER_KEY])  # left over from an earlier cluster on this host
    keepers = [keeper(tmp_path, stores[name], name) for name in ("m2", "m1", "m3")]
    async with running(*keepers):
        await until(lambda: all(each.status.count for each in keepers))
    agreed = key_sync.shared_key(state.view())
    assert agreed in (KEY, OTHER_KEY), "a master generated a key although others had one"
    assert {each.key_sync.keys[0] for each in keepers} == {agreed}
    assert recovery_keys.load(tmp_path / "m2" / "pki") == (agreed,)
    assert set(recovery_keys.load(tmp_path / "m3" / "pki")) >= {OTHER_KEY}, "the key of older backups was thrown away"
    assert all("restore" in key_sync.master_features(state.view(), name) for name in names)


async def test_corrupt_key_in_the_store_is_repaired(tmp_path: Path) -> None:
    store = LocalStore()
    recovery_keys.save(tmp_path / "m1" / "pki", [KEY])
    spoilt = key_sync.publish_key(store.view(), KEY, "uid", build.NOW)
    spoilt_data = spoilt.writes[0].data.replace(b'"key":"', b'"key":"AAAA')  # type: ignore[union-attr]
    run(store.state, txn(type(spoilt.writes[0])(spoilt.writes[0].key, spoilt_data)))  # type: ignore[call-arg]
    assert key_sync.shared_key(store.view()) is None
    mine = keeper(tmp_path, store)
    async with running(mine):
        await until(lambda: key_sync.shared_key(store.view()) == KEY)


async def test_unreadable_key_file_is_set_aside_and_replaced(tmp_path: Path) -> None:
    store = LocalStore(members=("m1", "m2"))
    run(store.state, key_sync.publish_key(store.view(), KEY, "uid", build.NOW))
    file = tmp_path / "m1" / "pki" / recovery_keys.FILE
    file.parent.mkdir(parents=True)
    file.write_text("rubbish\n")
    mine = keeper(tmp_path, store)
    async with running(mine):
        await until(lambda: mine.status.count)
    assert recovery_keys.load(file.parent) == (KEY,)
    assert file.with_name("recovery.key.unreadable").read_text() == "rubbish\n"


async def test_failure_to_save_the_key_is_retried_without_crashing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tries = 0

    def full(*_: object) -> None:
        nonlocal tries
        tries += 1
        raise OSError(28, "No space left on device")

    mine = keeper(tmp_path, LocalStore())
    async with trio.open_nursery() as nursery:
        with monkeypatch.context() as patch:
            patch.setattr(recovery_keys, "save", full)
            nursery.start_soon(mine.key_sync.run)
            await until(lambda: tries)
            assert not mine.key_sync.keys
        await until(lambda: mine.key_sync.keys)
        nursery.cancel_scope.cancel()


async def test_retention_keeps_the_newest_and_the_spared_backup(tmp_path: Path) -> None:
    store, clock = LocalStore(), FixedClock(build.NOW)
    mine = keeper(tmp_path, store, clock=clock, keep=3)
    recovery_keys.save(tmp_path / "m1" / "pki", [KEY])
    names = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(mine.key_sync.run)
        for _ in range(5):
            names.append((await mine.create("by hand")).name)
            clock.time += dt.timedelta(minutes=1)
        assert mine.directory.names() == names[-3:]
        await mine.create("before restore", spare=names[-3])
        assert names[-3] in mine.directory.names()
        same_second = [(await mine.create("by hand")).name for _ in range(2)]
        assert len(set(same_second)) == 2
        nursery.cancel_scope.cancel()


async def test_create_returns_its_backup_although_the_next_one_prunes_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = FixedClock(build.NOW)
    mine = keeper(tmp_path, LocalStore(), clock=clock, keep=1)
    recovery_keys.save(tmp_path / "m1" / "pki", [KEY])
    entries = mine.entries

    async def list_after_the_next_backup() -> list[directory.BackupEntry]:
        if not mine._one_at_a_time.locked() and clock.time == build.NOW:
            clock.time += DAY
            await mine.create("daily")
        return await entries()

    monkeypatch.setattr(mine, "entries", list_after_the_next_backup)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(mine.key_sync.run)
        assert (await mine.create("by hand")).header.made_at == build.NOW
        nursery.cancel_scope.cancel()


async def test_future_dated_backup_does_not_evict_or_replace_new_ones(tmp_path: Path) -> None:
    """The clock was once ahead, and has since been corrected."""
    clock = FixedClock(build.NOW + 400 * DAY)
    mine = keeper(tmp_path, LocalStore(), clock=clock, keep=1)
    recovery_keys.save(tmp_path / "m1" / "pki", [KEY])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(mine.key_sync.run)
        await mine.create("by hand")
        clock.time = build.NOW
        entry = await mine.create("by hand")
        assert mine.directory.find("latest").name == entry.name and entry.header.made_at == build.NOW
        assert mine.status.newest == entry
        await mine._run_due_tasks()
        assert mine.status.newest == entry, "every check would create another backup"
        nursery.cancel_scope.cancel()


async def test_next_backup_removes_a_partial_file_left_by_a_crash(tmp_path: Path) -> None:
    mine = keeper(tmp_path, LocalStore())
    recovery_keys.save(tmp_path / "m1" / "pki", [KEY])
    mine.directory.path.mkdir(parents=True)
    half = mine.directory.path / ".orchestr8-20261123T120000Z-r7.o8b.new"
    half.write_bytes(b"half")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(mine.key_sync.run)
        await mine.create("by hand")
        nursery.cancel_scope.cancel()
    assert not half.exists()


async def test_backup_with_a_missing_key_fails_verification(tmp_path: Path) -> None:
    mine = keeper(tmp_path, LocalStore())
    recovery_keys.save(tmp_path / "m1" / "pki", [OTHER_KEY])
    build.backup(mine.directory.path)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(mine.key_sync.run)
        with pytest.raises(BadRequest):
            await mine.verify("latest")
        nursery.cancel_scope.cancel()
    (warning,) = warnings(mine.status, build.NOW)
    assert "recovery key" in warning


async def test_backup_fails_without_a_quorum(tmp_path: Path) -> None:
    store = LocalStore()
    store.quorum = False
    mine = keeper(tmp_path, store)
    with pytest.raises(Unavailable):
        await mine.create("by hand")
    assert mine.directory.names() == []


async def test_full_disk_warns_until_the_next_successful_backup(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(*_: object, **__: object) -> None:
        raise OSError(28, "No space left on device")

    recovery_keys.save(tmp_path / "m1" / "pki", [KEY])
    mine = keeper(tmp_path, LocalStore())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(mine.key_sync.run)
        with monkeypatch.context() as patch:
            patch.setattr(create.archive, "write", full)
            with pytest.raises(Unavailable, match="No space left"):
                await mine.create("by hand")
        (warning,) = warnings(mine.status, build.NOW)
        assert "m1 cannot create a backup" in warning and "No space left" in warning
        await mine.create("by hand")
        assert warnings(mine.status, build.NOW) == []
        nursery.cancel_scope.cancel()


async def test_backup_never_uses_the_space_reserved_for_the_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    free = [GIB]
    monkeypatch.setattr(directory.shutil, "disk_usage", lambda _: SimpleNamespace(total=10 * GIB, free=free[0]))
    recovery_keys.save(tmp_path / "m1" / "pki", [KEY])
    mine = keeper(tmp_path, LocalStore())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(mine.key_sync.run)
        size = (await mine.create("by hand")).bytes
        free[0] = limits.DISK_RESERVE_BYTES + size - 1
        with pytest.raises(Unavailable, match="not enough space for a backup"):
            await mine.create("by hand")
        (warning,) = warnings(mine.status, build.NOW)
        assert "m1 cannot create a backup" in warning
        assert [each.name for each in mine.directory.path.iterdir()] == mine.directory.names(), (
            "a partial file was left behind"
        )
        free[0] += 1
        await mine.create("by hand")
        nursery.cancel_scope.cancel()


async def test_verification_warns_about_a_corrupt_backup(tmp_path: Path) -> None:
    store, clock = LocalStore(), FixedClock(build.NOW)
    recovery_keys.save(tmp_path / "m1" / "pki", [KEY])
    mine = keeper(tmp_path, store, clock=clock)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(mine.key_sync.run)
        await mine.create("by hand")
        assert (await mine.verify("latest")).objects == store.state.count
        assert mine.status.verified is not None and not mine.status.verified.problem
        path = mine.directory.find("latest")
        content = bytearray(path.read_bytes())
        content[-100] ^= 1
        path.write_bytes(content)
        with pytest.raises(CorruptState):
            await mine.verify("latest")
        assert any("damaged" in warning for warning in warnings(mine.status, build.NOW))
        with pytest.raises(NotFound):
            await mine.verify("orchestr8-20200101T000000Z-r1.o8b")
        nursery.cancel_scope.cancel()


async def test_backups_are_copied_and_a_missing_target_only_warns(tmp_path: Path) -> None:
    nas = tmp_path / "nas"
    nas.mkdir()
    targets = (f"file://{nas}", f"file://{tmp_path}/not-mounted")
    mine = keeper(tmp_path, LocalStore(), targets=targets)
    async with running(mine):
        await until(lambda: list(nas.rglob("*.o8b")) and len(mine.status.copies) == 2)
        (copy,) = nas.rglob("*.o8b")
        assert copy.parent == nas / mine.clusters[0][:16] / "m1"
        await until(lambda: archive.verify(copy, mine.key_sync.keys).header.reason == "first")
        (warning,) = warnings(mine.status, build.NOW)
        assert "not-mounted" in warning and "mount it" in warning
        await mine.create("by hand")
        await until(lambda: len(list(nas.rglob("*.o8b"))) == 2)


async def test_disabled_backups_cause_a_warning(tmp_path: Path) -> None:
    mine = keeper(tmp_path, LocalStore(), enabled=False)
    async with running(mine):
        await until(lambda: mine.key_sync.keys)
        await trio.testing.wait_all_tasks_blocked()
    assert mine.directory.names() == []
    assert "backups are disabled" in warnings(mine.status, build.NOW)[0]


def warnings(report: manager.BackupStatus, now: dt.datetime) -> list[str]:
    return [each.text() for each in manager.backup_problems(report, now)]


async def test_status_and_metrics_report_the_age_and_warn_after_26_hours(tmp_path: Path) -> None:
    recovery_keys.save(tmp_path / "m1" / "pki", [KEY])
    mine = keeper(tmp_path, LocalStore())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(mine.key_sync.run)
        await mine.create("by hand")
        nursery.cancel_scope.cancel()
    for hours, warned in ((25, False), (27, True)):
        now = build.NOW + dt.timedelta(hours=hours)
        assert manager.backup_summary(mine.status, now)["ageSeconds"] == hours * 3600
        assert any("27 h old" in warning for warning in warnings(mine.status, now)) == warned
    assert "\norchestr8_backup_age_seconds 97200\n" in manager.metrics(mine.status, now)


async def test_stopped_master_is_backed_up_with_a_recovery_key(tmp_path: Path) -> None:
    mine = keeper(tmp_path, LocalStore())
    state = build.state()
    run(state, txn(put(config_map("more"))))
    path = create.create_backup_of_stopped_master(
        mine._location,
        Authorities(build.authority()),
        "m1",
        state,
        members={"m1": "10.0.0.1:7443"},
        epoch=0,
        reason="before recover",
        now=build.NOW,
        rng=mine._random,
    )
    assert archive.verify(path, recovery_keys.load(tmp_path / "m1" / "pki")).digest == state.digest()
