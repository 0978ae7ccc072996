"""Defaults, validation and table columns for FlowSchema and PriorityLevelConfiguration."""

from __future__ import annotations

import datetime as dt

from orchestr8.api.cluster.flow_control import (
    EXEMPT,
    FlowSchema,
    FlowSubject,
    LimitedPriorityLevelConfiguration,
    NonResourcePolicyRule,
    PolicyRulesWithSubjects,
    PriorityLevelConfiguration,
    QueuingConfiguration,
    ResourcePolicyRule,
)
from orchestr8.api.fields import change, fill
from orchestr8.api.machinery.columns import AGE, NAME, NONE, Cell, Column, age
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.validation import syntax
from orchestr8.api.validation.common import check_text, check_unique, enumerate_paths
from orchestr8.api.validation.field_errors import FieldErrors

_VERBS = ("get", "list", "create", "update", "delete", "deletecollection", "patch", "watch", "proxy")
_PRECEDENCE_MAX = 10_000
_QUEUES_MAX = 10_000_000


def default_schema(schema: FlowSchema) -> FlowSchema:
    return change(schema, spec=fill(schema.spec, matching_precedence=1_000))


def default_level(level: PriorityLevelConfiguration) -> PriorityLevelConfiguration:
    spec = level.spec
    if spec.exempt is not None:
        spec = change(spec, exempt=fill(spec.exempt, nominal_concurrency_shares=0, lendable_percent=0))
    if spec.limited is not None:
        response = spec.limited.limit_response
        if response.queuing is not None:
            response = change(response, queuing=fill(response.queuing, hand_size=8, queues=64, queue_length_limit=50))
        limited = fill(spec.limited, nominal_concurrency_shares=30, lendable_percent=0)
        spec = change(spec, limited=change(limited, limit_response=response))
    return change(level, spec=spec)


def check_schema(errors: FieldErrors, schema: FlowSchema) -> None:
    spec = schema.spec
    precedence = spec.matching_precedence or 0
    if not 1 <= precedence <= _PRECEDENCE_MAX:
        errors.invalid("spec.matchingPrecedence", precedence, f"must be from 1 to {_PRECEDENCE_MAX}")
    elif precedence == 1 and schema.metadata.name != EXEMPT:
        errors.invalid("spec.matchingPrecedence", 1, "only the schema named 'exempt' may have matchingPrecedence 1")
    if (method := spec.distinguisher_method) is not None:
        errors.one_of("spec.distinguisherMethod.type", method.type, ("ByNamespace", "ByUser"), optional=False)
    check_text(errors, "spec.priorityLevelConfiguration.name", spec.priority_level_configuration.name, syntax.subdomain)
    for path, rules in enumerate_paths(errors, "spec.rules", spec.rules):
        _check_rules(errors, path, rules)
    _check_condition_types(errors, schema)


def _check_rules(errors: FieldErrors, path: str, rules: PolicyRulesWithSubjects) -> None:
    if not rules.subjects:
        errors.required(f"{path}.subjects", "subjects must contain at least one value")
    if not rules.resource_rules and not rules.non_resource_rules:
        errors.required(path, "at least one of resourceRules and nonResourceRules has to be non-empty")
    for item_path, subject in enumerate_paths(errors, f"{path}.subjects", rules.subjects):
        _check_subject(errors, item_path, subject)
    for item_path, rule in enumerate_paths(errors, f"{path}.resourceRules", rules.resource_rules):
        _check_resource_rule(errors, item_path, rule)
    for item_path, path_rule in enumerate_paths(errors, f"{path}.nonResourceRules", rules.non_resource_rules):
        _check_path_rule(errors, item_path, path_rule)


def _check_subject(errors: FieldErrors, path: str, subject: FlowSubject) -> None:
    details = {
        "Group": ("group", subject.group),
        "ServiceAccount": ("serviceAccount", subject.service_account),
        "User": ("user", subject.user),
    }
    if subject.kind not in details:
        errors.not_supported(f"{path}.kind", subject.kind, details)
        return
    for kind, (field, detail) in details.items():
        if kind != subject.kind:
            if detail is not None:
                errors.forbidden(f"{path}.{field}", f"{field} is forbidden when subject kind is not '{kind}'")
        elif detail is None:
            errors.required(f"{path}.{field}", f"{field} is required when subject kind is '{kind}'")
        elif not detail.name:
            errors.required(f"{path}.{field}.name")
    if subject.kind == "ServiceAccount" and (account := subject.service_account) is not None:
        if account.name != "*":
            check_text(errors, f"{path}.serviceAccount.name", account.name, syntax.subdomain, optional=True)
        check_text(errors, f"{path}.serviceAccount.namespace", account.namespace, syntax.label)


def _check_resource_rule(errors: FieldErrors, path: str, rule: ResourcePolicyRule) -> None:
    _check_verbs(errors, f"{path}.verbs", rule.verbs)
    _check_names(errors, f"{path}.apiGroups", rule.api_groups)
    _check_names(errors, f"{path}.resources", rule.resources)
    if rule.namespaces or not rule.cluster_scope:
        for item_path, name in enumerate_paths(
            errors, f"{path}.namespaces", _check_names(errors, f"{path}.namespaces", rule.namespaces)
        ):
            check_text(errors, item_path, name, syntax.label)


def _check_path_rule(errors: FieldErrors, path: str, rule: NonResourcePolicyRule) -> None:
    _check_verbs(errors, f"{path}.verbs", rule.verbs)
    path = f"{path}.nonResourceURLs"
    for item_path, url in enumerate_paths(errors, path, _check_names(errors, path, rule.non_resource_urls)):
        if not url.startswith("/") or " " in url or "//" in url or "*" in url.removesuffix("/*"):
            errors.invalid(item_path, url, "must be a path such as /healthz, optionally ending in /*")


def _check_verbs(errors: FieldErrors, path: str, verbs: tuple[str, ...]) -> None:
    if not set(_check_names(errors, path, verbs)) <= set(_VERBS):
        errors.not_supported(path, verbs, _VERBS)


def _check_names(errors: FieldErrors, path: str, values: tuple[str, ...]) -> tuple[str, ...]:
    """Check that a list has either names or a single *, and return the names."""
    if not values:
        errors.required(path, "must contain at least one value")
    elif "*" in values and len(values) > 1:
        errors.invalid(path, values, "if '*' is present, must not specify other values")
    return () if "*" in values else values


def _check_condition_types(errors: FieldErrors, obj: FlowSchema | PriorityLevelConfiguration) -> None:
    types: set[str] = set()
    for index, type_ in enumerate([condition.type for condition in obj.status.conditions]):
        check_unique(errors, f"status.conditions[{index}].type", type_, types)
        if not type_:
            errors.required(f"status.conditions[{index}].type")


def check_level(errors: FieldErrors, level: PriorityLevelConfiguration) -> None:
    spec = level.spec
    errors.one_of("spec.type", spec.type, ("Exempt", "Limited"), optional=False)
    if (level.metadata.name == EXEMPT) != (spec.type == "Exempt"):
        errors.invalid("spec.type", spec.type, "must be 'Exempt' if and only if `name` is 'exempt'")
    if spec.type == "Exempt":
        if spec.limited is not None:
            errors.forbidden("spec.limited", "must be unset unless the type is Limited")
        if spec.exempt is not None:
            errors.at_least("spec.exempt.nominalConcurrencyShares", spec.exempt.nominal_concurrency_shares, 0)
            _check_percent(errors, "spec.exempt.lendablePercent", spec.exempt.lendable_percent)
    elif spec.type == "Limited":
        if spec.exempt is not None:
            errors.forbidden("spec.exempt", "must be unset unless the type is Exempt")
        if spec.limited is None:
            errors.required("spec.limited", "must not be empty when type is Limited")
        else:
            _check_limited(errors, spec.limited)
    _check_condition_types(errors, level)


def _check_limited(errors: FieldErrors, limited: LimitedPriorityLevelConfiguration) -> None:
    errors.at_least("spec.limited.nominalConcurrencyShares", limited.nominal_concurrency_shares, 0)
    errors.at_least("spec.limited.borrowingLimitPercent", limited.borrowing_limit_percent, 0)
    _check_percent(errors, "spec.limited.lendablePercent", limited.lendable_percent)
    response, path = limited.limit_response, "spec.limited.limitResponse"
    errors.one_of(f"{path}.type", response.type, ("Queue", "Reject"), optional=False)
    if response.queuing is None:
        if response.type == "Queue":
            errors.required(f"{path}.queuing", "must not be empty if limited.limitResponse.type is Queue")
    elif response.type == "Reject":
        errors.forbidden(f"{path}.queuing", "must be unset unless limited.limitResponse.type is Queue")
    else:
        _check_queuing(errors, f"{path}.queuing", response.queuing)


def _check_queuing(errors: FieldErrors, path: str, queuing: QueuingConfiguration) -> None:
    errors.at_least(f"{path}.queueLengthLimit", queuing.queue_length_limit, 1)
    errors.at_least(f"{path}.handSize", queuing.hand_size, 1)
    queues = queuing.queues or 0
    if not 1 <= queues <= _QUEUES_MAX:
        errors.invalid(f"{path}.queues", queues, f"must be from 1 to {_QUEUES_MAX}")
    if (queuing.hand_size or 0) > queues:
        errors.invalid(f"{path}.handSize", queuing.hand_size, f"should not be greater than queues ({queues})")


def _check_percent(errors: FieldErrors, path: str, percent: int | None) -> None:
    if percent is not None and not 0 <= percent <= 100:
        errors.invalid(path, percent, "must be between 0 and 100, inclusive")


def _schema_row(schema: FlowSchema, now: dt.datetime) -> list[Cell]:
    spec, dangling = schema.spec, find_condition(schema, "Dangling")
    return [
        schema.metadata.name,
        spec.priority_level_configuration.name,
        spec.matching_precedence or 0,
        spec.distinguisher_method.type if spec.distinguisher_method is not None else NONE,
        age(schema.metadata.creation_timestamp, now),
        (dangling.status or "") if dangling is not None else "?",
    ]


def _level_row(level: PriorityLevelConfiguration, now: dt.datetime) -> list[Cell]:
    limited = level.spec.limited or LimitedPriorityLevelConfiguration()
    queuing = limited.limit_response.queuing or QueuingConfiguration()
    numbers = (limited.nominal_concurrency_shares, queuing.queues, queuing.hand_size, queuing.queue_length_limit)
    cells: list[Cell] = [NONE if number is None else number for number in numbers]
    return [level.metadata.name, level.spec.type, *cells, age(level.metadata.creation_timestamp, now)]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=FlowSchema,
        level=2,
        namespaced=False,
        generation=True,
        subresources=(STATUS,),
        defaults=default_schema,
        validate=check_schema,
        columns=(
            NAME,
            Column("PriorityLevel", "Priority level for matching requests."),
            Column("MatchingPrecedence", "The matching schema with the lowest value wins."),
            Column("DistinguisherMethod", "How requests are divided into flows."),
            AGE,
            Column("MissingPL", "Whether the priority level is missing."),
        ),
        row=_schema_row,
    ),
    Kind(
        cls=PriorityLevelConfiguration,
        level=2,
        namespaced=False,
        generation=True,
        subresources=(STATUS,),
        defaults=default_level,
        validate=check_level,
        columns=(
            NAME,
            Column("Type", "Limited or Exempt."),
            Column("NominalConcurrencyShares", "Weight of the level relative to the other levels."),
            Column("Queues", "Number of queues."),
            Column("HandSize", "Number of queues that one flow may use."),
            Column("QueueLengthLimit", "Maximum number of requests per queue."),
            AGE,
        ),
        row=_level_row,
    ),
)
