"""Tests that the replication level finds each planted bug, and that the real code survives the same faults.

The scripted scenarios are also the regression tests of the bugs that the simulation has found.
"""

from __future__ import annotations

import pytest

from tests.simulation.replication import scenarios
from tests.simulation.replication.broken import BUGS
from tests.simulation.replication.run import run
from tests.simulation.replication.scenarios import Scenario, random_faults
from tests.simulation.story import Violation

_ISOLATION = random_faults("isolation")
_CRASHES = random_faults("link cut", "isolation", "power cut", "pause", "slow reports", "slow assignments")
_LAG = random_faults("link cut", "slow reports", "slow assignments")
_DISKS = random_faults("bad disk", "power cut", "link cut", "slow reports", "slow timeout", "slow controller")
_RESTORES = random_faults("restore", "isolation", "cut from masters")
_OPERATOR = random_faults("polite disconnect", "broken handshake", "lost quorum")
LOST, TWO, STALE, STUCK = "lost write", "two writers", "stale copy", "stuck"

# Each search starts at the first seed that currently fails. The remaining seeds allow for changes to the simulation.
CASES = [
    ("takeover by a stale copy", _CRASHES, 3, LOST),
    ("reports of old epochs count", _LAG, 63, STALE),
    ("a grant keeps the peer current", _CRASHES, 0, STUCK),
    ("a takeover keeps the link", random_faults("cut from masters"), 1, STUCK),
    ("current before the resync ends", random_faults("link cut", "broken handshake"), 13, STALE),
    ("current on the secondary's word", _LAG, 78, STALE),
    ("damaged copies stay current", _DISKS, 16, STUCK),
    ("a restore goes unnoticed", _RESTORES, 3, LOST),
    ("a restore keeps the old record", _RESTORES, 6, LOST),
    ("a restore asks only one node", _RESTORES, 72, TWO),
    ("writing alone without a grant", _ISOLATION, 0, LOST),
    ("an old record counts as a grant", _LAG, 0, STALE),
    ("any new record counts as a grant", _ISOLATION, 28, LOST),
    ("a grant outlives a resync", _LAG, 6, STALE),
    ("a deposed primary resumes", _ISOLATION, 2, TWO),
    ("a deposed primary stays up", _ISOLATION, 0, STUCK),
    ("an unverified record is followed", _RESTORES, 8, LOST),
    ("a disk failure is not recorded", _DISKS, 75, LOST),
    ("a lost copy is created empty", random_faults("wipe", "link cut"), 0, STUCK),
    ("an outdated copy connects at once", _OPERATOR, 52, STALE),
    ("an outdated peer is called at once", _OPERATOR, 11, STALE),
    ("pods survive a take-down", _ISOLATION, 2, TWO),
    ("every mount formats", _CRASHES, 0, LOST),
    ("no freeze when the link breaks", _ISOLATION, 0, LOST),
    ("no freeze without data", scenarios.disk_fails_while_the_link_is_breaking, 0, LOST),
    ("the only copy connects as secondary", scenarios.successor_forgets_its_grant, 1, STUCK),
    ("a restarted copy connects at once", scenarios.secondary_restarts_beside_a_frozen_primary, 1, STALE),
    ("an empty copy never connects", scenarios.disk_fails_before_the_first_sync, 1, STUCK),
    ("a returning copy keeps the old link", scenarios.primary_vouches_for_a_secondary_that_has_restarted, 0, STALE),
    ("a returning copy keeps the old link", scenarios.dropped_primary_returns_before_the_promotion, 0, STUCK),
    ("a restarted copy gets only recent blocks", scenarios.secondary_is_restored_from_its_last_moments, 0, LOST),
    ("a restarted copy gets only recent blocks", random_faults("rewind"), 42, STALE),
    ("writes are not counted", scenarios.primary_is_restored_from_a_backup, 0, LOST),
    ("a rewind goes unnoticed", scenarios.only_current_copy_is_restored_from_a_backup, 0, LOST),
    ("a copy keeps its generation", scenarios.secondary_is_restored_from_a_backup, 0, LOST),
    ("a copy keeps its generation", scenarios.secondary_is_restored_from_before_several_reconnects, 0, STUCK),
    ("a broken link keeps its secret", scenarios.primary_is_rolled_back_with_its_memory, 0, LOST),
    ("a rewound host's reports count", scenarios.primary_is_rolled_back_with_its_memory, 0, LOST),
]
_SEEDS = 400
# A restarted copy forgets its generation, which hides these bugs. They matter if its worker is of an earlier release.
_WITH_OLD_PEER = ("the only copy connects as secondary", "a returning copy keeps the old link")


def search(scenario: Scenario, first: int, what: str) -> int | None:
    """Return the first seed with the violation. A stale copy is ignored if the search is for its consequences."""
    for seed in range(first, first + _SEEDS):
        try:
            run(seed, scenario, checks_copies=what == STALE)
        except Violation as violation:
            if str(violation).startswith(what):
                return seed
    return None


@pytest.mark.parametrize(("name", "scenario", "first", "what"), CASES, ids=[f"{case[0]}: {case[3]}" for case in CASES])
def test_simulation_finds_a_planted_bug(
    monkeypatch: pytest.MonkeyPatch, name: str, scenario: Scenario, first: int, what: str
) -> None:
    if name in _WITH_OLD_PEER:
        old_peer = BUGS["a copy keeps its generation"]
        monkeypatch.setattr(old_peer.function, "__code__", old_peer.compile())
    with monkeypatch.context() as patch:
        patch.setattr(BUGS[name].function, "__code__", BUGS[name].compile())
        seed = search(scenario, first, what)
    assert seed is not None, "the simulation no longer notices this bug"
    run(seed, scenario)  # the seed fails only because of the bug


def test_every_planted_bug_has_a_case() -> None:
    assert {case[0] for case in CASES} == set(BUGS)


@pytest.mark.parametrize(
    "scenario",
    [
        scenarios.disk_fails_while_the_link_is_breaking,
        scenarios.successor_forgets_its_grant,
        scenarios.secondary_restarts_beside_a_frozen_primary,
        scenarios.disk_fails_before_the_first_sync,
        scenarios.primary_vouches_for_a_secondary_that_has_restarted,
        scenarios.dropped_primary_returns_before_the_promotion,
        scenarios.secondary_is_restored_from_a_backup,
        scenarios.secondary_is_restored_from_its_last_moments,
        scenarios.secondary_is_restored_from_before_several_reconnects,
        scenarios.secondary_is_rolled_back_with_its_memory,
        scenarios.primary_is_restored_from_a_backup,
        scenarios.primary_is_rolled_back_with_its_memory,
    ],
    ids=lambda scenario: scenario.__name__,
)
def test_volume_recovers_from_a_scripted_race(scenario: Scenario) -> None:
    for seed in range(8):
        assert run(seed, scenario).figures()["recovered"], f"seed {seed} waits for an operator"


def test_a_volume_whose_only_current_copy_was_rewound_waits_and_keeps_the_other_copy() -> None:
    for seed in range(8):
        world = run(seed, scenarios.only_current_copy_is_restored_from_a_backup)
        record, reports = world.masters.state.record, world.masters.state.reports
        rewound, other = world.hosts[record.primary], world.hosts[record.secondary]
        assert (reports[rewound.name].is_rewound, rewound.device.is_primary) == (True, False)
        assert other.disk.state != "Inconsistent" and other.disk.writes > rewound.disk.writes
