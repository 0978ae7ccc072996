"""Tests of the master addresses that a worker tries, including after masters move."""

from __future__ import annotations

import random

import pytest

from orchestr8.worker.agent.masters.link import MasterAddresses, load_addresses
from tests.support.seeds import seeds


def book(*configured: str, learned: tuple[str, ...] = (), seed: int = 1) -> MasterAddresses:
    return MasterAddresses(configured, learned, random.Random(seed))


def tried(book: MasterAddresses) -> set[str]:
    return {book.current, *book.others}


@pytest.mark.parametrize("seed", seeds(5))
def test_worker_tracks_masters_that_move_one_by_one(seed: int) -> None:
    known, masters = book("a:1", "b:1", "c:1", seed=seed), ["a:1", "b:1", "c:1"]
    for place in range(3):
        masters[place] = masters[place].replace(":1", ":2")
        assert known.update(masters)
        restarted = book("a:1", "b:1", "c:1", learned=load_addresses(known.dump()), seed=seed)
        assert tried(restarted) >= set(masters)
    assert tried(known) >= {"a:2", "b:2", "c:2"}


def test_configured_addresses_are_always_tried() -> None:
    known = book("a:1")
    known.update(["b:1", "c:1"])
    assert tried(known) == {"a:1", "b:1", "c:1"}
    known.update(["b:1"])
    assert tried(known) == {"a:1", "b:1"}


def test_current_master_stays_first_until_moved_last() -> None:
    known = book("a:1", "b:1")
    here = known.current
    known.update(["x:1", "y:1"])
    assert known.current == here
    known.move_current_last()
    assert known.current != here and known.others[-1] == here
    known.prefer(here)
    assert known.current == here


@pytest.mark.parametrize("output", [None, [], {}, 7, [None, 3], [""], ["a" * 300]])
def test_invalid_address_list_is_ignored(output: object) -> None:
    known = book("a:1")
    assert not known.update(output) and tried(known) == {"a:1"}


def test_same_addresses_are_not_a_change() -> None:
    known = book("a:1")
    assert known.update(["a:1", "b:1"])
    assert not known.update(["b:1", "a:1"])


@pytest.mark.parametrize("data", [None, b"", b"{", b"\xff", b'{"a": 1}'])
def test_corrupt_file_yields_no_learned_addresses(data: bytes | None) -> None:
    assert load_addresses(data) == ()
