"""A limited number of periodic snapshots covers a week."""

from itertools import pairwise

from orchestr8.worker.agent.host.volumes.disks.thinning import choose_surplus

HOUR, DAY = 3_600, 86_400


def take(times, new):
    for each in new:
        surplus = choose_surplus(times := [*times, each], 120)
        times = [time for index, time in enumerate(times) if index not in surplus]
    return times


def test_gaps_grow_with_age_and_a_burst_cannot_push_out_the_week():
    now = 9 * DAY
    times = take([], range(0, now + 1, 300))
    assert len(times) <= 120 and times[0] <= now - 7 * DAY <= times[1]
    assert all(later - earlier <= max(300, (now - earlier) / 10) for earlier, later in pairwise(times))
    assert times[-13:] == list(range(now - HOUR, now + 1, 300))
    times = take(times, range(now + 1, now + 300))
    assert times[0] <= now - 7 * DAY + 300
    assert all(later - earlier <= max(300, (now - earlier) / 8) for earlier, later in pairwise(times))


def test_a_clock_that_jumps_ahead_expires_only_one():
    assert take([0, 300, 600], [365 * DAY]) == [300, 600, 365 * DAY]
