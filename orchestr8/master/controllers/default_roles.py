"""Define the ClusterRoles and ClusterRoleBindings that every cluster has, and return those in force.

Names, labels and purposes are Kubernetes' ("Using RBAC Authorization", default roles), without the roles of components
that nobody can run beside ours. One that is not stored is in force as defined below: before the first controller has
run, while older masters do not know these kinds, and after somebody has deleted it.

What view, edit and admin allow in a namespace, and what viewers see of the cluster, is derived from the served kinds: a
new kind is included by itself. Who may view sees no Secrets and no role bindings; who may edit changes neither roles
nor quotas, nor what only the system writes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from orchestr8.api import selectors
from orchestr8.api.access import rbac
from orchestr8.api.access.certificates import GROUP as CERTIFICATES
from orchestr8.api.access.rbac import AggregationRule, ClusterRole, ClusterRoleBinding, PolicyRule, RoleRef, Subject
from orchestr8.api.events import EVENTS_GROUP
from orchestr8.api.kind import Kind
from orchestr8.api.kinds import KINDS, SERVED
from orchestr8.api.meta import LabelSelector, ObjectMeta
from orchestr8.store.view import View

READ = ("get", "list", "watch")
WRITE = ("create", "delete", "deletecollection", "patch", "update")

_RIGHTS = ("Role", "RoleBinding")
_SECRET = ("Secret",)
# A signer believes what a PodCertificateRequest says of its pod, so whoever could write one could be any pod.
_WRITTEN_BY_SYSTEM = ("ControllerRevision", "CSIStorageCapacity", "Endpoints", "EndpointSlice", "PodCertificateRequest")
_NOT_EDITED = (*_RIGHTS, *_WRITTEN_BY_SYSTEM, "LimitRange", "ResourceQuota")
# Subresources: what leads into a pod is not for those who only look, what the system says not for those who edit.
_ENTERED = ("attach", "exec", "portforward", "proxy")
_SYSTEMS = ("binding", "finalize", "log", "status")

_Row = tuple[str, str]  # group, resource
_AGGREGATE_TO_VIEWER = "orchestr8.io/aggregate-to-viewer"
_VIEW, _EDIT, _ADMIN = (f"{rbac.AGGREGATE_TO}{role}" for role in ("view", "edit", "admin"))
_AUTOSCALER_ROLE = "system:controller:horizontal-pod-autoscaler"  # adapters check the account that it asks as
_HEALTH = ("/healthz", "/livez", "/readyz")
_VERSION = ("/version", "/version/")
_AUTHENTICATION, _AUTHORIZATION = "authentication.k8s.io", "authorization.k8s.io"
_DEVICES = "resource.k8s.io"
_EVERYTHING = (
    PolicyRule(api_groups=("*",), resources=("*",), verbs=("*",)),
    PolicyRule(non_resource_urls=("*",), verbs=("*",)),
)
_TELL = PolicyRule(api_groups=("", EVENTS_GROUP), resources=("events",), verbs=("create", "patch", "update"))


def view_rules() -> tuple[PolicyRule, ...]:
    seen = [kind for kind in _namespaced() if kind.kind not in (*_SECRET, *_RIGHTS)]
    own = PolicyRule(api_groups=("",), resources=("namespaces", "namespaces/status"), verbs=READ)
    return (own, *_rules(_seen(seen), READ))


def edit_rules() -> tuple[PolicyRule, ...]:
    edited = [kind for kind in _namespaced() if kind.stored and kind.kind not in _NOT_EDITED]
    act_as = PolicyRule(api_groups=("",), resources=("serviceaccounts",), verbs=("impersonate",))
    # A proxied request of a client that only reads is a get.
    read = PolicyRule(api_groups=("",), resources=("pods/proxy", "secrets", "services/proxy"), verbs=READ)
    return (act_as, read, *_rules(_edited(edited), WRITE))


def admin_rules() -> tuple[PolicyRule, ...]:
    rights = PolicyRule(api_groups=(rbac.GROUP,), resources=("rolebindings", "roles"), verbs=(*READ, *WRITE))
    ask = PolicyRule(api_groups=("authorization.k8s.io",), resources=("localsubjectaccessreviews",), verbs=("create",))
    return (rights, ask)


def viewer_rules() -> tuple[PolicyRule, ...]:
    """Return what viewers see of the whole cluster beside what ``view`` shows."""
    seen = [kind for kind in KINDS if "get" in kind.verbs and (not kind.namespaced or kind.kind in _RIGHTS)]
    paths = ("/metrics", "/orchestr8/*")
    return (PolicyRule(non_resource_urls=paths, verbs=("get",)), *_rules(_seen(seen), READ))


def _namespaced() -> list[Kind]:
    return [kind for kind in SERVED if kind.namespaced and "get" in kind.verbs]


def _seen(kinds: Iterable[Kind]) -> Iterator[_Row]:
    for kind in kinds:
        yield kind.group, kind.plural
        for sub in kind.subresources:
            if "get" in sub.verbs and sub.name not in _ENTERED:
                yield kind.group, f"{kind.plural}/{sub.name}"


def _edited(kinds: Iterable[Kind]) -> Iterator[_Row]:
    for kind in kinds:
        yield kind.group, kind.plural
        for sub in kind.subresources:
            if sub.name not in _SYSTEMS:
                yield kind.group, f"{kind.plural}/{sub.name}"


def _rules(rows: Iterable[_Row], verbs: tuple[str, ...]) -> Iterator[PolicyRule]:
    """Yield one rule for each group."""
    groups: dict[str, list[str]] = {}
    for group, resource in sorted(rows):
        groups.setdefault(group, []).append(resource)
    for group, resources in groups.items():
        yield PolicyRule(api_groups=(group,), resources=tuple(resources), verbs=verbs)


def cluster_role(view: View, name: str) -> ClusterRole | None:
    """Return the role in force."""
    return view.get(ClusterRole, "", name) or ROLES.get(name)


def cluster_roles(view: View) -> Iterable[ClusterRole]:
    """Return all roles in force."""
    return {**ROLES, **{role.metadata.name: role for role in view.list(ClusterRole)}}.values()


def cluster_role_bindings(view: View) -> Iterable[ClusterRoleBinding]:
    """Return all bindings in force."""
    return {**BINDINGS, **{binding.metadata.name: binding for binding in view.list(ClusterRoleBinding)}}.values()


def aggregated(role: ClusterRole, roles: Iterable[ClusterRole]) -> ClusterRole:
    """Return ``role`` with the rules of all that its aggregationRule selects; the same one if nothing changes."""
    if role.aggregation_rule is None:
        return role
    chosen = [selectors.from_object(each) for each in role.aggregation_rule.cluster_role_selectors]
    rules: dict[PolicyRule, None] = {}
    for each in sorted(roles, key=lambda each: each.metadata.name):
        if each.metadata.name != role.metadata.name and any(one.matches(each.metadata.labels) for one in chosen):
            rules |= dict.fromkeys(each.rules)
    # Compared as sets: two roles that take over each other's rules would else turn them round for ever.
    return role if set(role.rules) == set(rules) else msgspec.structs.replace(role, rules=tuple(rules))


def _metadata(name: str, to: str = "") -> ObjectMeta:
    labels = {"kubernetes.io/bootstrapping": "rbac-defaults"} | ({to: "true"} if to else {})
    return ObjectMeta(name=name, labels=labels, annotations={rbac.AUTOUPDATE: "true"})


def _role(name: str, *rules: PolicyRule, to: str = "") -> ClusterRole:
    """Return a default role. ``to``: the label by which another role takes over its rules."""
    return ClusterRole(metadata=_metadata(name, to), rules=rules)


def _sum(name: str, *labels: str, to: str = "") -> ClusterRole:
    """Return a role that aggregates those with one of the labels."""
    chosen = tuple(LabelSelector(match_labels={label: "true"}) for label in labels)
    return msgspec.structs.replace(_role(name, to=to), aggregation_rule=AggregationRule(cluster_role_selectors=chosen))


def _on(resources: str, *verbs: str, group: str = "") -> PolicyRule:
    return PolicyRule(api_groups=(group,), resources=tuple(resources.split()), verbs=verbs)


def _approver(signer: str) -> ClusterRole:
    """Return the role that approves certificate requests to this signer, for users who may also change them."""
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
    # people
    _role("system:aggregate-to-view", *view_rules(), to=_VIEW),
    _role("system:aggregate-to-edit", *edit_rules(), to=_EDIT),
    _role("system:aggregate-to-admin", *admin_rules(), to=_ADMIN),
    _role("orchestr8:aggregate-to-viewer", *viewer_rules(), to=_AGGREGATE_TO_VIEWER),
    _sum("view", _VIEW, to=_EDIT),
    _sum("edit", _EDIT, to=_ADMIN),
    _sum("admin", _ADMIN),
    _sum("orchestr8:viewer", _VIEW, _AGGREGATE_TO_VIEWER),
    # everybody
    _role(
        "system:basic-user",
        _on("selfsubjectaccessreviews selfsubjectrulesreviews", "create", group=_AUTHORIZATION),
        _on("selfsubjectreviews", "create", group=_AUTHENTICATION),
    ),
    _role(
        "system:discovery", _get("/api", "/api/*", "/apis", "/apis/*", "/openapi", "/openapi/*", *_HEALTH, *_VERSION)
    ),
    _role("system:service-account-issuer-discovery", _get("/.well-known/openid-configuration", "/openid/v1/jwks")),
    _role("system:cluster-trust-bundle-discovery", _on("clustertrustbundles", *READ, group=CERTIFICATES)),
    _role("system:public-info-viewer", _get(*_HEALTH, *_VERSION)),
    # nodes, beside what is their own: master/apiserver/authorization.py
    _role(
        "system:node",
        _on("nodes services endpoints", *READ),
        _on("endpointslices", *READ, group="discovery.k8s.io"),
        _TELL,
    ),
    # for programs that people run beside ours
    _role("system:monitoring", _get("/metrics", *_HEALTH, *(f"{path}/*" for path in _HEALTH))),
    _role(
        "system:auth-delegator",
        _on("tokenreviews", "create", group=_AUTHENTICATION),
        _on("subjectaccessreviews", "create", group=_AUTHORIZATION),
    ),
    _role(
        _AUTOSCALER_ROLE,
        _on("*", "get", "list", group="custom.metrics.k8s.io"),
        _on("*", "get", "list", group="external.metrics.k8s.io"),
    ),
    _role("system:kubelet-api-admin", _on("nodes", *READ), _on("nodes/log nodes/metrics nodes/proxy nodes/stats", "*")),
    *map(_approver, ("kube-apiserver-client", "kube-apiserver-client-kubelet", "kubelet-serving")),
    _role("system:node-problem-detector", _on("nodes", "get"), _on("nodes/status", "patch"), _TELL),
    _role(
        "system:persistent-volume-provisioner",
        _on("persistentvolumes", *READ, "create", "delete"),
        _on("persistentvolumeclaims", *READ, "update"),
        _on("storageclasses", *READ, group="storage.k8s.io"),
        _on("events", "watch"),
        _TELL,
    ),
    _role(
        "system:volume-scheduler",
        _on("persistentvolumeclaims persistentvolumes", *READ, "patch", "update"),
        _on("storageclasses", *READ, group="storage.k8s.io"),
    ),
    _role(
        "system:kube-scheduler",
        _on("namespaces nodes persistentvolumeclaims persistentvolumes replicationcontrollers services", *READ),
        _on("pods", *READ, "delete"),
        _on("pods/finalizers", "update"),
        _on("pods/binding", "create"),
        _on("pods/status", "patch", "update"),
        _on("replicasets statefulsets", *READ, group="apps"),
        _on("poddisruptionbudgets", *READ, group="policy"),
        _on("csidrivers csinodes csistoragecapacities volumeattachments", *READ, group="storage.k8s.io"),
        _on("deviceclasses devicetaintrules resourceslices", *READ, group=_DEVICES),
        _on("resourceclaims resourceclaims/status", *READ, "patch", "update", group=_DEVICES),
        _on("leases", "create", group="coordination.k8s.io"),
        PolicyRule(
            api_groups=("coordination.k8s.io",),
            resources=("leases",),
            resource_names=("kube-scheduler",),
            verbs=(*READ, "update"),
        ),
        _on("tokenreviews", "create", group=_AUTHENTICATION),
        _on("subjectaccessreviews", "create", group=_AUTHORIZATION),
        _TELL,
    ),
)


def _binding(role: str, *groups: str) -> ClusterRoleBinding:
    """Bind the role to groups, under the role's name."""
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


def _summed(roles: Iterable[ClusterRole]) -> dict[str, ClusterRole]:
    """Return the roles with their rules filled in; an aggregate stands behind those that it takes over."""
    by_name: dict[str, ClusterRole] = {}
    for role in roles:
        by_name[role.metadata.name] = aggregated(role, by_name.values())
    return by_name


ROLES = _summed(_ROLES)
BINDINGS = {binding.metadata.name: binding for binding in _BINDINGS}
