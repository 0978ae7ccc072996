from __future__ import annotations

import math

from hypothesis import given
from hypothesis import strategies as st

from orchestr8.master.controllers.key_queue import KeyQueue
from orchestr8.store.command import Key

A, B = Key("Pod", "default", "a"), Key("Pod", "default", "b")


def taken(table, now):
    keys = []
    while (key := table.pop(now)) is not None:
        keys.append(key)
    return keys


def test_keys_are_popped_once_in_insertion_order():
    table = KeyQueue(0.0)
    for key in (B, A, B):
        table.add(key)
    assert table.next_due() == -math.inf
    assert taken(table, 0.0) == [B, A]
    assert table.next_due() == math.inf


def test_delayed_key_is_due_at_the_requested_time():
    table = KeyQueue(0.0)
    table.add_at(A, 5.0)
    assert (taken(table, 4.9), table.next_due()) == ([], 5.0)
    assert taken(table, 5.0) == [A]


def test_done_cancels_timers_and_the_earliest_timer_wins():
    table = KeyQueue(0.0)
    table.add_at(A, 5.0)
    table.done(A, 1.0)
    assert taken(table, 10.0) == []
    table.add_at(A, 20.0)
    table.add_at(A, 15.0)
    assert taken(table, 16.0) == [A]
    assert taken(table, 30.0) == []


def test_cooldown_delays_only_its_own_key():
    table = KeyQueue(2.0)
    table.done(A, 0.0)
    for key in (A, B, A):
        table.add(key)
    assert taken(table, 1.0) == [B]
    assert taken(table, 2.0) == [A]


def test_key_is_not_due_after_its_cooldown_unless_added_again():
    table = KeyQueue(2.0)
    table.done(A, 0.0)
    assert taken(table, 3.0) == []
    table.add(A)
    assert taken(table, 3.0) == [A]


def test_cancelled_timers_do_not_accumulate():
    table = KeyQueue(0.0)
    for number in range(10_000):
        table.done(A, float(number))
        table.add_at(A, 1e9 + number)
    assert len(table._heap) < 200
    assert table.next_due() < math.inf


@given(st.lists(st.tuples(st.sampled_from([A, B]), st.sampled_from(["wake", "at", "look"]), st.integers(0, 20))))
def test_no_added_key_is_lost(actions):
    table = KeyQueue(3.0)
    owed = set()
    for now, (key, action, at) in enumerate(actions):
        if action == "wake":
            table.add(key)
            owed.add(key)
        elif action == "at":
            table.add_at(key, now + at)
            owed.add(key)
        else:
            for due in taken(table, float(now)):
                table.done(due, float(now))
                owed.discard(due)
    assert owed <= set(taken(table, 1_000.0))


def test_hold_postpones_changes_and_timers_but_does_not_queue_the_key():
    table = KeyQueue(1.0)
    for key in (A, B):
        table.done(key, 0.0)
        table.hold(key, 0.0, 10.0)
    table.add_at(A, 2.0)
    for now in range(10):
        table.add(A)
        assert taken(table, now) == []
    table.add(A)
    assert table.next_due() == 10.0
    assert taken(table, 10.0) == [A]
    assert table.next_due() == math.inf
    table.add(B)
    assert taken(table, 11.0) == [B]


def test_a_quiet_key_skips_a_few_cooldowns_but_a_busy_one_keeps_its_rate():
    table, key = KeyQueue(1.0, burst=3), Key("Service", "default", "web")

    def count_reconciles(start, seconds):
        count = 0
        for step in range(seconds * 16):
            table.add(key)
            if table.pop(now := start + step / 16):
                table.done(key, now)
                count += 1
        return count

    assert [count_reconciles(0, 1), count_reconciles(1, 20), count_reconciles(100, 1)] == [4, 20, 4]
