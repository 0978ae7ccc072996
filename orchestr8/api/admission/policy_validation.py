"""Defaults and validation for admission policies and their bindings."""

from __future__ import annotations

import datetime as dt
import re
from typing import TypeVar

from orchestr8.api.admission.policies import (
    MatchResources,
    MutatingAdmissionPolicy,
    MutatingAdmissionPolicyBinding,
    Mutation,
    ValidatingAdmissionPolicy,
    ValidatingAdmissionPolicyBinding,
)
from orchestr8.api.admission.policy_types import check_changed_policy_types, check_policy_types
from orchestr8.api.admission.webhooks import (
    EVERYTHING,
    POLICY_VARIABLES,
    check_conditions,
    check_expression,
    check_rules,
    check_selectors,
    default_rules,
)
from orchestr8.api.cel.engine import compile_expression, compile_object
from orchestr8.api.fields import change, fill
from orchestr8.api.machinery import selectors
from orchestr8.api.machinery.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors

P = TypeVar("P", ValidatingAdmissionPolicy, MutatingAdmissionPolicy)
B = TypeVar("B", ValidatingAdmissionPolicyBinding, MutatingAdmissionPolicyBinding)


def default_policy(policy: P) -> P:
    spec = change(
        fill(policy.spec, failure_policy="Fail"), match_constraints=_default_match(policy.spec.match_constraints)
    )
    return change(policy, spec=spec)


def default_policy_binding(binding: B) -> B:
    return change(binding, spec=change(binding.spec, match_resources=_default_match(binding.spec.match_resources)))


def _default_match(match: MatchResources | None) -> MatchResources | None:
    if match is None:
        return None
    return fill(
        change(
            match,
            resource_rules=default_rules(match.resource_rules),
            exclude_resource_rules=default_rules(match.exclude_resource_rules),
        ),
        match_policy="Equivalent",
        namespace_selector=EVERYTHING,
        object_selector=EVERYTHING,
    )


_IDENTIFIER = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_REASONS = ("Forbidden", "Invalid", "RequestEntityTooLarge", "Unauthorized")


def _check_common(errors: FieldErrors, policy: ValidatingAdmissionPolicy | MutatingAdmissionPolicy) -> None:
    spec = policy.spec
    errors.one_of("spec.failurePolicy", spec.failure_policy, ("Fail", "Ignore"))
    if spec.match_constraints is None or not spec.match_constraints.resource_rules:
        errors.required("spec.matchConstraints.resourceRules")
    else:
        _check_match(errors, spec.match_constraints, "spec.matchConstraints")
    if spec.param_kind is not None:
        for field, value in (("apiVersion", spec.param_kind.api_version), ("kind", spec.param_kind.kind)):
            if not value:
                errors.required(f"spec.paramKind.{field}")
    check_conditions(errors, spec.match_conditions, "spec.matchConditions", POLICY_VARIABLES)
    compile_ = compile_object if isinstance(policy, MutatingAdmissionPolicy) else compile_expression
    for index, variable in enumerate(spec.variables):
        path = f"spec.variables[{index}]"
        if not _IDENTIFIER.fullmatch(variable.name):
            errors.invalid(f"{path}.name", variable.name, "name is not a valid CEL identifier")
        where = f"{path}.expression"
        check_expression(errors, variable.expression, where, POLICY_VARIABLES, compile_=compile_)


def check_mutating_policy(errors: FieldErrors, policy: MutatingAdmissionPolicy) -> None:
    _check_common(errors, policy)
    spec = policy.spec
    errors.one_of("spec.reinvocationPolicy", spec.reinvocation_policy, ("IfNeeded", "Never"), optional=False)
    if not spec.mutations:
        errors.required("spec.mutations", "mutations must contain at least one item")
    for index, mutation in enumerate(spec.mutations):
        _check_mutation(errors, mutation, f"spec.mutations[{index}]")


def _check_mutation(errors: FieldErrors, mutation: Mutation, path: str) -> None:
    """Check that a mutation sets only the field that matches its patchType."""
    forms = {
        "ApplyConfiguration": ("applyConfiguration", mutation.apply_configuration, "MAP"),
        "JSONPatch": ("jsonPatch", mutation.json_patch, "LIST"),
    }
    errors.one_of(f"{path}.patchType", mutation.patch_type, forms, optional=False)
    for patch_type, (field, mutation_part, expected_type) in forms.items():
        if patch_type != mutation.patch_type:
            if mutation_part is not None and mutation.patch_type in forms:
                errors.forbidden(f"{path}.{field}", f"must be unset when patchType is {mutation.patch_type}")
            continue
        text, where = (
            (mutation_part.expression if mutation_part is not None else "") or "",
            f"{path}.{field}.expression",
        )
        check_expression(errors, text, where, POLICY_VARIABLES, expected_type, compile_object)


def check_policy(errors: FieldErrors, policy: ValidatingAdmissionPolicy) -> None:
    _check_common(errors, policy)
    spec = policy.spec
    if not spec.validations and not spec.audit_annotations:
        errors.required("spec.validations", "validations or auditAnnotations must be non-empty")
    for index, validation in enumerate(spec.validations):
        path = f"spec.validations[{index}]"
        check_expression(errors, validation.expression, f"{path}.expression", POLICY_VARIABLES, "BOOL")
        if validation.message_expression:
            where = f"{path}.messageExpression"
            check_expression(errors, validation.message_expression, where, POLICY_VARIABLES, "STRING")
        errors.one_of(f"{path}.reason", validation.reason, _REASONS)
    for index, annotation in enumerate(spec.audit_annotations):
        path = f"spec.auditAnnotations[{index}]"
        if problem := syntax.qualified_name(annotation.key):
            errors.invalid(f"{path}.key", annotation.key, problem)
        check_expression(errors, annotation.value_expression, f"{path}.valueExpression", POLICY_VARIABLES)


def check_policy_binding(errors: FieldErrors, binding: ValidatingAdmissionPolicyBinding) -> None:
    check_scope(errors, binding)
    spec = binding.spec
    if not spec.validation_actions:
        errors.required("spec.validationActions")
    for index, action in enumerate(spec.validation_actions):
        errors.one_of(f"spec.validationActions[{index}]", action, ("Audit", "Deny", "Warn"), optional=False)
    if {"Deny", "Warn"} <= set(spec.validation_actions):
        errors.invalid("spec.validationActions", list(spec.validation_actions), "must not contain both Deny and Warn")


def check_scope(
    errors: FieldErrors, binding: ValidatingAdmissionPolicyBinding | MutatingAdmissionPolicyBinding
) -> None:
    """Check a binding's policy name, matched resources and parameters."""
    spec = binding.spec
    if not spec.policy_name:
        errors.required("spec.policyName")
    if spec.match_resources is not None:
        _check_match(errors, spec.match_resources, "spec.matchResources")
    params = spec.param_ref
    if params is not None:
        if bool(params.name) == (params.selector is not None):
            errors.required("spec.paramRef", "one of name or selector must be specified")
        missing = params.parameter_not_found_action
        errors.one_of("spec.paramRef.parameterNotFoundAction", missing, ("Allow", "Deny"), optional=False)


def _check_match(errors: FieldErrors, match: MatchResources, path: str) -> None:
    errors.one_of(f"{path}.matchPolicy", match.match_policy, ("Equivalent", "Exact"))
    check_selectors(errors, match.namespace_selector, match.object_selector, path)
    check_rules(errors, match.resource_rules, f"{path}.resourceRules")
    check_rules(errors, match.exclude_resource_rules, f"{path}.excludeResourceRules")


def _policy_row(policy: ValidatingAdmissionPolicy | MutatingAdmissionPolicy, now: dt.datetime) -> list[Cell]:
    count = len(policy.spec.validations if isinstance(policy, ValidatingAdmissionPolicy) else policy.spec.mutations)
    params = policy.spec.param_kind
    kind = _UNSET if params is None else f"{params.api_version}/{params.kind}"
    return [policy.metadata.name, count, kind, age(policy.metadata.creation_timestamp, now)]


def _binding_row(
    binding: ValidatingAdmissionPolicyBinding | MutatingAdmissionPolicyBinding, now: dt.datetime
) -> list[Cell]:
    params, shown = binding.spec.param_ref, _UNSET
    if params is not None and params.name:
        shown = f"{params.namespace or '*'}/{params.name}"
    elif params is not None and params.selector is not None:
        shown = str(selectors.from_object(params.selector))
    meta = binding.metadata
    return [meta.name, binding.spec.policy_name or "", shown, age(meta.creation_timestamp, now)]


_UNSET = "<unset>"
_PARAM_KIND = Column("ParamKind", "Kind of the policy's parameters.")
_BINDING_COLUMNS = (
    NAME,
    Column("PolicyName", "Policy that the binding puts into effect."),
    Column("ParamRef", "Name or selector of the parameters."),
    AGE,
)

KINDS: tuple[Kind, ...] = (
    Kind(
        cls=ValidatingAdmissionPolicy,
        categories=("api-extensions",),
        namespaced=False,
        subresources=(STATUS,),
        generation=True,
        defaults=default_policy,
        validate=check_policy,
        columns=(NAME, Column("Validations", "Number of validations.", type="integer"), _PARAM_KIND, AGE),
        row=_policy_row,
        validate_new=check_policy_types,
        validate_update=check_changed_policy_types,
    ),
    Kind(
        cls=ValidatingAdmissionPolicyBinding,
        categories=("api-extensions",),
        namespaced=False,
        generation=True,
        defaults=default_policy_binding,
        validate=check_policy_binding,
        columns=_BINDING_COLUMNS,
        row=_binding_row,
    ),
    Kind(
        cls=MutatingAdmissionPolicy,
        categories=("api-extensions",),
        namespaced=False,
        generation=True,
        defaults=default_policy,
        validate=check_mutating_policy,
        columns=(NAME, Column("Mutations", "Number of mutations.", type="integer"), _PARAM_KIND, AGE),
        row=_policy_row,
        validate_new=check_policy_types,
        validate_update=check_changed_policy_types,
    ),
    Kind(
        cls=MutatingAdmissionPolicyBinding,
        categories=("api-extensions",),
        namespaced=False,
        generation=True,
        defaults=default_policy_binding,
        validate=check_scope,
        columns=_BINDING_COLUMNS,
        row=_binding_row,
    ),
)
