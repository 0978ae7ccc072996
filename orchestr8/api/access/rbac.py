"""Roles and role bindings. Source: the Kubernetes API reference, rbac.authorization.k8s.io/v1.

Rules only grant access and never deny it. They are evaluated in rules.py.
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated, ClassVar

from orchestr8.api.fields import ApiStruct, about, always, change, empty, fill
from orchestr8.api.machinery.columns import AGE, CREATED_AT, NAME, Cell, Column, age, name_and_creation
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import LabelSelector, Object, ObjectMeta
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_selector

GROUP = "rbac.authorization.k8s.io"
AUTOUPDATE = "rbac.authorization.kubernetes.io/autoupdate"  # "false" preserves edits to a default role
DEVELOPER_ROLE = "orchestr8:developer"
EDITING_ROLES = ("edit", "admin", DEVELOPER_ROLE)  # they can create pods, but cannot change a Pod Security level
AGGREGATE_TO = f"{GROUP}/aggregate-to-"  # label that aggregates a ClusterRole into admin, edit or view


class PolicyRule(ApiStruct, frozen=True, kw_only=True):
    """A PolicyRule allows verbs on a set of resources or non-resource paths."""

    api_groups: Annotated[tuple[str, ...], about('API groups of the resources; "" is the core group, * is all.')] = ()
    non_resource_urls: Annotated[
        tuple[str, ...],
        about("Non-resource paths; a trailing * matches any suffix. Only allowed in a ClusterRole."),
    ] = ()
    resource_names: Annotated[tuple[str, ...], about("Names of objects; empty for all.")] = ()
    resources: Annotated[
        tuple[str, ...], about("Plural resource names, optionally with a subresource as in pods/log; * for all.")
    ] = ()
    verbs: Annotated[tuple[str, ...], about("Allowed verbs; * for all.")] = always(())


class AggregationRule(ApiStruct, frozen=True, kw_only=True):
    """An AggregationRule selects the ClusterRoles whose rules a ClusterRole combines."""

    cluster_role_selectors: Annotated[
        tuple[LabelSelector, ...], about("ClusterRoles that match any of these selectors are included.")
    ] = ()


class Role(Object, frozen=True, kw_only=True):
    """A Role is a set of permissions in one namespace. A RoleBinding grants it."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("Role")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    rules: Annotated[tuple[PolicyRule, ...], about("Permissions that the role grants.")] = always(())


class ClusterRole(Object, frozen=True, kw_only=True):
    """A ClusterRole is a set of permissions in the whole cluster or, granted by a RoleBinding, in one namespace."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("ClusterRole")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    aggregation_rule: Annotated[
        AggregationRule | None,
        about("Combines other ClusterRoles into this role, whose rules the system then manages."),
    ] = None
    rules: Annotated[tuple[PolicyRule, ...], about("Permissions that the role grants.")] = always(())


class RoleRef(ApiStruct, frozen=True, kw_only=True):
    """A RoleRef names the role that a binding grants."""

    ATOMIC: ClassVar[bool] = True

    api_group: Annotated[str, about("API group of the role.")] = always("")
    kind: Annotated[str, about("Role or ClusterRole.")] = always("")
    name: Annotated[str, about("Name of the role.")] = always("")


class Subject(ApiStruct, frozen=True, kw_only=True):
    """A Subject is a user, group or ServiceAccount that a binding grants a role to."""

    ATOMIC: ClassVar[bool] = True

    kind: Annotated[str, about("User, Group or ServiceAccount.")] = always("")
    api_group: Annotated[str | None, about("API group of the kind; empty for ServiceAccount.")] = None
    name: Annotated[str, about("Name of the user, group or service account.")] = always("")
    namespace: Annotated[str | None, about("Namespace of a service account.")] = None


class RoleBinding(Object, frozen=True, kw_only=True):
    """A RoleBinding grants a role to subjects in the namespace of the binding."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("RoleBinding")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    role_ref: Annotated[RoleRef, about("Role to grant: a Role in the same namespace, or a ClusterRole.")] = empty(
        RoleRef
    )
    subjects: Annotated[tuple[Subject, ...], about("Users, groups and ServiceAccounts that are granted the role.")] = ()


class ClusterRoleBinding(Object, frozen=True, kw_only=True):
    """A ClusterRoleBinding grants a ClusterRole to subjects in the whole cluster."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("ClusterRoleBinding")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    role_ref: Annotated[RoleRef, about("ClusterRole to grant.")] = empty(RoleRef)
    subjects: Annotated[tuple[Subject, ...], about("Users, groups and ServiceAccounts that are granted the role.")] = ()


def default_binding(binding: RoleBinding | ClusterRoleBinding) -> RoleBinding | ClusterRoleBinding:
    role_ref = fill(binding.role_ref, api_group=GROUP)
    return change(binding, role_ref=role_ref, subjects=tuple(map(_subject, binding.subjects)))


def _subject(subject: Subject) -> Subject:
    return subject if subject.kind == "ServiceAccount" else fill(subject, api_group=GROUP)


def check_role(errors: FieldErrors, role: Role) -> None:
    for index, rule in enumerate(role.rules):
        _check_rule(errors, rule, f"rules[{index}]", namespaced=True)


def check_cluster_role(errors: FieldErrors, role: ClusterRole) -> None:
    for index, rule in enumerate(role.rules):
        _check_rule(errors, rule, f"rules[{index}]", namespaced=False)
    if role.aggregation_rule is None:
        return
    path = "aggregationRule.clusterRoleSelectors"
    if not role.aggregation_rule.cluster_role_selectors:
        errors.required(path, "specify at least one selector, or omit aggregationRule")
    for index, selector in enumerate(role.aggregation_rule.cluster_role_selectors):
        check_selector(errors, selector, f"{path}[{index}]")


def check_role_binding(errors: FieldErrors, binding: RoleBinding) -> None:
    _check_binding(errors, binding, ("ClusterRole", "Role"))


def check_cluster_role_binding(errors: FieldErrors, binding: ClusterRoleBinding) -> None:
    _check_binding(errors, binding, ("ClusterRole",))


def check_binding_update(
    errors: FieldErrors, old: RoleBinding | ClusterRoleBinding, new: RoleBinding | ClusterRoleBinding
) -> None:
    """Check that roleRef is unchanged, so that permission to edit subjects cannot give them another role."""
    if new.role_ref != old.role_ref:
        errors.invalid("roleRef", new.role_ref, "cannot change roleRef: delete the binding and create it again")


def _check_rule(errors: FieldErrors, rule: PolicyRule, path: str, *, namespaced: bool) -> None:
    if not rule.verbs:
        errors.required(f"{path}.verbs", "verbs must contain at least one value")
    if rule.non_resource_urls:
        urls = list(rule.non_resource_urls)
        if namespaced:
            errors.invalid(f"{path}.nonResourceURLs", urls, "non-resource URLs are not namespaced: use a ClusterRole")
        if rule.api_groups or rule.resources or rule.resource_names:
            errors.invalid(
                f"{path}.nonResourceURLs", urls, "a rule cannot apply to both resources and non-resource URLs"
            )
        return
    if not rule.api_groups:
        errors.required(f"{path}.apiGroups", 'a resource rule needs an API group; the core group is ""')
    if not rule.resources:
        errors.required(f"{path}.resources", "a resource rule needs at least one resource")


def _check_binding(errors: FieldErrors, binding: RoleBinding | ClusterRoleBinding, role_kinds: tuple[str, ...]) -> None:
    role = binding.role_ref
    errors.one_of("roleRef.apiGroup", role.api_group, (GROUP,))
    errors.one_of("roleRef.kind", role.kind, role_kinds, optional=False)
    if not role.name:
        errors.required("roleRef.name")
    elif problem := syntax.path_segment(role.name):
        errors.invalid("roleRef.name", role.name, problem)
    for index, subject in enumerate(binding.subjects):
        _check_subject(errors, subject, f"subjects[{index}]", namespaced=isinstance(binding, RoleBinding))


def _check_subject(errors: FieldErrors, subject: Subject, path: str, *, namespaced: bool) -> None:
    if not subject.name:
        errors.required(f"{path}.name")
    match subject.kind:
        case "ServiceAccount":
            if subject.name and (problem := syntax.subdomain(subject.name)):
                errors.invalid(f"{path}.name", subject.name, problem)
            if subject.api_group:
                errors.not_supported(f"{path}.apiGroup", subject.api_group, ("",))
            if not subject.namespace and not namespaced:  # a RoleBinding defaults to its own namespace
                errors.required(f"{path}.namespace", "a ClusterRoleBinding has no namespace to default to")
        case "User" | "Group":
            errors.one_of(f"{path}.apiGroup", subject.api_group, (GROUP,))
        case other:
            errors.not_supported(f"{path}.kind", other, ("Group", "ServiceAccount", "User"))


def _binding_row(binding: RoleBinding | ClusterRoleBinding, now: dt.datetime) -> list[Cell]:
    names: dict[str, list[str]] = {"User": [], "Group": [], "ServiceAccount": []}
    for subject in binding.subjects:
        where = f"{subject.namespace or ''}/" if subject.kind == "ServiceAccount" else ""
        names[subject.kind].append(where + subject.name)
    return [
        binding.metadata.name,
        f"{binding.role_ref.kind}/{binding.role_ref.name}",
        age(binding.metadata.creation_timestamp, now),
        *(", ".join(each) for each in names.values()),
    ]


_BINDING = (
    NAME,
    Column("Role", "Role that the binding grants."),
    AGE,
    Column("Users", "Users that are granted the role.", priority=1),
    Column("Groups", "Groups that are granted the role.", priority=1),
    Column("ServiceAccounts", "Service accounts that are granted the role.", priority=1),
)


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=Role,
        name_syntax=syntax.path_segment,
        validate=check_role,
        columns=(NAME, CREATED_AT),
        row=name_and_creation,
    ),
    Kind(
        cls=RoleBinding,
        name_syntax=syntax.path_segment,
        defaults=default_binding,
        validate=check_role_binding,
        validate_update=check_binding_update,
        columns=_BINDING,
        row=_binding_row,
    ),
    Kind(
        cls=ClusterRole,
        name_syntax=syntax.path_segment,
        namespaced=False,
        validate=check_cluster_role,
        columns=(NAME, CREATED_AT),
        row=name_and_creation,
    ),
    Kind(
        cls=ClusterRoleBinding,
        name_syntax=syntax.path_segment,
        namespaced=False,
        defaults=default_binding,
        validate=check_cluster_role_binding,
        validate_update=check_binding_update,
        columns=_BINDING,
        row=_binding_row,
    ),
)
