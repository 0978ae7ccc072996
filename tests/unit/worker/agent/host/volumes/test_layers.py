"""Tests of the choice of seeds to merge."""

from __future__ import annotations

from orchestr8.worker.agent.host.volumes.disks.layers import SEEDS_MAX, Layer, choose_absorbed

MIB = 1 << 20


def test_only_a_large_and_mostly_dead_seed_leaves_a_short_chain() -> None:
    dead, used, small = Layer(400 * MIB, 1000 * MIB, 1), Layer(600 * MIB, 1000 * MIB, 2), Layer(0, 5 * MIB, 3)
    assert choose_absorbed([dead, used, small], 2000 * MIB) == [dead]


def test_chain_stays_short_and_each_change_moves_only_a_few_times() -> None:
    chain, moved_bytes, change_bytes = [Layer(10_000 * MIB, 10_000 * MIB, 1)], 0, 10 * MIB
    for device in range(2, 202):
        absorbed = choose_absorbed(chain, change_bytes)
        moved_bytes += (size_bytes := sum(each.live_bytes for each in absorbed))
        chain = [each for each in chain if each not in absorbed]
        chain.append(Layer(size_bytes + change_bytes, size_bytes + change_bytes, device))
        assert len(chain) <= SEEDS_MAX and chain[0].device == 1
    assert moved_bytes < 4 * 200 * change_bytes
