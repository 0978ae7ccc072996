"""Prevent privilege escalation: users cannot grant permissions that they do not hold.

To write a role, a user must hold all its rules or have the ``escalate`` verb on roles. To bind a role, a user must hold
all its rules or have the ``bind`` verb on it.

Source: Kubernetes, "Using RBAC Authorization" (privilege escalation prevention).
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from orchestr8.api.access.rbac import GROUP, ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding
from orchestr8.api.access.rules import Attributes, find_uncovered
from orchestr8.errors import Forbidden, NotFound
from orchestr8.master.apiserver.authorization import effective_rules, is_allowed, role_rules
from orchestr8.master.apiserver.fairness.threads import run_in_thread_if_large
from orchestr8.master.controllers.cluster.default_roles import ROLES

if TYPE_CHECKING:
    from orchestr8.master.apiserver.admission.context import AdmissionRequest

_RULE_BYTES = 100  # size of a typical rule


async def check_no_escalation(request: AdmissionRequest) -> None:
    """Raise Forbidden if the write grants permissions that the user lacks, or NotFound for a missing role."""
    match request.new:
        case Role() | ClusterRole() as role:
            if request.old is None or _granting_fields(request.old) != _granting_fields(role):
                await _check_grant(request, "escalate", request.target.kind.plural, request.name, _granted_rules(role))
        case RoleBinding() | ClusterRoleBinding() as binding:
            if request.old is None or request.old.subjects != binding.subjects:
                plural = "roles" if binding.role_ref.kind == "Role" else "clusterroles"
                await _check_grant(request, "bind", plural, binding.role_ref.name, role_rules(binding, request.view))


def _granting_fields(role: Role | ClusterRole) -> tuple[Any, ...]:
    """Return the fields that determine what a role grants. Labels count, because they select it for aggregation."""
    return role.rules, role.metadata.labels, role.aggregation_rule if isinstance(role, ClusterRole) else None


def _granted_rules(role: Role | ClusterRole) -> tuple[PolicyRule, ...]:
    """Return the rules that a role grants. An aggregated role could eventually grant anything."""
    is_aggregated = isinstance(role, ClusterRole) and role.aggregation_rule is not None
    return ROLES["cluster-admin"].rules if is_aggregated else role.rules


async def _check_grant(
    request: AdmissionRequest, verb: str, plural: str, name: str, granted: tuple[PolicyRule, ...] | None
) -> None:
    identity, view, namespace = request.context.identity, request.view, request.target.namespace
    if is_allowed(identity, Attributes(verb, GROUP, plural, namespace=namespace, name=name), view):
        return
    if granted is None:
        raise NotFound(f'{plural}.{GROUP} "{name}" not found')
    own_rules = effective_rules(identity, namespace, view)
    if missing := await run_in_thread_if_large(
        (len(granted) + len(own_rules)) * _RULE_BYTES, partial(find_uncovered, granted, own_rules)
    ):
        raise Forbidden(
            f'{request.target.resource} "{request.name}" is forbidden: it would grant permissions that user '
            f'"{identity.user}" does not have, such as: {missing}'
        )
