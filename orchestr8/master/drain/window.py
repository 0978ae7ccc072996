"""Decide which hosts the maintenance window reboots. Pure.

The stored drains are the only record of a window: a host reboots once in each opening, and nothing follows a failure.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence

from orchestr8.api.cluster.drain import DrainParameters
from orchestr8.api.cluster.maintenance_settings import MaintenanceSettings, next_opening
from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery.conditions import has_condition
from orchestr8.api.operation import SUCCEEDED
from orchestr8.api.well_known import REBOOT_REQUIRED
from orchestr8.master.drain import hosts
from orchestr8.master.drain.records import stored_drains
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.state.master_host import MasterHost
from orchestr8.store.view import View
from orchestr8.util.clock import past_time

_TIMEOUT_SECONDS = 900.0  # for each host's drain, and again for its reboot


def maintenance_settings(view: View) -> MaintenanceSettings:
    return cluster_settings(view).spec.maintenance


def open_since(view: View, now: dt.datetime) -> dt.datetime | None:
    """Return when the window has opened, or None if it is closed or off."""
    opening = next_opening(maintenance_settings(view), now)
    return opening.start if opening is not None and opening.start <= now else None


def skip_reason(node: Node) -> str:
    """Return why the window leaves a node alone, or ""."""
    if not has_condition(node, REBOOT_REQUIRED):
        return "it needs no reboot"
    return "it is cordoned" if node.spec.unschedulable else ""


def master_skip_reason(
    view: View, now: dt.datetime, name: str, host: MasterHost | None, masters: Sequence[hosts.Master]
) -> str:
    """Return why the window leaves a master without a worker alone, or "". ``host`` is None if it is not responding."""
    if open_since(view, now) is None:
        return "the maintenance window has closed"
    if host is not None and (host.obstacle or not host.reason):
        return host.obstacle or "it needs no reboot"
    return hosts.lack_of_voters(name, hosts.voter_names(masters))


def tried_hosts(view: View, now: dt.datetime) -> set[str] | None:
    """Return the hosts that have had their turn in this opening, or None if the window must not start a drain now.

    A node that was skipped gets another turn, because its cordon may have been brief, such as that of another drain.
    """
    if (since := open_since(view, now)) is None:
        return None
    tried: set[str] = set()
    for operation, options in stored_drains(view):
        if options.reboot and not operation.is_finished:
            return None
        if options.window is not None and past_time(operation.status.updated_at or now, now) >= since:
            if operation.status.phase != SUCCEEDED:
                return None
            if options.window >= since:
                tried.update(name for name in options.nodes if view.get(Node, "", name) is None)
                tried.update((operation.status.result or {}).get("rebooted", ()))
    return tried


def due_drain(view: View, now: dt.datetime, masters: Sequence[str] = ()) -> DrainParameters | None:
    """Return the drain that the leader should start now, if any. ``masters`` have no worker and need a reboot."""
    if (tried := tried_hosts(view, now)) is None:
        return None
    names = (*(node.metadata.name for node in view.list(Node) if not skip_reason(node)), *masters)
    if not (names := tuple(name for name in names if name not in tried)):
        return None
    settings = maintenance_settings(view)
    return DrainParameters(
        nodes=names,
        reboot=True,
        force=settings.force,
        delete_empty_dir_data=settings.delete_empty_dir_data,
        timeout_seconds=_TIMEOUT_SECONDS,
        window=open_since(view, now),
    )
