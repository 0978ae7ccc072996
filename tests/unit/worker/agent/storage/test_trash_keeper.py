import datetime as dt
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock

import trio

from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.core.events import EventReport, PurgedData
from orchestr8.api.storage.trash_entry import DELETED, TrashOrigin
from orchestr8.worker.agent.storage.trash_keeper import TRASH_CHECK_SECONDS, TrashKeeper
from tests.fakes.trash import FakeTrash

DAY = 86_400


def trash_of(**ages):
    """Return a trash with claims of these ages. According to the wall clock, all were deleted decades ago."""
    trash = FakeTrash()
    trash.now = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)
    for name, age in ages.items():
        trash.add(b"", TrashOrigin(volume=name, reason=DELETED, namespace="shop", claim=name))
        entry = list(trash.kept)[-1]
        trash.ages[entry] = age
        if name == "pinned":
            trash.pinned.add(entry)
    return trash


def claims(trash):
    return {entry.origin.claim for entry, _ in trash.kept.values()}


def keeper_of(trash, events, **settings):
    outbox = SimpleNamespace(event=lambda *report: events.append(EventReport(*report)))
    volumes = SimpleNamespace(trash=trash, opened=lambda export: nullcontext(volumes))
    return TrashKeeper(volumes, "w1", outbox, lambda: NodeSettings(**settings))


async def test_entries_expire_after_seven_days_of_running_time_unless_pinned(autojump_clock, nursery):
    trash = trash_of(new=0, older=3 * DAY, pinned=0)
    nursery.start_soon(keeper_of(trash, []).run)
    await trio.sleep(4 * DAY - 1)
    assert claims(trash) == {"new", "older", "pinned"}
    await trio.sleep(3 * DAY)
    assert claims(trash) == {"new", "pinned"}
    await trio.sleep(2)
    assert claims(trash) == {"pinned"}


async def test_the_retention_is_a_setting(autojump_clock, nursery):
    trash, events = trash_of(new=0), []
    (entry,) = trash.kept
    nursery.start_soon(keeper_of(trash, events, volume_trash_retention="1h").run)
    await trio.sleep(3600 + TRASH_CHECK_SECONDS)
    assert not claims(trash)
    assert [(each.reason, each.purged) for each in events] == [
        ("DataPurged", PurgedData("trash", entry, "shop", "new"))
    ]


async def test_entries_on_an_export_age_by_whole_intervals_whichever_node_is_asked():
    trash, params = trash_of(new=0), {"export": {"server": "nas", "path": "/"}}
    for _ in range(7):  # the first pass only notices the entry
        assert claims(trash) == {"new"}
        await keeper_of(trash, [], volume_trash_retention="1h").service.streams["trash.expire"](
            None, params, AsyncMock()
        )
    assert not claims(trash)


async def test_pressure_evicts_the_oldest_entry_first_and_never_a_pinned_one():
    trash, events = trash_of(new=0, old=DAY, pinned=2 * DAY), []
    keeper = keeper_of(trash, events)
    assert await keeper.find_redundant("") is None
    assert await keeper.find_only_copy("/elsewhere", 1, counts_inodes=True) is None
    assert await keeper.evict(await keeper.find_only_copy("", 1, counts_inodes=True))
    assert claims(trash) == {"new", "pinned"}
    assert events[0].purged.name == "old"
    assert events[0].message.endswith("claim shop/old was removed from the trash; it had no backup")
    assert await keeper.evict(await keeper.find_only_copy("", 1, counts_inodes=True))
    assert await keeper.find_only_copy("", 1, counts_inodes=True) is None
    assert claims(trash) == {"pinned"}
