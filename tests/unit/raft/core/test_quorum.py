"""Tests of the error when there is no leader: it names the unreachable masters and the fix."""

from __future__ import annotations

import pytest

from orchestr8.errors import NoQuorum
from orchestr8.raft.core.quorum import no_leader_error

FIVE = ("m1", "m2", "m3", "m4", "m5")


@pytest.mark.parametrize(
    ("voters", "reachable", "output"),
    [
        (("m1", "m2", "m3"), (), "no quorum: m1 cannot reach m2, m3; nothing was done; what to do: start them"),
        (("m1", "m2"), (), "no quorum: m1 cannot reach m2;"),
        (FIVE, ("m4",), "no quorum: m1 can reach m4 but not m2, m3, m5;"),
        (FIVE, ("m4", "m9"), "no quorum: m1 can reach m4 but not m2, m3, m5;"),
    ],
)
def test_no_quorum_error_names_the_unreachable_masters(voters, reachable, output) -> None:
    error = no_leader_error("m1", voters, reachable, "nothing was done")
    assert isinstance(error, NoQuorum)
    assert error.message.startswith(output) and error.message.endswith("orchestr8 master recover")


@pytest.mark.parametrize("reachable", [("m2",), ("m2", "m3")])
def test_reachable_majority_without_a_leader_does_not_suggest_recover(reachable) -> None:
    error = no_leader_error("m1", ("m1", "m2", "m3"), reachable, "nothing was done")
    assert not isinstance(error, NoQuorum)
    assert error.message.startswith("no leader: m1 can reach m2") and "recover" not in error.message
