"""The assumptions about a lost host that `whatif lose` and the failover forecast share. Pure."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from typing import Any, NamedTuple

from orchestr8 import limits
from orchestr8.api.cluster.node import Node
from orchestr8.master.state.node_absence import is_silent
from orchestr8.store.view import View

# No pod waits longer for a lost node, except by its own toleration.
REST_SECONDS = limits.PATIENT_EVICTION_SECONDS + 30
LONG_AGO_SECONDS = -1e6
MasterRows = Sequence[Mapping[str, Any]]  # as in `orchestr8 master list -o json`


class SimulatedHeartbeats:
    """Heartbeats that arrive from all nodes except those in ``silent_since``. ``seconds`` is the current time."""

    def __init__(self, view: View) -> None:
        self.seconds = 0.0
        silent = (node.metadata.name for node in view.list(Node) if is_silent(node))
        self.silent_since = dict.fromkeys((*silent, ""), LONG_AGO_SECONDS)

    def last_seen(self, node: str) -> float:
        return self.silent_since.get(node, self.seconds)

    def expected_until(self, node: str) -> float:
        return -math.inf


class VotersAfterLoss(NamedTuple):
    """The numbers of voting masters: in total, on the lost hosts, and still connected afterwards."""

    total: int
    lost: int
    remaining: int

    @property
    def loses_quorum(self) -> bool:
        return self.lost > 0 and 2 * self.remaining <= self.total


def voters_of(masters: MasterRows) -> MasterRows:
    return [each for each in masters if each["role"] != "learner"]


def voters_after_loss(view: View, masters: MasterRows, hosts: Collection[str]) -> VotersAfterLoss:
    """Count the voters if the hosts of these nodes or masters were lost."""
    nodes = filter(None, (view.get(Node, "", name) for name in hosts))
    addresses, voters = {each.address for node in nodes for each in node.status.addresses}, voters_of(masters)
    kept = [each for each in voters if each["name"] not in hosts and _host_address(each) not in addresses]
    return VotersAfterLoss(len(voters), len(voters) - len(kept), sum(each.get("connected", True) for each in kept))


def _host_address(master: Mapping[str, Any]) -> str:
    return str(master["address"]).rpartition(":")[0].strip("[]")
