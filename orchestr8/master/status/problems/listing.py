"""List every problem that can be derived from the cluster's state. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Iterable

from orchestr8.master.clones.record import all_copies
from orchestr8.master.status.problems import (
    applications,
    backup_target,
    builds,
    cluster,
    dns01,
    failed_writes,
    gateways,
    loaded_images,
    logins,
    maintenance,
    newer_images,
    nodes,
    notifications,
    proxies,
    releases,
    sources,
    stale,
    store_usage,
    upgrade,
    workloads,
)
from orchestr8.master.storage.health import (
    availability,
    backups,
    deleted_claims,
    growth,
    layout,
    replication,
    restore_points,
    unprotected,
)
from orchestr8.problems import Problem
from orchestr8.store.view import View

# In display order: causes come before their consequences.
_FINDERS: tuple[Callable[[View, dt.datetime], Iterable[Problem]], ...] = (
    upgrade.upgrade_problems,
    nodes.node_problems,
    availability.data_problems,
    deleted_claims.terminating_claims,
    growth.growth_problems,
    restore_points.deleted_restore_points,
    workloads.failed_images,
    loaded_images.loaded_image_problems,
    workloads.unserved_addresses,
    store_usage.large_namespaces,
    releases.stopped_applications,
    releases.down_sites,
    releases.failed_updates,
    releases.unchecked_images,
    builds.waiting_builds,
    failed_writes.failed_writes,
    workloads.pending_claims,
    cluster.cluster_problems,
    workloads.stuck_rollouts,
    workloads.failed_jobs,
    replication.replication_problems,
    backups.backup_problems,
    backup_target.lock_problems,
    unprotected.unprotected_problems,
    layout.layout_problems,
    sources.failing_sources,
    logins.expiring_logins,
    proxies.nodes_without_haproxy,
    gateways.unserved_gateways,
    dns01.dns01_problems,
    proxies.expiring_certificates,
    notifications.failing_channels,
    maintenance.maintenance_problems,
    stale.unused_images,
    newer_images.newer_images,
)


def state_problems(view: View, now: dt.datetime) -> list[Problem]:
    found = applications.with_application_health(view, [each for find in _FINDERS for each in find(view, now)])
    if copies := {each.name for each in all_copies(view) if each.rehearsal}:  # their releases report their failures
        found = [each for each in found if each.subject.namespace not in copies]
    # Unavailable data cannot be backed up, and its own problem already gives the age of the backup.
    reasons = (availability.NODE_DOWN, availability.DATA_MISSING, replication.WAITING)
    unavailable = {each.hurts for each in found if each.reason in reasons}
    return [each for each in found if not (each.reason in backups.REASONS and each.hurts in unavailable)]
