"""Authorize requests with RBAC, and a node's requests also by object ownership. Everything else is denied.

All permissions come from bindings, including those of ``orchestr8:viewers`` and nodes; only ``system:masters`` needs
none. The bindings are indexed by subject, and the index is cached until a binding or role changes, so a request only
looks up its own user and groups. Rule matching is in api/access/rules.py, and the default roles are in
controllers/cluster/default_roles.py.

A namespace's bindings also apply in its previews and rehearsals. They are not copied, so access to both ends together.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterator
from dataclasses import dataclass
from itertools import islice

import msgspec

from orchestr8 import limits
from orchestr8.api import kinds, operation
from orchestr8.api.access.rbac import ClusterRoleBinding, PolicyRule, Role, RoleBinding, Subject
from orchestr8.api.access.rules import ALL, Attributes, RuleIndex, allows
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import Forbidden
from orchestr8.master.access.identity import Identity
from orchestr8.master.controllers.cluster.default_roles import ROLES, cluster_role, cluster_role_bindings
from orchestr8.master.nodes.assignments import needed_objects, registry_secrets
from orchestr8.master.state import cluster_settings
from orchestr8.master.state.copy_records import find_original
from orchestr8.pki.bearer_tokens import account_user
from orchestr8.pki.certificates import ADMINS
from orchestr8.pki.signers import NODE
from orchestr8.rpc.service import NODES
from orchestr8.store.command import Key
from orchestr8.store.view import View
from orchestr8.util.sized_cache import cached_by_size

_CACHE_ENTRIES, _CACHE_ENTRY_CHARS = 2_048, 512  # cache of allowed requests: number of entries, and size of each
_INDEX_CACHE_BYTES, _INDEX_ENTRY_BYTES = 2 * limits.STORE_BYTES, 100  # room for all current roles
_SCANNED_RULES = 32  # up to this many rules, a linear scan is faster than an index
SUGGESTION_PREFIX = "; the user can "
_SUGGESTION_GRANTS = 32  # bindings searched for a namespace to suggest, so that a denial stays cheap
_IS_NAMESPACED = {(kind.group, kind.plural): kind.namespaced for kind in kinds.KINDS}
_PUBLIC_RESOURCES = frozenset(
    {"selfsubjectaccessreviews", "selfsubjectrulesreviews", "selfsubjectreviews", "clustertrustbundles"}
)


def check(identity: Identity, attributes: Attributes, view: View, explanation: str = "") -> None:
    """Raise Forbidden, with the user and the action, unless the request is allowed.

    ``explanation`` starts the message. It is for a permission that the user would not connect with their command.
    """
    # Clients repeat the same requests, so cache the result. A rule that allows a request without a name allows it for
    # every name.
    allowed, wanted = view.derived(_KINDS, _new_cache), attributes
    key = identity.user, identity.groups, wanted.verb, wanted.group, wanted.resource, wanted.subresource
    if (key, wanted.namespace) in allowed:
        return
    if not is_allowed(identity, attributes, view):
        denial = denial_message(identity, attributes, view) + _suggest_namespace(identity, attributes, view)
        raise Forbidden(f"{explanation}: {denial}" if explanation else denial)
    nameless = msgspec.structs.replace(attributes, name="")
    if wanted.resource and any(grant.allows(nameless) for grant in _bound_grants(identity, wanted.namespace, view)):
        if len(allowed) >= _CACHE_ENTRIES:
            allowed.clear()
        if len(repr(key)) + len(wanted.namespace) <= _CACHE_ENTRY_CHARS:
            allowed.add((key, wanted.namespace))


def _new_cache(_view: View) -> set[Hashable]:
    return set()


def is_allowed(identity: Identity, attributes: Attributes, view: View) -> bool:
    return bool(reason_allowed(identity, attributes, view))


def reason_allowed(identity: Identity, attributes: Attributes, view: View) -> str:
    """Return a human-readable description of what allows the request, or "" if nothing does."""
    for grant in grants(identity, attributes.namespace, view):
        if grant.allows(attributes):
            return grant.description
    node = requesting_node(identity)
    return f"the object belongs to node {node}" if node and belongs_to_node(node, attributes, view) else ""


def is_admin(identity: Identity, view: View) -> bool:
    """Return whether the identity has full access. Required for equally powerful actions, such as reading backups."""
    return is_allowed(identity, Attributes(ALL, ALL, ALL), view)


def has_any_permission(identity: Identity, verbs: Collection[str], view: View) -> bool:
    """Return whether the identity may use one of the verbs anywhere, on a resource that is not open to everyone."""
    subjects = {("User", identity.user), *(("Group", group) for group in identity.groups)}
    by_subject, wanted = view.derived(_KINDS, _by_subject), {ALL, *verbs}
    # Many bindings share one role, whose rules need to be scanned only once.
    roles = {_Rules(grant.rules or ()) for key, own in by_subject.items() if key[:2] in subjects for grant in own}
    return ADMINS in identity.groups or any(
        not wanted.isdisjoint(rule.verbs) and not _PUBLIC_RESOURCES.issuperset(rule.resources)
        for role in roles
        for rule in role.rules
    )


def denial_message(identity: Identity, attributes: Attributes, view: View) -> str:
    """Explain why a request was denied, and list any of the user's bindings whose role does not exist."""
    dangling = [grant.description for grant in grants(identity, attributes.namespace, view) if grant.rules is None]
    hint = f"; these bindings refer to a missing role: {', '.join(dangling[:3])}" if dangling else ""
    if not attributes.resource:
        return f'User "{identity.user}" cannot {attributes.verb} path "{attributes.path}"{hint}'
    group = f".{attributes.group}" if attributes.group else ""
    name = f' "{attributes.name}"' if attributes.name else ""
    scope = f'in the namespace "{attributes.namespace}"' if attributes.namespace else "at the cluster scope"
    return (
        f'{attributes.resource}{group}{name} is forbidden: User "{identity.user}" cannot {attributes.verb} resource '
        f'"{attributes.full_resource}" in API group "{attributes.group}" {scope}{hint}'
    )


def _suggest_namespace(identity: Identity, denied: Attributes, view: View) -> str:
    """Name a namespace in which the user may make the same request, or else list pods. The command line parses this.

    Only the user's own bindings are searched, so the message reveals no other namespace.
    """
    if not denied.resource:
        return ""
    by_subject = view.derived(_KINDS, _namespaced_grants)
    subjects = (("User", identity.user), *(("Group", group) for group in identity.groups))
    own = list(islice((each for subject in subjects for each in by_subject.get(subject, ())), _SUGGESTION_GRANTS))
    requests = [denied] if _IS_NAMESPACED.get((denied.group, denied.resource), bool(denied.namespace)) else []
    list_pods = Attributes(verb="list", resource="pods", namespace=denied.namespace)
    if own and not is_allowed(identity, list_pods, view):
        requests.append(list_pods)
    for request in requests:
        for namespace, grant in own:
            if grant.allows(request):
                return f'{SUGGESTION_PREFIX}{request.verb} {request.full_resource} in the namespace "{namespace}"'
    return ""


@dataclass(frozen=True, eq=False)
class Grant:
    """The permissions that one binding grants.

    ``rules`` is None if its role does not exist. ``description`` is a human-readable name for the binding.
    """

    rules: tuple[PolicyRule, ...] | None
    description: str

    def allows(self, attributes: Attributes) -> bool:
        rules = self.rules or ()
        return (
            _index(_Rules(rules)).allow(attributes)
            if len(rules) > _SCANNED_RULES
            else any(allows(rule, attributes) for rule in rules)
        )


class _Rules:
    """Cache key that compares a role's rules by identity."""

    __slots__ = ("rules",)

    def __init__(self, rules: tuple[PolicyRule, ...]) -> None:
        self.rules = rules

    def __hash__(self) -> int:
        return id(self.rules)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Rules) and self.rules is other.rules


def _index_bytes(_: RuleIndex, key: _Rules) -> int:
    lists = (
        (rule.verbs, rule.api_groups, rule.resources, rule.resource_names, rule.non_resource_urls) for rule in key.rules
    )
    return sum(_INDEX_ENTRY_BYTES + len(value) for of_rule in lists for values in of_rule for value in values)


@cached_by_size(256, _INDEX_CACHE_BYTES, _index_bytes)
def _index(key: _Rules) -> RuleIndex:
    """Index the rules of one role.

    The index is cached across changes to other roles and bindings. Otherwise a user with twenty large roles would wait
    for all of them to be reindexed after every change.
    """
    return RuleIndex(key.rules)


# Administrators keep their permissions regardless of roles and bindings, so that they can always repair those.
_ADMIN_GRANT = Grant(ROLES["cluster-admin"].rules, f"member of {ADMINS}")
_DELETE_COPY = Grant(
    (PolicyRule(api_groups=("",), resources=("namespaces",), verbs=("delete",)),), "permission to create this copy"
)
_CREATE_OPERATIONS = Attributes("create", operation.GROUP, operation.PLURAL)
_KINDS = frozenset({"ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding"})
_SubjectKey = tuple[str, str, str]  # User or Group, name, namespace ("" for cluster-wide)


def grants(identity: Identity, namespace: str, view: View) -> Iterator[Grant]:
    """Yield every grant that applies to a request in ``namespace``, or to a cluster-scoped request if it is ""."""
    yield from _bound_grants(identity, namespace, view)
    if namespace and (original := find_original(view, namespace)):
        inherited = list(_bound_grants(identity, original, view, cluster_wide=False))
        yield from inherited
        if any(each.allows(_CREATE_OPERATIONS) for each in inherited):
            yield _DELETE_COPY  # which is how a preview gets fresh data


def _bound_grants(identity: Identity, namespace: str, view: View, *, cluster_wide: bool = True) -> Iterator[Grant]:
    """Yield the grants that depend only on roles and bindings, so that a decision can be cached until those change."""
    if ADMINS in identity.groups:
        yield _ADMIN_GRANT
        return
    by_subject = view.derived(_KINDS, _by_subject)
    for kind, name in (("User", identity.user), *(("Group", group) for group in identity.groups)):
        if cluster_wide:
            yield from by_subject.get((kind, name, ""), ())
        if namespace:
            yield from by_subject.get((kind, name, namespace), ())


def effective_rules(identity: Identity, namespace: str, view: View) -> tuple[PolicyRule, ...]:
    return tuple(rule for grant in grants(identity, namespace, view) for rule in grant.rules or ())


def role_rules(binding: RoleBinding | ClusterRoleBinding, view: View) -> tuple[PolicyRule, ...] | None:
    """Return the rules of the binding's role, or None if the role does not exist."""
    if binding.role_ref.kind == "Role":
        role = view.get(Role, binding.metadata.namespace, binding.role_ref.name)
        return role.rules if role is not None else None
    named_role = cluster_role(view, binding.role_ref.name)
    return named_role.rules if named_role is not None else None


def _by_subject(view: View) -> dict[_SubjectKey, list[Grant]]:
    by_subject: dict[_SubjectKey, list[Grant]] = {}
    bindings: list[RoleBinding | ClusterRoleBinding] = [*cluster_role_bindings(view), *view.list(RoleBinding)]
    for binding in bindings:
        role, meta = binding.role_ref, binding.metadata
        grant = Grant(role_rules(binding, view), f'{binding.kind} "{meta.name}" of {role.kind} "{role.name}"')
        for subject in binding.subjects:
            by_subject.setdefault((*_subject_name(subject, meta.namespace), meta.namespace), []).append(grant)
    return by_subject


def _namespaced_grants(view: View) -> dict[tuple[str, str], list[tuple[str, Grant]]]:
    """Return the namespace and grant of each subject's role bindings."""
    by_subject: dict[tuple[str, str], list[tuple[str, Grant]]] = {}
    for (kind, name, namespace), own in view.derived(_KINDS, _by_subject).items():
        if namespace:
            by_subject.setdefault((kind, name), []).extend((namespace, grant) for grant in own)
    return by_subject


def _subject_name(subject: Subject, namespace: str) -> tuple[str, str]:
    """Return the subject's kind and name. A service account is treated as the user that its tokens identify.

    A service account's namespace defaults to the binding's ``namespace``.
    """
    if subject.kind == "ServiceAccount":
        return "User", account_user(subject.namespace or namespace, subject.name)
    return subject.kind, subject.name


LEASE_NAMESPACE = "kube-node-lease"

_REFERENCED_KINDS = {
    "configmaps": "ConfigMap",
    "persistentvolumeclaims": "PersistentVolumeClaim",
    "persistentvolumes": "PersistentVolume",
    "secrets": "Secret",
}


def requesting_node(identity: Identity) -> str:
    """Return the name of the node that sent the request, or ""."""
    if NODES in identity.groups and identity.user.startswith(NODE):
        return identity.user.removeprefix(NODE)
    return ""


def belongs_to_node(node: str, attributes: Attributes, view: View) -> bool:
    """Return whether the request is for an object that belongs to the node.

    A node owns its Node and Lease, the pods bound to it, and the objects that those pods reference. The ``system:node``
    ClusterRole defines what a node may do to any object, and admission/checks.py restricts what it may write to its
    own.

    Source: Kubernetes, "Using Node Authorization".
    """
    match (attributes.group, attributes.resource, attributes.subresource, attributes.verb):
        case ("", "nodes", "", "create"):
            return True  # the name is not known yet; admission checks it
        case ("", "nodes", "" | "status", "update" | "patch"):
            return attributes.name == node
        case ("coordination.k8s.io", "leases", "", "create"):
            return attributes.namespace == LEASE_NAMESPACE
        case ("coordination.k8s.io", "leases", "", "get" | "update" | "patch" | "delete"):
            return attributes.namespace == LEASE_NAMESPACE and attributes.name == node
        case ("", "pods", "", "list" | "watch"):
            return attributes.node_selected == node
        case (
            ("", "pods", "", "get" | "delete")
            | ("", "pods", "status", "get" | "update" | "patch")
            | ("", "pods", "eviction", "create")
        ):
            pod = view.get(Pod, attributes.namespace, attributes.name)
            return pod is not None and pod.spec.node_name == node
        case ("", resource, "", "get" | "list" | "watch") if resource in _REFERENCED_KINDS and attributes.name:
            return _is_needed(node, Key(_REFERENCED_KINDS[resource], attributes.namespace, attributes.name), view)
        case ("", "serviceaccounts", "", "get"):
            return any(
                pod.metadata.namespace == attributes.namespace and pod.spec.service_account_name == attributes.name
                for pod in view.pods_on(node)
            )
    return False


def _is_needed(node: str, key: Key, view: View) -> bool:
    """Return whether one of the node's pods references the object, or all nodes need it to pull images."""
    return key in registry_secrets(cluster_settings.cluster_settings(view)) or any(
        key in needed_objects(view, pod) for pod in view.pods_on(node)
    )
