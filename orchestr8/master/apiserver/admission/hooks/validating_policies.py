"""Evaluate the ValidatingAdmissionPolicies that match a request.

The policies and their parameters are read from the state up front; their expressions run in a thread. The binding
determines the effect of a violation: Deny, Warn, or Audit, which writes a log line.

Source: Kubernetes, "Validating Admission Policy".
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from orchestr8.api.admission.policies import ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding, Validation
from orchestr8.api.admission.webhooks import POLICY_VARIABLES
from orchestr8.api.cel.engine import EvaluationFailed, compile_expression
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.admission.hooks.matching import BoundPolicy, bound_policies, policy_variables
from orchestr8.master.apiserver.admission.hooks.review import AdmissionReview, review_in_version
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.fairness.threads import CheckCpuTime, run_within_cpu_limit
from orchestr8.master.apiserver.messages import HttpError
from orchestr8.master.apiserver.request_warnings import add_warnings
from orchestr8.store.view import View

_CODES = {"Unauthorized": 401, "Forbidden": 403, "Invalid": 422, "RequestEntityTooLarge": 413}


@dataclass(slots=True)
class PolicyResult:
    """Result of evaluating one policy.

    ``violations`` holds the message and reason of each failed validation.
    """

    policy: BoundPolicy[ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding]
    violations: list[tuple[str, str]] = field(default_factory=list)
    audit_annotations: dict[str, str] = field(default_factory=dict)


async def check_validating_policies(deps: ApiDeps, view: View, review: AdmissionReview) -> None:
    """Evaluate all policies. Raises HttpError for the first rule that denies the request."""
    cases = list(bound_policies(view, review, ValidatingAdmissionPolicyBinding, ValidatingAdmissionPolicy))
    if not cases:
        return
    subject = f"{review.forbidden_prefix}: its policies"
    by_version = {
        version: await review_in_version(deps, review, version) for version in {case.version for case in cases}
    }
    results = await run_within_cpu_limit(
        lambda check_cpu_time: [_evaluate_policy(case, by_version[case.version], check_cpu_time) for case in cases],
        subject,
    )
    denial: HttpError | None = None
    for result in results:
        policy, binding = result.policy.policy.metadata.name, result.policy.binding.metadata.name
        actions, name = result.policy.binding.spec.validation_actions, f"'{policy}' with binding '{binding}'"
        for message, reason in result.violations:
            if "Deny" in actions and denial is None:
                text = f"ValidatingAdmissionPolicy {name} denied request: {message}"
                denial = review.denial(_CODES.get(reason, 422), reason, text)
            if "Warn" in actions:
                add_warnings([f"Validation failed for ValidatingAdmissionPolicy {name}: {message}"])
        audit_fields = {
            **result.audit_annotations,
            **({"broken": result.violations} if result.violations and "Audit" in actions else {}),
        }
        if audit_fields:
            get_logger().info(
                "policy",
                policy=policy,
                binding=binding,
                user=review.identity.user,
                object=review.name,
                **audit_fields,
            )
    if denial is not None:
        raise denial


def _evaluate_policy(
    case: BoundPolicy[ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding],
    review: AdmissionReview,
    check_cpu_time: CheckCpuTime,
) -> PolicyResult:
    """Evaluate one policy. An evaluation error counts as a violation unless failurePolicy is Ignore."""
    spec, result = case.policy.spec, PolicyResult(case)
    strict = spec.failure_policy != "Ignore"
    try:
        variables = policy_variables(case, review, check_cpu_time)
    except EvaluationFailed as error:
        result.violations += [(error.message, "Invalid")] if strict else []
        return result
    if variables is None:
        return result
    for validation in spec.validations:
        try:
            if _evaluate(validation.expression, variables, check_cpu_time) is not True:
                result.violations.append(
                    (_message(validation, variables, check_cpu_time), validation.reason or "Invalid")
                )
        except EvaluationFailed as error:
            if strict:
                message = f"expression '{validation.expression.strip()}' resulted in error: {error.message}"
                result.violations.append((message, "Invalid"))
    for annotation in spec.audit_annotations:
        try:
            value = _evaluate(annotation.value_expression, variables, check_cpu_time)
        except EvaluationFailed:
            continue
        if isinstance(value, str) and value:
            result.audit_annotations[f"{case.policy.metadata.name}/{annotation.key}"] = value
    return result


def _evaluate(expression: str, variables: dict[str, Any], check_cpu_time: CheckCpuTime) -> Any:
    return compile_expression(expression, POLICY_VARIABLES).evaluate(variables, check_cpu_time)


def _message(validation: Validation, variables: dict[str, Any], check_cpu_time: CheckCpuTime) -> str:
    if validation.message_expression:
        try:
            text = _evaluate(validation.message_expression, variables, check_cpu_time)
        except EvaluationFailed:
            text = ""
        if isinstance(text, str) and text.strip():
            return text.strip()
    return validation.message or f"failed expression: {validation.expression.strip()}"
