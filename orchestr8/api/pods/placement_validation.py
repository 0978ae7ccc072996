"""Validate where a pod may run: node selectors, affinity, tolerations, taints and topology spread."""

from __future__ import annotations

from orchestr8.api.meta import LabelSelector
from orchestr8.api.pods.pod import (
    Affinity,
    NodeSelectorRequirement,
    NodeSelectorTerm,
    PodAffinityTerm,
    PodSpec,
    Toleration,
    TopologySpreadConstraint,
)
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_labels, check_selector

EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")


def check_placement(errors: FieldErrors, spec: PodSpec, path: str) -> None:
    check_labels(errors, spec.node_selector, f"{path}.nodeSelector")
    for index, toleration in enumerate(spec.tolerations):
        check_toleration(errors, toleration, f"{path}.tolerations[{index}]")
    if spec.affinity is not None:
        _check_affinity(errors, spec.affinity, f"{path}.affinity")
    pairs: set[str] = set()
    for index, constraint in enumerate(spec.topology_spread_constraints):
        item_path = f"{path}.topologySpreadConstraints[{index}]"
        _check_spread(errors, constraint, item_path)
        pair = f"{{{constraint.topology_key}, {constraint.when_unsatisfiable}}}"
        if pair in pairs:
            errors.duplicate(f"{item_path}.{{topologyKey, whenUnsatisfiable}}", pair)
        pairs.add(pair)


def check_toleration(errors: FieldErrors, toleration: Toleration, path: str) -> None:
    operator = toleration.operator or "Equal"
    if toleration.key and (problem := syntax.qualified_name(toleration.key)):
        errors.invalid(f"{path}.key", toleration.key, problem)
    if not toleration.key and operator != "Exists":
        errors.invalid(f"{path}.operator", operator, "operator must be Exists when key is empty")
    if toleration.toleration_seconds is not None and toleration.effect != "NoExecute":
        errors.invalid(f"{path}.effect", toleration.effect, "effect must be NoExecute when tolerationSeconds is set")
    errors.one_of(f"{path}.effect", toleration.effect, EFFECTS)
    match operator:
        case "Equal":
            if problem := syntax.label_value(toleration.value or ""):
                errors.invalid(f"{path}.value", toleration.value, problem)
        case "Exists":
            if toleration.value:
                errors.invalid(f"{path}.value", toleration.value, "value must be empty when operator is Exists")
        case _:
            errors.not_supported(f"{path}.operator", operator, ("Equal", "Exists"))


def _check_affinity(errors: FieldErrors, affinity: Affinity, path: str) -> None:
    nodes = affinity.node_affinity
    if nodes is not None:
        field_path = f"{path}.nodeAffinity"
        required = nodes.required_during_scheduling_ignored_during_execution
        if required is not None:
            terms_path = f"{field_path}.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms"
            if not required.node_selector_terms:
                errors.required(terms_path, "must have at least one node selector term")
            for index, term in enumerate(required.node_selector_terms):
                check_node_term(errors, term, f"{terms_path}[{index}]")
        for index, preferred in enumerate(nodes.preferred_during_scheduling_ignored_during_execution):
            item = f"{field_path}.preferredDuringSchedulingIgnoredDuringExecution[{index}]"
            _check_weight(errors, preferred.weight, item)
            if preferred.preference is not None:
                check_node_term(errors, preferred.preference, f"{item}.preference")
    for name, pods in (("podAffinity", affinity.pod_affinity), ("podAntiAffinity", affinity.pod_anti_affinity)):
        if pods is None:
            continue
        field_path = f"{path}.{name}"
        for index, pod_term in enumerate(pods.required_during_scheduling_ignored_during_execution):
            _check_pod_term(errors, pod_term, f"{field_path}.requiredDuringSchedulingIgnoredDuringExecution[{index}]")
        for index, weighted in enumerate(pods.preferred_during_scheduling_ignored_during_execution):
            item = f"{field_path}.preferredDuringSchedulingIgnoredDuringExecution[{index}]"
            _check_weight(errors, weighted.weight, item)
            if weighted.pod_affinity_term is not None:
                _check_pod_term(errors, weighted.pod_affinity_term, f"{item}.podAffinityTerm")


def _check_weight(errors: FieldErrors, weight: int, path: str) -> None:
    if not 1 <= weight <= 100:
        errors.invalid(f"{path}.weight", weight, "must be in the range 1-100")


def check_node_term(errors: FieldErrors, term: NodeSelectorTerm, path: str) -> None:
    for index, requirement in enumerate(term.match_expressions):
        item_path = f"{path}.matchExpressions[{index}]"
        if problem := syntax.qualified_name(requirement.key):
            errors.invalid(f"{item_path}.key", requirement.key, problem)
        _check_values(errors, requirement, item_path)
    for index, requirement in enumerate(term.match_fields):
        item_path = f"{path}.matchFields[{index}]"
        if requirement.key != "metadata.name":
            errors.invalid(f"{item_path}.key", requirement.key, "not a valid field selector key; use metadata.name")
        if requirement.operator not in ("In", "NotIn"):
            errors.invalid(
                f"{item_path}.operator", requirement.operator, "not a valid selector operator; use In or NotIn"
            )
        elif len(requirement.values) != 1:
            errors.required(f"{item_path}.values", "must have one element")


def _check_values(errors: FieldErrors, requirement: NodeSelectorRequirement, path: str) -> None:
    match requirement.operator:
        case "In" | "NotIn":
            if not requirement.values:
                errors.required(f"{path}.values", "must be specified when operator is 'In' or 'NotIn'")
        case "Exists" | "DoesNotExist":
            if requirement.values:
                errors.forbidden(f"{path}.values", "may not be specified when operator is 'Exists' or 'DoesNotExist'")
        case "Gt" | "Lt":
            if len(requirement.values) != 1:
                errors.required(f"{path}.values", "must be specified single value when operator is 'Lt' or 'Gt'")
            elif not requirement.values[0].lstrip("-").isdecimal():
                errors.invalid(f"{path}.values[0]", requirement.values[0], "must be an integer")
        case _:
            errors.invalid(f"{path}.operator", requirement.operator, "not a valid selector operator")


def _check_pod_term(errors: FieldErrors, term: PodAffinityTerm, path: str) -> None:
    _check_topology_key(errors, term.topology_key, path)
    for index, namespace in enumerate(term.namespaces):
        if problem := syntax.label(namespace):
            errors.invalid(f"{path}.namespaces[{index}]", namespace, problem)
    _check_label_keys(errors, term.match_label_keys, term.label_selector, f"{path}.matchLabelKeys")
    _check_label_keys(errors, term.mismatch_label_keys, term.label_selector, f"{path}.mismatchLabelKeys")
    for index, key in enumerate(term.match_label_keys):
        if key in term.mismatch_label_keys:
            errors.invalid(
                f"{path}.matchLabelKeys[{index}]", key, "exists in both matchLabelKeys and mismatchLabelKeys"
            )
    for name, selector in (("labelSelector", term.label_selector), ("namespaceSelector", term.namespace_selector)):
        if selector is not None:
            check_selector(errors, selector, f"{path}.{name}")


def _check_topology_key(errors: FieldErrors, key: str, path: str) -> None:
    if not key:
        errors.required(f"{path}.topologyKey", "can not be empty")
    elif problem := syntax.qualified_name(key):
        errors.invalid(f"{path}.topologyKey", key, problem)


def _check_label_keys(errors: FieldErrors, keys: tuple[str, ...], selector: LabelSelector | None, path: str) -> None:
    if keys and selector is None:
        errors.forbidden(path, "must not be specified when labelSelector is not set")
    for index, key in enumerate(keys):
        if problem := syntax.qualified_name(key):
            errors.invalid(f"{path}[{index}]", key, problem)


def _check_spread(errors: FieldErrors, constraint: TopologySpreadConstraint, path: str) -> None:
    if constraint.max_skew <= 0:
        errors.invalid(f"{path}.maxSkew", constraint.max_skew, "must be greater than zero")
    if not constraint.topology_key:
        errors.required(f"{path}.topologyKey", "can not be empty")
    errors.one_of(
        f"{path}.whenUnsatisfiable", constraint.when_unsatisfiable, ("DoNotSchedule", "ScheduleAnyway"), optional=False
    )
    if constraint.min_domains is not None:
        if constraint.min_domains <= 0:
            errors.invalid(f"{path}.minDomains", constraint.min_domains, "must be greater than zero")
        if constraint.when_unsatisfiable == "ScheduleAnyway":
            why = "can only use minDomains if whenUnsatisfiable=DoNotSchedule, not ScheduleAnyway"
            errors.invalid(f"{path}.minDomains", constraint.min_domains, why)
    errors.one_of(f"{path}.nodeAffinityPolicy", constraint.node_affinity_policy, ("Honor", "Ignore"))
    errors.one_of(f"{path}.nodeTaintsPolicy", constraint.node_taints_policy, ("Honor", "Ignore"))
    selector = constraint.label_selector
    _check_label_keys(errors, constraint.match_label_keys, selector, f"{path}.matchLabelKeys")
    if selector is None:
        return
    check_selector(errors, selector, f"{path}.labelSelector")
    selected = {*selector.match_labels, *(each.key for each in selector.match_expressions)}
    for index, key in enumerate(constraint.match_label_keys):
        if key in selected:
            errors.invalid(f"{path}.matchLabelKeys[{index}]", key, "exists in both matchLabelKeys and labelSelector")
