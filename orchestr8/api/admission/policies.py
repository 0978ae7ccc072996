"""ValidatingAdmissionPolicy, MutatingAdmissionPolicy and their bindings.

Source: the Kubernetes API reference.
"""

from __future__ import annotations

from typing import Annotated, ClassVar

from orchestr8.api.admission.webhooks import GROUP, MatchCondition, RuleWithOperations
from orchestr8.api.fields import ApiStruct, Int64, about, always, empty
from orchestr8.api.meta import Condition, LabelSelector, Object


class NamedRuleWithOperations(RuleWithOperations, frozen=True, kw_only=True):
    """A NamedRuleWithOperations matches requests by operation, resource and, optionally, object name."""

    ATOMIC: ClassVar[bool] = True

    resource_names: Annotated[tuple[str, ...], about("Names of the objects to match. Empty matches all.")] = ()


class MatchResources(ApiStruct, frozen=True, kw_only=True):
    """MatchResources selects the requests that a policy or binding applies to."""

    ATOMIC: ClassVar[bool] = True

    exclude_resource_rules: Annotated[tuple[NamedRuleWithOperations, ...], about("Requests to exclude.")] = ()
    match_policy: Annotated[str | None, about("Exact, or Equivalent to also match other versions of a resource.")] = (
        None
    )
    namespace_selector: Annotated[LabelSelector | None, about("Selects namespaces by label.")] = None
    object_selector: Annotated[LabelSelector | None, about("Selects objects by label.")] = None
    resource_rules: Annotated[
        tuple[NamedRuleWithOperations, ...], about("Requests to match. At least one rule must match.")
    ] = ()


class ParamKind(ApiStruct, frozen=True, kw_only=True):
    """A ParamKind names the kind of the objects that hold a policy's parameters."""

    ATOMIC: ClassVar[bool] = True

    api_version: Annotated[str | None, about("Group and version of the kind.")] = None
    kind: Annotated[str | None, about("Name of the kind.")] = None


class Validation(ApiStruct, frozen=True, kw_only=True):
    """A Validation is an expression that requests must satisfy, and the error to return if they do not."""

    expression: Annotated[str, about("CEL expression that must be true for the request to pass.")] = always("")
    message: Annotated[str | None, about("Error message for a request that fails validation.")] = None
    message_expression: Annotated[str | None, about("CEL expression that produces the error message.")] = None
    reason: Annotated[str | None, about("Status reason of the error, such as Forbidden. Defaults to Invalid.")] = None


class AuditAnnotation(ApiStruct, frozen=True, kw_only=True):
    """An AuditAnnotation adds an annotation to the audit record of a request."""

    key: Annotated[str, about("Name of the annotation.")] = always("")
    value_expression: Annotated[str, about("CEL expression for the value. Null omits the annotation.")] = always("")


class Variable(ApiStruct, frozen=True, kw_only=True):
    """A Variable is a named value that other expressions use as variables.name."""

    ATOMIC: ClassVar[bool] = True

    expression: Annotated[str, about("CEL expression for the value.")] = always("")
    name: Annotated[str, about("Name of the variable.")] = always("")


class ValidatingAdmissionPolicySpec(ApiStruct, frozen=True, kw_only=True):
    """ValidatingAdmissionPolicySpec describes the rules of a policy and the requests that they apply to."""

    audit_annotations: Annotated[tuple[AuditAnnotation, ...], about("Annotations to add to the audit record.")] = ()
    failure_policy: Annotated[str | None, about("What to do if an expression cannot be evaluated: Fail or Ignore.")] = (
        None
    )
    match_conditions: Annotated[
        tuple[MatchCondition, ...], about("Conditions that must all be true.", merge_key="name")
    ] = ()
    match_constraints: Annotated[MatchResources | None, about("The requests that the policy applies to.")] = None
    param_kind: Annotated[ParamKind | None, about("Kind of the objects that hold the parameters.")] = None
    validations: Annotated[tuple[Validation, ...], about("Rules that requests must satisfy.")] = ()
    variables: Annotated[
        tuple[Variable, ...], about("Named values that other expressions can use.", merge_key="name")
    ] = ()


class ExpressionWarning(ApiStruct, frozen=True, kw_only=True):
    """An ExpressionWarning describes a possible problem with an expression."""

    field_ref: Annotated[str, about("Path of the field that holds the expression.")] = always("")
    warning: Annotated[str, about("Description of the problem.")] = always("")


class TypeChecking(ApiStruct, frozen=True, kw_only=True):
    """TypeChecking holds the warnings from checking a policy's expressions against the schemas."""

    expression_warnings: Annotated[tuple[ExpressionWarning, ...], about("Warnings, at most one per expression.")] = ()


class ValidatingAdmissionPolicyStatus(ApiStruct, frozen=True, kw_only=True):
    """ValidatingAdmissionPolicyStatus describes the observed state of a ValidatingAdmissionPolicy."""

    conditions: Annotated[tuple[Condition, ...], about("Current conditions, one per type.", map_keys=("type",))] = ()
    observed_generation: Annotated[Int64 | None, about("Generation of the spec that this status is based on.")] = None
    type_checking: Annotated[TypeChecking | None, about("Results of type checking the expressions.")] = None


class ValidatingAdmissionPolicy(Object, frozen=True, kw_only=True):
    """A ValidatingAdmissionPolicy holds rules that requests must satisfy. It needs a binding to take effect."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("ValidatingAdmissionPolicy")
    spec: Annotated[ValidatingAdmissionPolicySpec, about("Desired state.")] = empty(ValidatingAdmissionPolicySpec)
    status: Annotated[ValidatingAdmissionPolicyStatus, about("Observed state. Set by the system, not by users.")] = (
        empty(ValidatingAdmissionPolicyStatus)
    )


class ParamRef(ApiStruct, frozen=True, kw_only=True):
    """A ParamRef selects the objects that hold a policy's parameters, by name or by labels."""

    ATOMIC: ClassVar[bool] = True

    name: Annotated[str | None, about("Name of the parameter object.")] = None
    namespace: Annotated[str | None, about("Namespace of the parameters. Defaults to the request's.")] = None
    parameter_not_found_action: Annotated[
        str | None, about("What to do if no parameter object is found: Allow or Deny.")
    ] = None
    selector: Annotated[LabelSelector | None, about("Selects parameter objects. The policy must pass for each.")] = None


class ValidatingAdmissionPolicyBindingSpec(ApiStruct, frozen=True, kw_only=True):
    """ValidatingAdmissionPolicyBindingSpec describes where a policy applies and how violations are handled."""

    match_resources: Annotated[MatchResources | None, about("Limits the policy to a subset of its requests.")] = None
    param_ref: Annotated[ParamRef | None, about("Reference to the parameter objects.")] = None
    policy_name: Annotated[str | None, about("Name of the policy.")] = None
    validation_actions: Annotated[tuple[str, ...], about("One or more of Deny, Warn and Audit.", list_type="set")] = ()


class ValidatingAdmissionPolicyBinding(Object, frozen=True, kw_only=True):
    """A ValidatingAdmissionPolicyBinding puts a ValidatingAdmissionPolicy into effect."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("ValidatingAdmissionPolicyBinding")
    spec: Annotated[ValidatingAdmissionPolicyBindingSpec, about("Desired state.")] = empty(
        ValidatingAdmissionPolicyBindingSpec
    )


class ApplyConfiguration(ApiStruct, frozen=True, kw_only=True):
    """An ApplyConfiguration changes an object by merging fields into it, as server-side apply does."""

    expression: Annotated[str | None, about("CEL expression that returns an Object with the fields to merge.")] = None


class JSONPatch(ApiStruct, frozen=True, kw_only=True):
    """A JSONPatch modifies an object with a list of patch operations."""

    expression: Annotated[str | None, about("CEL expression that returns a list of JSONPatch operations.")] = None


class Mutation(ApiStruct, frozen=True, kw_only=True):
    """A Mutation is one change that a policy makes to an object."""

    apply_configuration: Annotated[ApplyConfiguration | None, about("Used if patchType is ApplyConfiguration.")] = None
    json_patch: Annotated[JSONPatch | None, about("Used if patchType is JSONPatch.")] = None
    patch_type: Annotated[str, about("ApplyConfiguration or JSONPatch.")] = always("")


class MutatingAdmissionPolicySpec(ApiStruct, frozen=True, kw_only=True):
    """MutatingAdmissionPolicySpec describes the changes that a policy makes and the requests that it applies to."""

    failure_policy: Annotated[str | None, about("What to do if a mutation cannot be applied: Fail or Ignore.")] = None
    match_conditions: Annotated[
        tuple[MatchCondition, ...], about("Conditions that must all be true.", merge_key="name")
    ] = ()
    match_constraints: Annotated[MatchResources | None, about("The requests that the policy applies to.")] = None
    mutations: Annotated[tuple[Mutation, ...], about("Mutations to apply, in order.")] = ()
    param_kind: Annotated[ParamKind | None, about("Kind of the objects that hold the parameters.")] = None
    reinvocation_policy: Annotated[
        str | None, about("Never, or IfNeeded to run once more if a later step changes the object.")
    ] = None
    variables: Annotated[tuple[Variable, ...], about("Named values that other expressions can use.")] = ()


class MutatingAdmissionPolicy(Object, frozen=True, kw_only=True):
    """A MutatingAdmissionPolicy modifies the objects in requests. It needs a binding to take effect."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("MutatingAdmissionPolicy")
    spec: Annotated[MutatingAdmissionPolicySpec, about("Desired state.")] = empty(MutatingAdmissionPolicySpec)


class MutatingAdmissionPolicyBindingSpec(ApiStruct, frozen=True, kw_only=True):
    """MutatingAdmissionPolicyBindingSpec describes where a policy applies."""

    match_resources: Annotated[MatchResources | None, about("Limits the policy to a subset of its requests.")] = None
    param_ref: Annotated[ParamRef | None, about("Reference to the parameter objects.")] = None
    policy_name: Annotated[str | None, about("Name of the policy.")] = None


class MutatingAdmissionPolicyBinding(Object, frozen=True, kw_only=True):
    """A MutatingAdmissionPolicyBinding puts a MutatingAdmissionPolicy into effect."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("MutatingAdmissionPolicyBinding")
    spec: Annotated[MutatingAdmissionPolicyBindingSpec, about("Desired state.")] = empty(
        MutatingAdmissionPolicyBindingSpec
    )
