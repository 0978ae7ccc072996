"""StorageVersionMigration: a request to rewrite all objects of a resource in its current storage version.

Source: the Kubernetes API reference, storagemigration.k8s.io/v1.
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.fields import ApiStruct, about, always, empty
from orchestr8.api.machinery.columns import NAME, Cell, Column
from orchestr8.api.machinery.conditions import has_condition
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.meta import Condition, Object, ObjectMeta
from orchestr8.api.validation import syntax
from orchestr8.api.validation.common import check_conditions, check_text, check_unchanged
from orchestr8.api.validation.field_errors import FieldErrors

RUNNING, SUCCEEDED, FAILED = "Running", "Succeeded", "Failed"


class GroupResource(ApiStruct, frozen=True, kw_only=True):
    """A GroupResource names a resource without its version."""

    group: Annotated[str, about("API group; empty for the core group.")] = always("")
    resource: Annotated[str, about("Plural resource name, such as secrets.")] = always("")


class StorageVersionMigrationSpec(ApiStruct, frozen=True, kw_only=True):
    """StorageVersionMigrationSpec specifies the resource to migrate."""

    resource: Annotated[GroupResource, about("The resource whose objects are rewritten.")] = empty(GroupResource)


class StorageVersionMigrationStatus(ApiStruct, frozen=True, kw_only=True):
    """StorageVersionMigrationStatus reports the progress of a migration."""

    conditions: Annotated[tuple[Condition, ...], about("Running, then Succeeded or Failed.", merge_key="type")] = ()
    resource_version: Annotated[
        str | None, about("Resource version at the start of the migration. Later writes need no migration.")
    ] = None


class StorageVersionMigration(Object, frozen=True, kw_only=True):
    """A StorageVersionMigration requests that all objects of a resource be rewritten in its storage version."""

    api_version: str = always("storagemigration.k8s.io/v1")
    kind: str = always("StorageVersionMigration")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[StorageVersionMigrationSpec, about("Desired state.")] = empty(StorageVersionMigrationSpec)
    status: Annotated[StorageVersionMigrationStatus, about("Observed state. Set by the system, not by users.")] = empty(
        StorageVersionMigrationStatus
    )


def check_migration(errors: FieldErrors, migration: StorageVersionMigration) -> None:
    resource, revision = migration.spec.resource, migration.status.resource_version
    check_text(errors, "spec.resource.resource", resource.resource, syntax.label_1035)
    check_text(errors, "spec.resource.group", resource.group, syntax.subdomain, optional=True)
    check_conditions(errors, "status.conditions", migration.status.conditions)
    if revision is not None and not (revision.isascii() and revision.isdecimal() and len(revision) < 20):
        errors.invalid("status.resourceVersion", revision, "must be a resourceVersion")
    if sum(has_condition(migration, each) for each in (RUNNING, SUCCEEDED, FAILED)) > 1:
        errors.forbidden("status.conditions", "only one of Running, Succeeded and Failed may be true")


def check_migration_update(errors: FieldErrors, old: StorageVersionMigration, new: StorageVersionMigration) -> None:
    check_unchanged(errors, {"spec": (old.spec, new.spec)})
    if old.status.resource_version is not None:
        check_unchanged(errors, {"status.resourceVersion": (old.status.resource_version, new.status.resource_version)})
    for final_condition in (SUCCEEDED, FAILED):
        if has_condition(old, final_condition) and not has_condition(new, final_condition):
            errors.forbidden("status.conditions", f"{final_condition} cannot be unset once it is true")


def _migration_row(migration: StorageVersionMigration, now: dt.datetime) -> list[Cell]:
    resource = migration.spec.resource
    return [migration.metadata.name, f"{resource.resource}.{resource.group}".removesuffix(".")]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=StorageVersionMigration,
        level=2,
        namespaced=False,
        subresources=(STATUS,),
        validate=check_migration,
        validate_update=check_migration_update,
        columns=(NAME, Column("Resource", "The resource whose objects are rewritten.")),
        row=_migration_row,
    ),
)
