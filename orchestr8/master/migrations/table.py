"""The migrations in the order in which they apply, and the writes that they need. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Any

from orchestr8.api.meta import controller_of
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.master.migrations import (
    m01_caddy_configuration,
    m02_stale_volume_copies,
    m03_source_records,
    m04_source_secret_fields,
    m05_channel_owners,
    m06_operation_status,
    m07_release_state,
    m08_traefik_entry_points,
    m09_database_scripts,
)
from orchestr8.master.migrations.migration import Migration
from orchestr8.master.state.batches import TransactionStep, put
from orchestr8.store.command import Compare, Delete, Put
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import View

MIGRATIONS = (
    m01_caddy_configuration.MIGRATION,
    m02_stale_volume_copies.MIGRATION,
    m03_source_records.MIGRATION,
    m04_source_secret_fields.MIGRATION,
    m05_channel_owners.MIGRATION,
    m06_operation_status.MIGRATION,
    m07_release_state.MIGRATION,
    m08_traefik_entry_points.MIGRATION,
    m09_database_scripts.MIGRATION,
)


def convert_request(kind: str, obj: Any, view: View) -> Any:
    """Return the object of a request in today's shape, in case it comes from an export or the history."""
    return _convert(obj, (each for each in _due(view) if each.is_exported and kind in each.kinds), view)


def is_any_waiting(view: View) -> bool:
    """Return whether a migration waits until the upgrade can no longer be rolled back."""
    return len(_due(view)) < len(MIGRATIONS)


def pending_steps(view: View) -> list[TransactionStep]:
    """Return the writes that the stored objects need. An owner and its dependents share a step.

    The writes keep each object's generation, because its controller has nothing to do.
    """
    due = _due(view)
    by_owner: dict[tuple[str, str], list[tuple[StoredObject, Put | Delete]]] = defaultdict(list)
    for kind in dict.fromkeys(kind for each in due for kind in each.kinds):
        markers = [(each.marker.encode(), each) for each in due if kind in each.kinds]
        for stored in view.stored_list(kind):
            if not (matching := [each for marker, each in markers if marker in stored.json]):
                continue
            with ErrorBoundary("a migration", key=stored.key):
                if (converted := _convert(obj := stored.obj, matching, view)) != obj:
                    write = Delete(stored.key) if converted is None else put(converted)
                    by_owner[stored.namespace, (controller_of(obj) or obj.metadata).uid].append((stored, write))
    return [
        TransactionStep(tuple(Compare(each.key, each.revision) for each, _ in group), tuple(each for _, each in group))
        for group in by_owner.values()
    ]


def _due(view: View) -> list[Migration]:
    return [each for each in MIGRATIONS if each.level <= view.level]


def _convert(obj: Any, migrations: Iterable[Migration], view: View) -> Any:
    for migration in migrations:
        if (obj := migration.convert(obj, view)) is None:
            break
    return obj
