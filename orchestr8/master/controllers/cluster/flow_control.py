"""Create the default priority levels, and maintain the Dangling condition of each FlowSchema. Pure.

Source: Kubernetes, "API Priority and Fairness" (defaults).
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.cluster import flow_control
from orchestr8.api.cluster.flow_control import FlowSchema, FlowSchemaCondition, PriorityLevelConfiguration
from orchestr8.api.fields import change
from orchestr8.api.machinery.conditions import find_condition, replace_condition, transition_time
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.controllers import Moment
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, UpdateStatus
from orchestr8.store.view import Change, View
from orchestr8.util.clock import to_seconds

_ALL_LEVELS = Key("PriorityLevelConfiguration", "", "")


def _limited(shares: int, queues: int = 0, hand_size: int = 6) -> flow_control.PriorityLevelConfigurationSpec:
    queuing = flow_control.QueuingConfiguration(queues=queues, hand_size=hand_size) if queues else None
    response = flow_control.LimitResponse(type="Queue" if queues else "Reject", queuing=queuing)
    limited = flow_control.LimitedPriorityLevelConfiguration(nominal_concurrency_shares=shares, limit_response=response)
    return flow_control.PriorityLevelConfigurationSpec(type="Limited", limited=limited)


_LEVELS = {
    flow_control.EXEMPT: flow_control.PriorityLevelConfigurationSpec(type="Exempt"),
    "catch-all": _limited(5),
    "global-default": _limited(20, 128),
    "leader-election": _limited(10, 16, 4),
    "node-high": _limited(40, 64),
    "system": _limited(30, 64),
    "workload-high": _limited(40, 128),
    "workload-low": _limited(100, 128),
}


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Create the missing levels, or update one schema's condition. Changes to existing levels are preserved."""
    if key != _ALL_LEVELS:
        schema = view.get(FlowSchema, "", key.name)
        return NOTHING if schema is None else _update_dangling_condition(view, schema, now)
    return Plan(
        tuple(
            Create(apply_defaults(PriorityLevelConfiguration(metadata=ObjectMeta(name=name), spec=spec)))
            for name, spec in _LEVELS.items()
            if view.get(PriorityLevelConfiguration, "", name) is None
        )
    )


def affected(changed: Change, view: View) -> Iterator[Key]:
    if changed.key.kind == "FlowSchema":
        yield changed.key
    elif changed.before is None or changed.after is None:
        yield from all_keys(view)


def all_keys(view: View) -> Iterator[Key]:
    yield _ALL_LEVELS
    yield from (stored.key for stored in view.stored_list("FlowSchema"))


def _update_dangling_condition(view: View, schema: FlowSchema, now: Moment) -> Plan:
    name = schema.spec.priority_level_configuration.name
    exists = view.get(PriorityLevelConfiguration, "", name) is not None
    status, before = str(not exists), find_condition(schema, "Dangling")
    condition = FlowSchemaCondition(
        type="Dangling",
        status=status,
        reason="Found" if exists else "NotFound",
        message=f'the PriorityLevelConfiguration "{name}" {"exists" if exists else "does not exist"}',
        last_transition_time=transition_time(before, status, to_seconds(now.wall)),
    )
    if condition == before:
        return NOTHING
    conditions = replace_condition(schema.status.conditions, condition)
    return Plan((UpdateStatus(change(schema, status=change(schema.status, conditions=conditions))),))
