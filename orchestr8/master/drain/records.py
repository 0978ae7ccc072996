"""Read the stored drains, and describe new ones. Pure."""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

import msgspec

from orchestr8.api.cluster.drain import DRAIN, DRAIN_NAMESPACE, DrainParameters
from orchestr8.api.operation import Operation, OperationSpec
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.store.view import View


class StoredDrain(NamedTuple):
    operation: Operation
    options: DrainParameters


def stored_drains(view: View) -> list[StoredDrain]:
    """Return the drains, oldest first."""
    found = []
    for each in operations_in(view, DRAIN_NAMESPACE):
        if each.spec.type == DRAIN:
            with suppress(msgspec.ValidationError):  # an earlier release stored any parameters
                found.append(StoredDrain(each, msgspec.convert(each.spec.parameters, DrainParameters)))
    return sorted(found, key=lambda each: (each.operation.obj.metadata.created_seconds, each.operation.status.revision))


def drain_spec(options: DrainParameters) -> OperationSpec:
    first, *others = options.nodes
    target = f"node/{first}-and-{len(others)}-more" if others else f"node/{first}"
    return OperationSpec(DRAIN, target, msgspec.json.decode(msgspec.json.encode(options)))
