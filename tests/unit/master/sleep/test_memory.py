"""Which applications wake, wait or make room."""

from __future__ import annotations

from orchestr8.limits import MIB
from orchestr8.master.sleep.memory import HEADROOM_BYTES, Sleeper, plan_memory


def apps(names, node="w1", mib=100):
    return [Sleeper(("default", name), node, mib * MIB) for name in names]


def plan(free_mib, *, queued=(), starting=(), stopping=(), idle=(), is_crowded=False):
    spare = {node: HEADROOM_BYTES + each * MIB for node, each in free_mib.items()}
    result = plan_memory(spare, queued=queued, starting=starting, stopping=stopping, idle=idle, is_crowded=is_crowded)
    return tuple("".join(each.key[1] for each in part) for part in result)


def test_with_enough_memory_only_the_number_of_starts_is_limited():
    assert plan({"w1": 9000}, queued=apps("abcdef"), starting=apps("z"), idle=apps("x")) == ("abc", "", "")


def test_the_longest_idle_ones_make_room_for_the_longest_waiting_ones():
    assert plan({"w1": 150}, queued=apps("abc"), idle=apps("xyz")) == ("a", "bc", "xy")


def test_memory_that_is_about_to_be_taken_or_returned_counts():
    assert plan({"w1": 150}, queued=apps("a"), starting=apps("s"), idle=apps("x")) == ("", "a", "x")
    assert plan({"w1": 50}, queued=apps("a"), stopping=apps("s"), idle=apps("x")) == ("", "a", "")


def test_a_small_application_does_not_overtake_a_large_one_on_its_node():
    queued = [*apps("a", mib=900), *apps("b"), *apps("c", "w2")]
    assert plan({"w1": 500, "w2": 500}, queued=queued, idle=apps("x", "w2")) == ("c", "ab", "")


def test_an_application_without_a_volume_goes_where_there_is_room():
    assert plan({"w1": 0, "w2": 250}, queued=apps("abc", "")) == ("ab", "c", "")


def test_a_silent_node_delays_no_wake():
    assert plan({"w1": 0}, queued=apps("a", "w2")) == ("a", "", "")


def test_idle_ones_also_yield_to_pods_that_do_not_sleep():
    assert plan({"w1": -150}, idle=apps("xyz")) == ("", "", "xy")
    assert plan({"w1": 9000}, idle=apps("xyz"), is_crowded=True) == ("", "", "x")
    assert plan({"w1": 9000}, idle=apps("yz"), stopping=apps("x"), is_crowded=True) == ("", "", "")
