"""Tests of when `master init` and `join` start a role, and when a new master counts as ready."""

from __future__ import annotations

from pathlib import Path

import pytest

from orchestr8.cli.hosts.local import installation, starting, units
from orchestr8.cli.hosts.setup import roles
from orchestr8.cli.output.failures import Failure
from orchestr8.release import tree


@pytest.mark.parametrize(
    ("asked", "from_file", "systemd", "own_places", "starts"),
    [
        (None, True, True, False, True),
        (None, False, True, False, False),
        (None, True, False, False, False),
        (None, True, True, True, False),
        (False, True, True, False, False),
        (True, False, True, True, True),
    ],
)
def test_only_the_release_binary_starts_a_role_by_default(monkeypatch, asked, from_file, systemd, own_places, starts):
    monkeypatch.setattr(tree, "running_tree", lambda: Path("/tree") if from_file else None)
    monkeypatch.setattr(units, "is_systemd_running", lambda: systemd)
    assert installation.will_start(asked, has_custom_paths=own_places) is starts


@pytest.mark.parametrize(
    ("states", "outcome"),
    [
        (["active running success 0 17", "deactivating stop success 0 17", "active running success 0"], "active"),
        ([*(f"activating auto-restart timeout {n}" for n in range(9)), "active running success 9"], "active"),
        ([*["activating auto-restart exit-code 0"] * 9, "active running success 1"], "active"),
        ([f"activating auto-restart exit-code {n}" for n in range(3)], "failed"),
        (["activating start success 0 17", "inactive dead success 0"], "failed"),
    ],
    ids=["restart", "slow host", "one crash", "crash loop", "stopped"],
)
def test_start_waits_for_an_activating_unit_unless_it_keeps_crashing(states, outcome):
    start, keys = starting.UnitStart(), ("ActiveState", "SubState", "Result", "NRestarts", "Job")
    judged = [start.classify(dict(zip(keys, state.split(), strict=False))) for state in states]
    assert judged == ["starting"] * (len(states) - 1) + [outcome]


def test_start_without_systemd_is_rejected(monkeypatch):
    monkeypatch.setattr(units, "is_systemd_running", lambda: False)
    with pytest.raises(Failure, match="systemd is not running"):
        installation.will_start(True, has_custom_paths=False)


@pytest.mark.parametrize(
    ("own_role", "connected", "quorum", "must_vote", "awaited"),
    [
        ("voter", "m1 m2", True, True, ""),
        ("voter", "m2", False, True, ""),
        ("voter", "m1 m2", False, True, "the masters are electing a leader"),
        ("learner", "m1 m2 m3", True, True, "master m2 is catching up"),
        ("learner", "m1 m2 m3", True, False, ""),
        ("learner", "m2", False, False, "master m2 is catching up"),
    ],
)
def test_new_master_does_not_wait_for_a_quorum_of_absent_masters(own_role, connected, quorum, must_vote, awaited):
    masters = [
        {"name": name, "role": own_role if name == "m2" else "voter", "connected": name in connected}
        for name in ("m1", "m2", "m3")
    ]
    assert roles.new_master_wait_reason("m2", {"masters": masters, "quorum": quorum}, must_vote=must_vote) == awaited
