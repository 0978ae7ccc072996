"""Tests of the master addresses that a worker tries, including after masters move."""

from __future__ import annotations

import random

import pytest

from orchestr8.worker.agent.masters.link import MasterAddresses, load_addresses


def book(*configured: str, learned: tuple[str, ...] = (), seed: int = 1) -> MasterAddresses:
    return MasterAddresses(configured, learned, random.Random(seed))


def tried(book: MasterAddresses) -> set[str]:
    return {book.current, *book.others}


@pytest.mark.parametrize("seed", range(5))
def test_all_masters_may_move_one_after_another_while_the_worker_is_up_or_down(seed: int) -> None:
    known, masters = book("a:1", "b:1", "c:1", seed=seed), ["a:1", "b:1", "c:1"]
    for place in range(3):
        masters[place] = masters[place].replace(":1", ":2")
        assert known.update(masters)
        restarted = book("a:1", "b:1", "c:1", learned=load_addresses(known.dump()), seed=seed)
        assert tried(restarted) >= set(masters)
    assert tried(known) >= {"a:2", "b:2", "c:2"}


def test_what_the_settings_name_is_tried_for_ever() -> None:
    known = book("a:1")
    known.update(["b:1", "c:1"])
    assert tried(known) == {"a:1", "b:1", "c:1"}
    known.update(["b:1"])
    assert tried(known) == {"a:1", "b:1"}


def test_the_master_in_use_stays_first_until_it_is_passed_over() -> None:
    known = book("a:1", "b:1")
    here = known.current
    known.update(["x:1", "y:1"])
    assert known.current == here
    known.move_current_last()
    assert known.current != here and known.others[-1] == here
    known.prefer(here)
    assert known.current == here


@pytest.mark.parametrize("said", [None, [], {}, 7, [None, 3], [""], ["a" * 300]])
def test_nonsense_is_no_news(said: object) -> None:
    known = book("a:1")
    assert not known.update(said) and tried(known) == {"a:1"}


def test_the_same_again_is_no_news() -> None:
    known = book("a:1")
    assert known.update(["a:1", "b:1"])
    assert not known.update(["b:1", "a:1"])


@pytest.mark.parametrize("data", [None, b"", b"{", b"\xff", b'{"a": 1}'])
def test_a_file_that_cannot_be_read_leaves_the_settings(data: bytes | None) -> None:
    assert load_addresses(data) == ()
