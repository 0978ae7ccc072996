"""The ledger's bounds, its compressed pages and its memory use."""

import json
import random
import tracemalloc

import pytest

from orchestr8.master.history.entry import HistoryEntry
from orchestr8.master.history.ledger import REVISION_BOUNDS, Bounds, Ledger
from orchestr8.master.history.pages import PagedEntries
from orchestr8.store.command import Key
from tests.support.apiserver import samples
from tests.support.seeds import seeds


def test_ledger_is_bounded_and_a_busy_object_evicts_only_its_own_entries():
    rng, bounds = (
        random.Random(1),
        Bounds(entries=40, size_bytes=9_000, entries_per_object=5, bytes_per_object=1_500),
    )
    ledger, owner = Ledger(bounds), Key("Job", "a", "j")
    ledger.add(precious := HistoryEntry(1, 0, Key("Secret", "a", "precious"), "Deleted", before=b"{}"))
    for revision in range(2, 200):
        ledger.add(HistoryEntry(revision, 0, Key("ConfigMap", "a", "busy"), "Updated", after=bytes(rng.randrange(600))))
    assert next(iter(ledger)) == precious
    for revision in range(200, 1_000):
        key = Key("Pod", "a", str(rng.randrange(30)))
        ledger.add(HistoryEntry(revision, revision, key, "Updated", owner=owner, after=bytes(rng.randrange(300))))
        kept = list(ledger)
        assert kept[-1].revision == revision and len(kept) <= 40 and len(ledger.of(key)) <= 5
        assert ledger.size_bytes == sum(each.size_bytes for each in kept) <= 9_000
        assert ledger.owned_by(hash(owner)) == {hash(each.key) for each in kept if each.owner}
    assert ledger.is_full

    halves = Ledger(bounds)
    halves.merge(kept[::2])
    halves.merge(kept)
    assert list(halves) == kept
    assert ledger.expire_some(1_000)
    assert (list(ledger), ledger.size_bytes, ledger.owned_by(hash(owner))) == ([], 0, set())


def test_a_busy_namespace_leaves_half_of_the_history_to_the_others():
    ledger = Ledger(Bounds(entries=10, size_bytes=9_000, entries_per_object=5, bytes_per_object=1_500))
    for revision in range(100):
        ledger.add(
            HistoryEntry(
                revision, 1_000 * revision, Key("Pod", "calm" if revision < 8 else "busy", str(revision)), "Placed"
            )
        )
    assert [each.revision for each in ledger] == [3, 4, 5, 6, 7, 95, 96, 97, 98, 99]
    assert ledger.complete_since.timestamp() == 95


@pytest.mark.parametrize("seed", seeds(4))
def test_pages_behave_like_a_sorted_map(seed):
    rng, pages, expected = random.Random(seed), PagedEntries(), {}
    for step in range(1_500):
        revision = rng.randrange(300)
        assert (revision in pages) == (revision in expected)
        if step % 50 == 0:
            after, until = sorted(rng.sample(range(-1, 301), 2))
            earlier = pages.between(after, until, newest_first=True)
            then = [expected[each] for each in sorted(expected, reverse=True) if after < each <= until]
        elif step % 50 == 49:
            assert list(earlier) == then
            assert pages.first_revision == min(expected)
        elif revision in expected:
            assert pages.pop(revision) == expected.pop(revision)
        else:
            body = bytes(rng.choice([10, 10, 9_000, 20_000, 70_000]))
            entry = expected[revision] = HistoryEntry(revision, step, Key("Pod", "a", "b"), "Updated", after=body)
            pages.add(entry, entry.size_bytes)
    while older := pages.some_older_than(1_300):
        for entry in older:
            pages.pop(entry.revision)
    assert list(pages.between(-1, 300)) == [each for _, each in sorted(expected.items()) if each.unix_millis >= 1_300]


def test_entries_need_much_less_memory_than_their_objects():
    rng, document = random.Random(1), samples.deployment("web", 1)
    template = json.dumps(document).encode()
    tracemalloc.start()
    try:
        ledger = Ledger(REVISION_BOUNDS)
        for revision in range(6_000):
            name = rng.randbytes(8).hex()
            body = template.replace(b"web", name.encode())
            ledger.add(HistoryEntry(revision, 0, Key("Deployment", "a", name), "Updated", before=body, after=body))
        used_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert used_bytes < ledger.size_bytes / 3


@pytest.mark.parametrize(("objects", "size"), [(1, 10), (1, 500_000), (100, 500_000)])
def test_slow_flood_keeps_the_version_from_before_it(objects, size):
    ledger, start = Ledger(REVISION_BOUNDS), 10**12

    def change(revision, millis, name, before):
        key = Key("ConfigMap", "shop", str(name))
        ledger.add(ledger.linked(HistoryEntry(revision, start + millis, key, "Updated", "editor", before=before)))

    for name in range(objects):
        change(name, -86_400_000, name, b"")
    change(1_000, 0, 0, b"wanted")
    for step in range(1, 150):
        change(1_000 + step, step * 301_000, step % objects, bytes(size))
    kept = [each.before for each in ledger if each.before]
    assert len(kept) < 150 and kept[0] == b"wanted"
