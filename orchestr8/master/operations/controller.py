"""Install the definitions of Operation and Application and their roles, and delete finished operations. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from typing import Any

import msgspec

from orchestr8.api import application
from orchestr8.api.access.rbac import ClusterRole
from orchestr8.api.application_definition import application_definition
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.api.meta import annotation_number
from orchestr8.api.operation import GROUP, PARAMETERS, PLURAL, STORED_KIND, Operation
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.cluster.bundled_definitions import INSTALLED, aggregated_role, definition_write
from orchestr8.master.controllers.cluster.default_roles import READ, WRITE
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Plan, Remove, Write
from orchestr8.store.view import Change, View
from orchestr8.util.clock import is_future

WATCHED_KINDS = ("CustomResourceDefinition", "ClusterRole", STORED_KIND)
KEPT_FOR, KEPT_MAX = dt.timedelta(days=2), 50  # the number applies to the requests of one namespace
_VERSION = 2  # raise this after a change to a definition
_DEFINITION = Key("CustomResourceDefinition", "", f"{PLURAL}.{GROUP}")
# A restore discards a claim's present data, so editors need a separate grant.
_ROLES = (
    aggregated_role(PLURAL, "view", GROUP, (PLURAL,), READ),
    aggregated_role(PLURAL, "admin", GROUP, (PLURAL,), WRITE),
    aggregated_role(application.PLURAL, "view", GROUP, (application.PLURAL,), READ),
    aggregated_role(application.PLURAL, "edit", GROUP, (application.PLURAL,), WRITE),
)


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile the installation, or the operations of one namespace."""
    if key != _DEFINITION:
        return _expire(operations_in(view, key.namespace), now.wall)
    writes: list[Write] = [Create(role) for role in _ROLES if view.get(ClusterRole, "", role.metadata.name) is None]
    for name, define in ((key.name, _definition), (application.DEFINITION, application_definition)):
        stored = view.get(CustomResourceDefinition, "", name)
        if stored is None or (annotation_number(stored, INSTALLED) or 0) < _VERSION:
            writes.append(definition_write(stored, define(), str(_VERSION)))
    return Plan(tuple(writes))


def affected(change: Change, view: View) -> Iterator[Key]:
    if change.key.kind == STORED_KIND:
        yield Key(STORED_KIND, change.key.namespace, "")
    elif change.after is None:
        yield _DEFINITION


def all_keys(view: View) -> Iterator[Key]:
    yield _DEFINITION
    yield from dict.fromkeys(Key(STORED_KIND, each.key.namespace, "") for each in view.stored_list(STORED_KIND))


def _expire(operations: list[Operation], now: dt.datetime) -> Plan:
    def expires_at(operation: Operation) -> dt.datetime:
        updated_at = operation.status.updated_at
        return updated_at + KEPT_FOR if updated_at and updated_at.tzinfo and updated_at.year < dt.MAXYEAR else now

    operations = [each for each in operations if not each.status.outages]  # the status reports these
    ended = sorted((each for each in operations if each.is_finished or each.is_automatic), key=expires_at)
    # Operations from a time when the clock was ahead must not displace new ones.
    ended.sort(key=lambda each: not is_future(expires_at(each) - KEPT_FOR, now))
    surplus = {each.name for each in [each for each in ended if not each.is_automatic][:-KEPT_MAX]}
    removals = tuple(Remove(each.obj) for each in ended if expires_at(each) <= now or each.name in surplus)
    return Plan(removals, wake_at=min((at for each in ended if (at := expires_at(each)) > now), default=None))


def _definition() -> CustomResourceDefinition:
    def field(type_: str, description: str, **more: Any) -> dict[str, Any]:
        return {"type": type_, "description": description, **more}

    def column(name: str, path: str, type_: str = "string", priority: int = 0) -> dict[str, Any]:
        return {"name": name, "type": type_, "jsonPath": path, "priority": priority}

    is_open = {"x-kubernetes-preserve-unknown-fields": True}
    spec = {
        "type": field("string", f"One of {', '.join(PARAMETERS)}. The leader also starts operations of other types."),
        "target": field("string", "The name of a claim, or for a rollback a workload such as deployment/app."),
        "parameters": field(
            "object",
            "For Restore: source, sourceClaim, at and node. For Move: node, storageClass and stopPods. For Rollback: "
            "revision or point.",
            **is_open,
        ),
        "cancel": field("boolean", "Stops and undoes the operation, unless it is already switching to the new data."),
    }
    status = {
        "phase": field("string", "Pending, Running or Undoing, and finally Succeeded, Failed or Cancelled."),
        "progress": field("string", "How much of the data has been copied."),
        "message": field("string", "The present step, or why the operation has failed."),
    }
    properties = {
        "spec": field("object", "The request. Only cancel can change.", required=["type", "target"], properties=spec),
        "status": field("object", "The progress and result, which the leader writes.", properties=status, **is_open),
    }
    description = "An Operation is long work, such as a restore, that the leader finishes or undoes by itself."
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "subresources": {"status": {}},
        "schema": {"openAPIV3Schema": field("object", description, required=["spec"], properties=properties)},
        "additionalPrinterColumns": [
            column("Type", ".spec.type"),
            column("Target", ".spec.target"),
            column("Phase", ".status.phase"),
            column("Progress", ".status.progress"),
            column("Started", ".status.startedAt", "date"),
            column("Requester", ".status.requester.user", priority=1),
            column("Message", ".status.message"),
        ],
    }
    names = {"kind": "Operation", "plural": PLURAL}
    definition = {"group": GROUP, "scope": "Namespaced", "names": names, "versions": [version]}
    return msgspec.convert({"metadata": {"name": _DEFINITION.name}, "spec": definition}, CustomResourceDefinition)
