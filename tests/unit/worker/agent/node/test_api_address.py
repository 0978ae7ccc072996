"""Tests of the master to which the announcing node forwards the API's floating address."""

from __future__ import annotations

import itertools

import trio

from orchestr8.worker.agent.node.api_address import ApiForwarder, Forwarding

LOCAL, SECOND, THIRD = "10.0.0.1", "10.0.0.2", "10.0.0.3"
FORWARDING = Forwarding("10.0.0.100", 6443, dict.fromkeys((SECOND, LOCAL, THIRD), 7443), (LOCAL,))


class Masters:
    """Masters that respond with the given statuses. The others hang."""

    def __init__(self):
        self.statuses, self.requests, self.delays = {}, 0, itertools.repeat(0)

    async def http_get(self, request):
        self.requests += 1
        if request.host not in self.statuses:
            await trio.sleep_forever()
        await trio.sleep(next(self.delays))
        return self.statuses[request.host], ""


async def test_forwarding_follows_the_health_of_the_masters(autojump_clock, nursery):
    masters = Masters()
    forwarder = ApiForwarder(masters, lambda: None)
    nursery.start_soon(forwarder.run)
    assert [port.port for port in forwarder.update(FORWARDING)] == [6443, 7443]
    for statuses, expected in (
        ({LOCAL: 200, SECOND: 200, THIRD: 200}, LOCAL),
        ({LOCAL: 503, THIRD: 200}, THIRD),  # the local master is partitioned
        ({}, THIRD),  # all masters are slow
        ({SECOND: 503}, SECOND),  # there is no quorum
        ({LOCAL: 200, SECOND: 200}, LOCAL),
    ):
        masters.statuses = statuses
        await trio.sleep(5)
        port = forwarder.update(FORWARDING)[0]
        assert (port.backends[0].ip, port.external_local_only) == (expected, expected == LOCAL)

    assert forwarder.update(None) == ()
    await trio.sleep(5)
    masters.requests = 0
    await trio.sleep(60)
    assert masters.requests == 0


async def test_an_overloaded_node_checks_less_often_and_keeps_its_master(autojump_clock, nursery):
    masters, changes = Masters(), []
    masters.statuses, masters.delays = {SECOND: 200, THIRD: 200}, itertools.cycle((0.8, 1.5))
    forwarder = ApiForwarder(masters, lambda: changes.append(trio.current_time()))
    nursery.start_soon(forwarder.run)
    forwarder.update(Forwarding("10.0.0.100", 6443, dict.fromkeys((SECOND, THIRD), 7443), (LOCAL,)))
    await trio.sleep(59)
    assert (changes, masters.requests) == ([], 16)

    masters.delays = itertools.repeat(0.01)
    await trio.sleep_until(69.5)
    del masters.statuses[SECOND]
    await trio.sleep(2)
    assert changes == [71.01]
