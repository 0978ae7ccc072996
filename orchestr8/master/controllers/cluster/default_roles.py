"""Default ClusterRoles and ClusterRoleBindings, and lookups of the effective ones.

Names, labels and purposes follow Kubernetes ("Using RBAC Authorization", default roles), except for the roles of
components that cannot run alongside orchestr8. A default applies even while it is not stored: before the controller
first runs, and after a user deletes it.

The rules of view, edit, admin and the cluster-wide viewer role are derived from the served kinds, so new kinds are
included automatically. view cannot read Secrets or role bindings. edit cannot change roles, quotas or objects that only
the system writes. A developer is an editor who may also start operations, which restore and copy the namespace's data.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from orchestr8.api import operation
from orchestr8.api.access import rbac
from orchestr8.api.access.certificates import GROUP as CERTIFICATES
from orchestr8.api.access.rbac import AggregationRule, ClusterRole, ClusterRoleBinding, PolicyRule, RoleRef, Subject
from orchestr8.api.core.events import EVENTS_GROUP
from orchestr8.api.kinds import KINDS, SERVED
from orchestr8.api.machinery import selectors
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import LabelSelector, ObjectMeta
from orchestr8.store.view import View

READ = ("get", "list", "watch")
WRITE = ("create", "delete", "deletecollection", "patch", "update")

_RBAC_KINDS = ("Role", "RoleBinding")
_SECRET = ("Secret",)
# A signer trusts the pod identity in a PodCertificateRequest, so write access would allow impersonating any pod.
_WRITTEN_BY_SYSTEM = ("ControllerRevision", "CSIStorageCapacity", "Endpoints", "EndpointSlice", "PodCertificateRequest")
_NOT_EDITED = (*_RBAC_KINDS, *_WRITTEN_BY_SYSTEM, "LimitRange", "ResourceQuota")
# Subresources: view excludes those that connect to a pod, and edit excludes those that only the system writes.
_CONNECT_SUBRESOURCES = ("attach", "exec", "portforward", "proxy")
_SYSTEM_SUBRESOURCES = ("binding", "finalize", "log", "status")

_Row = tuple[str, str]  # group, resource
AGGREGATE_TO_VIEWER = "orchestr8.io/aggregate-to-viewer"
_AGGREGATE_TO_DEVELOPER = "orchestr8.io/aggregate-to-developer"
_VIEW, _EDIT, _ADMIN = (f"{rbac.AGGREGATE_TO}{role}" for role in ("view", "edit", "admin"))
_AUTOSCALER_ROLE = "system:controller:horizontal-pod-autoscaler"  # metrics adapters authorize this account
_HEALTH = ("/healthz", "/livez", "/readyz")
_VERSION = ("/version", "/version/")
_AUTHENTICATION, _AUTHORIZATION = "authentication.k8s.io", "authorization.k8s.io"
_DEVICES = "resource.k8s.io"
_EVERYTHING = (
    PolicyRule(api_groups=("*",), resources=("*",), verbs=("*",)),
    PolicyRule(non_resource_urls=("*",), verbs=("*",)),
)
_WRITE_EVENTS = PolicyRule(api_groups=("", EVENTS_GROUP), resources=("events",), verbs=("create", "patch", "update"))


def view_rules() -> tuple[PolicyRule, ...]:
    viewable = [kind for kind in _namespaced() if kind.kind not in (*_SECRET, *_RBAC_KINDS)]
    own = PolicyRule(api_groups=("",), resources=("namespaces", "namespaces/status"), verbs=READ)
    return (own, *_rules(_viewable_resources(viewable), READ))


def edit_rules() -> tuple[PolicyRule, ...]:
    edited = [kind for kind in _namespaced() if kind.stored and kind.kind not in _NOT_EDITED]
    impersonate = PolicyRule(api_groups=("",), resources=("serviceaccounts",), verbs=("impersonate",))
    # A read-only request through the proxy subresource is authorized as a get.
    read = PolicyRule(api_groups=("",), resources=("pods/proxy", "secrets", "services/proxy"), verbs=READ)
    return (impersonate, read, *_rules(_editable_resources(edited), WRITE))


def admin_rules() -> tuple[PolicyRule, ...]:
    manage_roles = PolicyRule(api_groups=(rbac.GROUP,), resources=("rolebindings", "roles"), verbs=(*READ, *WRITE))
    review_access = PolicyRule(
        api_groups=("authorization.k8s.io",), resources=("localsubjectaccessreviews",), verbs=("create",)
    )
    return (manage_roles, review_access)


def viewer_rules() -> tuple[PolicyRule, ...]:
    """Return the cluster-wide rules that viewers get in addition to ``view``."""
    viewable = [kind for kind in KINDS if "get" in kind.verbs and (not kind.namespaced or kind.kind in _RBAC_KINDS)]
    paths = ("/metrics", "/orchestr8/*")
    return (PolicyRule(non_resource_urls=paths, verbs=("get",)), *_rules(_viewable_resources(viewable), READ))


def _namespaced() -> list[Kind]:
    return [kind for kind in SERVED if kind.namespaced and "get" in kind.verbs]


def _viewable_resources(kinds: Iterable[Kind]) -> Iterator[_Row]:
    for kind in kinds:
        yield kind.group, kind.plural
        for sub in kind.subresources:
            if "get" in sub.verbs and sub.name not in _CONNECT_SUBRESOURCES:
                yield kind.group, f"{kind.plural}/{sub.name}"


def _editable_resources(kinds: Iterable[Kind]) -> Iterator[_Row]:
    for kind in kinds:
        yield kind.group, kind.plural
        for sub in kind.subresources:
            if sub.name not in _SYSTEM_SUBRESOURCES:
                yield kind.group, f"{kind.plural}/{sub.name}"


def _rules(rows: Iterable[_Row], verbs: tuple[str, ...]) -> Iterator[PolicyRule]:
    """Yield one rule for each API group."""
    groups: dict[str, list[str]] = {}
    for group, resource in sorted(rows):
        groups.setdefault(group, []).append(resource)
    for group, resources in groups.items():
        yield PolicyRule(api_groups=(group,), resources=tuple(resources), verbs=verbs)


def cluster_role(view: View, name: str) -> ClusterRole | None:
    """Return the effective role: the stored one, or else the default."""
    return view.get(ClusterRole, "", name) or ROLES.get(name)


def cluster_roles(view: View) -> Iterable[ClusterRole]:
    """Return all effective roles."""
    return {**ROLES, **{role.metadata.name: role for role in view.list(ClusterRole)}}.values()


def cluster_role_bindings(view: View) -> Iterable[ClusterRoleBinding]:
    """Return all effective bindings."""
    return {**BINDINGS, **{binding.metadata.name: binding for binding in view.list(ClusterRoleBinding)}}.values()


def aggregated(role: ClusterRole, roles: Iterable[ClusterRole]) -> ClusterRole:
    """Return ``role`` with the rules of the roles that its aggregationRule selects, or itself if unchanged."""
    if role.aggregation_rule is None:
        return role
    role_selectors = [selectors.from_object(each) for each in role.aggregation_rule.cluster_role_selectors]
    rules: dict[PolicyRule, None] = {}
    for each in sorted(roles, key=lambda each: each.metadata.name):
        if each.metadata.name != role.metadata.name and any(
            one.matches(each.metadata.labels) for one in role_selectors
        ):
            rules |= dict.fromkeys(each.rules)
    # Compare as sets, or two roles that aggregate each other would reorder their rules forever.
    return role if set(role.rules) == set(rules) else msgspec.structs.replace(role, rules=tuple(rules))


def _metadata(name: str, to: str = "") -> ObjectMeta:
    labels = {"kubernetes.io/bootstrapping": "rbac-defaults"} | ({to: "true"} if to else {})
    return ObjectMeta(name=name, labels=labels, annotations={rbac.AUTOUPDATE: "true"})


def _role(name: str, *rules: PolicyRule, to: str = "") -> ClusterRole:
    """Return a default role. ``to`` is the label that aggregates its rules into another role."""
    return ClusterRole(metadata=_metadata(name, to), rules=rules)


def _aggregate_role(name: str, *labels: str, to: str = "") -> ClusterRole:
    """Return a role that aggregates the roles with any of the labels."""
    role_selectors = tuple(LabelSelector(match_labels={label: "true"}) for label in labels)
    return msgspec.structs.replace(
        _role(name, to=to), aggregation_rule=AggregationRule(cluster_role_selectors=role_selectors)
    )


def _rule(resources: str, *verbs: str, group: str = "") -> PolicyRule:
    return PolicyRule(api_groups=(group,), resources=tuple(resources.split()), verbs=verbs)


def _approver(signer: str) -> ClusterRole:
    """Return the role that allows approving certificate requests for this signer, given permission to update them."""
    rule = PolicyRule(
        api_groups=(CERTIFICATES,),
        resources=("signers",),
        resource_names=(f"kubernetes.io/{signer}",),
        verbs=("approve",),
    )
    return _role(f"system:certificates.k8s.io:{signer}-approver", rule)


def _get(*paths: str) -> PolicyRule:
    return PolicyRule(non_resource_urls=paths, verbs=("get",))


_ROLES = (
    _role("cluster-admin", *_EVERYTHING),
    # user-facing roles
    _role("system:aggregate-to-view", *view_rules(), to=_VIEW),
    _role("system:aggregate-to-edit", *edit_rules(), to=_EDIT),
    _role("system:aggregate-to-admin", *admin_rules(), to=_ADMIN),
    _role("orchestr8:aggregate-to-viewer", *viewer_rules(), to=AGGREGATE_TO_VIEWER),
    _role(
        "orchestr8:aggregate-to-developer",
        _rule(operation.PLURAL, "create", group=operation.GROUP),
        to=_AGGREGATE_TO_DEVELOPER,
    ),
    _aggregate_role("view", _VIEW, to=_EDIT),
    _aggregate_role("edit", _EDIT, to=_ADMIN),
    _aggregate_role("admin", _ADMIN),
    _aggregate_role("orchestr8:viewer", _VIEW, AGGREGATE_TO_VIEWER),
    _aggregate_role(rbac.DEVELOPER_ROLE, _EDIT, _AGGREGATE_TO_DEVELOPER),
    # roles for all users
    _role(
        "system:basic-user",
        _rule("selfsubjectaccessreviews selfsubjectrulesreviews", "create", group=_AUTHORIZATION),
        _rule("selfsubjectreviews", "create", group=_AUTHENTICATION),
    ),
    _role(
        "system:discovery", _get("/api", "/api/*", "/apis", "/apis/*", "/openapi", "/openapi/*", *_HEALTH, *_VERSION)
    ),
    _role("system:service-account-issuer-discovery", _get("/.well-known/openid-configuration", "/openid/v1/jwks")),
    _role("system:cluster-trust-bundle-discovery", _rule("clustertrustbundles", *READ, group=CERTIFICATES)),
    _role("system:public-info-viewer", _get(*_HEALTH, *_VERSION)),
    # nodes; access to a node's own objects is in master/apiserver/authorization.py
    _role(
        "system:node",
        _rule("nodes services endpoints", *READ),
        _rule("endpointslices", *READ, group="discovery.k8s.io"),
        _WRITE_EVENTS,
    ),
    # third-party components
    _role("system:monitoring", _get("/metrics", *_HEALTH, *(f"{path}/*" for path in _HEALTH))),
    _role(
        "system:auth-delegator",
        _rule("tokenreviews", "create", group=_AUTHENTICATION),
        _rule("subjectaccessreviews", "create", group=_AUTHORIZATION),
    ),
    _role(
        _AUTOSCALER_ROLE,
        _rule("*", "get", "list", group="custom.metrics.k8s.io"),
        _rule("*", "get", "list", group="external.metrics.k8s.io"),
    ),
    _role(
        "system:kubelet-api-admin", _rule("nodes", *READ), _rule("nodes/log nodes/metrics nodes/proxy nodes/stats", "*")
    ),
    *map(_approver, ("kube-apiserver-client", "kube-apiserver-client-kubelet", "kubelet-serving")),
    _role("system:node-problem-detector", _rule("nodes", "get"), _rule("nodes/status", "patch"), _WRITE_EVENTS),
    _role(
        "system:persistent-volume-provisioner",
        _rule("persistentvolumes", *READ, "create", "delete"),
        _rule("persistentvolumeclaims", *READ, "update"),
        _rule("storageclasses", *READ, group="storage.k8s.io"),
        _rule("events", "watch"),
        _WRITE_EVENTS,
    ),
    _role(
        "system:volume-scheduler",
        _rule("persistentvolumeclaims persistentvolumes", *READ, "patch", "update"),
        _rule("storageclasses", *READ, group="storage.k8s.io"),
    ),
    _role(
        "system:kube-scheduler",
        _rule("namespaces nodes persistentvolumeclaims persistentvolumes replicationcontrollers services", *READ),
        _rule("pods", *READ, "delete"),
        _rule("pods/finalizers", "update"),
        _rule("pods/binding", "create"),
        _rule("pods/status", "patch", "update"),
        _rule("replicasets statefulsets", *READ, group="apps"),
        _rule("poddisruptionbudgets", *READ, group="policy"),
        _rule("csidrivers csinodes csistoragecapacities volumeattachments", *READ, group="storage.k8s.io"),
        _rule("deviceclasses devicetaintrules resourceslices", *READ, group=_DEVICES),
        _rule("resourceclaims resourceclaims/status", *READ, "patch", "update", group=_DEVICES),
        _rule("leases", "create", group="coordination.k8s.io"),
        PolicyRule(
            api_groups=("coordination.k8s.io",),
            resources=("leases",),
            resource_names=("kube-scheduler",),
            verbs=(*READ, "update"),
        ),
        _rule("tokenreviews", "create", group=_AUTHENTICATION),
        _rule("subjectaccessreviews", "create", group=_AUTHORIZATION),
        _WRITE_EVENTS,
    ),
)


def _binding(role: str, *groups: str) -> ClusterRoleBinding:
    """Return a binding of the role to the groups, named after the role."""
    return ClusterRoleBinding(
        metadata=_metadata(role),
        role_ref=RoleRef(api_group=rbac.GROUP, kind="ClusterRole", name=role),
        subjects=tuple(Subject(api_group=rbac.GROUP, kind="Group", name=group) for group in groups),
    )


_BINDINGS = (
    _binding("cluster-admin", "system:masters"),
    _binding("orchestr8:viewer", "orchestr8:viewers"),
    _binding("system:basic-user", "system:authenticated"),
    _binding("system:cluster-trust-bundle-discovery", "system:serviceaccounts"),
    msgspec.structs.replace(
        _binding(_AUTOSCALER_ROLE),
        subjects=(Subject(kind="ServiceAccount", namespace="kube-system", name="horizontal-pod-autoscaler"),),
    ),
    _binding("system:discovery", "system:authenticated"),
    _binding("system:monitoring", "system:monitoring"),
    _binding("system:node", "system:nodes"),
    _binding("system:service-account-issuer-discovery", "system:serviceaccounts"),
    _binding("system:public-info-viewer", "system:authenticated", "system:unauthenticated"),
)


def _resolve_aggregates(roles: Iterable[ClusterRole]) -> dict[str, ClusterRole]:
    """Return the roles with aggregated rules filled in. An aggregate must come after the roles that it selects."""
    by_name: dict[str, ClusterRole] = {}
    for role in roles:
        by_name[role.metadata.name] = aggregated(role, by_name.values())
    return by_name


ROLES = _resolve_aggregates(_ROLES)
BINDINGS = {binding.metadata.name: binding for binding in _BINDINGS}
