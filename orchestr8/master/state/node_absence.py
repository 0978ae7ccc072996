"""Tell whether a node is absent, and whether that is planned. Pure."""

from __future__ import annotations

import datetime as dt

from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.well_known import REBOOTS_FROM

RESTART_TIMEOUT = dt.timedelta(minutes=15)  # as long as `drain --reboot` waits


def is_silent(node: Node) -> bool:
    """Return whether the node sends no heartbeats, in which case its other conditions are out of date."""
    ready = find_condition(node, "Ready")
    return ready is not None and ready.status == "Unknown"


def is_rebooting(node: Node, now: dt.datetime) -> bool:
    """Return whether the node was drained for a reboot and is not yet overdue."""
    ready = find_condition(node, "Ready")
    down_since = ready.last_transition_time if ready is not None and not node.is_ready else None
    return REBOOTS_FROM in node.metadata.annotations and now - (down_since or now) < RESTART_TIMEOUT
