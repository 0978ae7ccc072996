"""Tests that real traffic among nine pods matches a naive interpretation of the policies.

Each case is probed on two ports, over TCP and UDP, and over IPv4 and IPv6. The cases come from Kubernetes' own
NetworkPolicy tests.
"""

from __future__ import annotations

import pytest

from tests.cluster.policy.conftest import Nine
from tests.support.cluster.policy.truth_table import CASES, at


@pytest.mark.parametrize("case", CASES)
def test_connectivity_matches_the_policies(nine: Nine, case: str) -> None:
    nine.apply(*CASES[case])
    assert nine.mismatches() == []


def test_truth_table_detects_a_missing_rule(nine: Nine) -> None:
    nine.apply(at())
    nine.lab["w1"].run(["nft", "flush", "chain", "inet", "o8policy", "c_ingress"])
    assert any("got through" in line for line in nine.mismatches())
    nine.load()
    assert nine.mismatches() == [], "the next sync must restore the rule"
