from __future__ import annotations

import trio

from orchestr8.util.fair_limiter import FairLimiter


async def hold(limiter, namespace, seconds, order):
    async with limiter.slot(namespace):
        order.append(namespace)
        await trio.sleep(seconds)


async def test_namespaces_take_turns(autojump_clock):
    limiter, order = FairLimiter(1), []
    async with trio.open_nursery() as nursery:
        for namespace in "aaaabbc":
            nursery.start_soon(hold, limiter, namespace, 10, order)
            await trio.sleep(1)
    assert "".join(order) == "aabcaba" and not limiter.is_in_use


async def test_only_a_namespace_without_a_slot_exceeds_the_limit(autojump_clock, nursery):
    limiter, order = FairLimiter(2, overflow_seconds=60), []
    for namespace in "aaabb":
        nursery.start_soon(hold, limiter, namespace, 3600, order)
        await trio.sleep(1)
    assert "".join(order) == "aa"
    await trio.sleep(600)
    assert "".join(order) == "aab"


async def test_cancelled_waiter_and_holder_leave_nothing_behind(autojump_clock):
    limiter, order = FairLimiter(1), []
    with trio.move_on_after(5):
        async with trio.open_nursery() as nursery:
            for namespace in "abb":
                nursery.start_soon(hold, limiter, namespace, 10, order)
    assert len(order) == 1 and not limiter.is_in_use
    await hold(limiter, "c", 0, order)  # a leftover waiter would get the slot, and never free it
