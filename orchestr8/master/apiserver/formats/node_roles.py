"""Add the roles ``control-plane`` and ``worker`` to the table of nodes.

They are not stored as labels, because existing workloads may select or avoid those labels, and an upgrade would then
start or delete pods. A node is matched to a master by the name in its certificate, never by anything that it reports.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable

import msgspec

from orchestr8.api.cluster.node import Node, node_row
from orchestr8.api.machinery.columns import Cell
from orchestr8.api.machinery.kind import Kind


def with_node_roles(kind: Kind, is_master: Callable[[str], bool]) -> Kind:
    """Return the kind with which to render a table."""

    def row(node: Node, now: dt.datetime) -> list[Cell]:
        return node_row(node, now, ("control-plane", "worker") if is_master(node.metadata.name) else ("worker",))

    return msgspec.structs.replace(kind, row=row) if kind.cls is Node else kind
