"""Warn the author of a webhook or policy whose rules cover writes that own_writes.py does not show to it. Pure.

Code that writes to the store without admission must be listed here and in docs/development/design/extensions.md.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api import kinds
from orchestr8.api.admission.webhooks import RuleWithOperations
from orchestr8.master.apiserver.admission.hooks.matching import rule_covers, rule_names, rules_of

_BUILT_IN = {(kind.group, kind.plural): kind for kind in kinds.SERVED}
# Each request is "OPERATION[,OPERATION] PLURAL[.GROUP][/SUBRESOURCE]".
_UNSEEN_WRITES = {
    "the status of pods that nodes report": ("UPDATE pods/status",),
    "a node's final deletion of a pod that is already terminating": ("DELETE pods",),
    "the status that nodes report about themselves": ("UPDATE nodes/status",),
    "the changes to a node when it registers again, reboots or is uninstalled": ("UPDATE,DELETE nodes",),
    "a node's removal of its pod certificate requests": ("DELETE podcertificaterequests.certificates.k8s.io",),
    "the events that the cluster records": ("CREATE,UPDATE events", "CREATE,UPDATE events.events.k8s.io"),
    "the Services kubernetes and kube-dns and the API's endpoints": (
        "CREATE services",
        "CREATE,UPDATE endpoints",
        "CREATE,UPDATE endpointslices.discovery.k8s.io",
    ),
    "the load balancer addresses that the cluster assigns": ("UPDATE services/status",),
    "the availability of APIServices": ("UPDATE apiservices.apiregistration.k8s.io/status",),
    "the progress of storage version migrations": (
        "UPDATE storageversionmigrations.storagemigration.k8s.io/status",
        "UPDATE customresourcedefinitions.apiextensions.k8s.io/status",
    ),
    "the helper pods of volume operations": ("CREATE,UPDATE,DELETE pods",),
    "the stopping of workloads for volume operations": ("DELETE pods", "UPDATE replicasets.apps"),
    "the changes that nodes, replication and volume operations make to volumes, claims and snapshots": (
        "UPDATE,DELETE persistentvolumes",
        "UPDATE persistentvolumes/status",
        "UPDATE persistentvolumeclaims",
        "UPDATE persistentvolumeclaims/status",
        "UPDATE,DELETE volumesnapshotcontents.snapshot.storage.k8s.io",
        "UPDATE volumesnapshotcontents.snapshot.storage.k8s.io/status",
    ),
    "ACME certificates and the cluster's own Secrets and ConfigMaps": (
        "CREATE,UPDATE,DELETE configmaps",
        "CREATE,UPDATE,DELETE secrets",
    ),
    "the removal of a revoked user from role bindings": (
        "UPDATE,DELETE clusterrolebindings.rbac.authorization.k8s.io",
        "UPDATE,DELETE rolebindings.rbac.authorization.k8s.io",
    ),
    "the Applications that the cluster derives from workloads and releases": (
        "CREATE,UPDATE,DELETE applications.ops.orchestr8.io",
    ),
    "Operations and the installation of their definition and roles": (
        "CREATE,UPDATE,DELETE operations.ops.orchestr8.io",
        "CREATE,UPDATE customresourcedefinitions.apiextensions.k8s.io",
        "CREATE clusterroles.rbac.authorization.k8s.io",
    ),
    "the status that the cluster records in its settings and loaded images": (
        "CREATE clustersettings.orchestr8.io",
        "UPDATE clustersettings.orchestr8.io/status",
        "UPDATE loadedimages.orchestr8.io/status",
    ),
}


def unseen_write_warnings(obj: object) -> Iterator[str]:
    """Yield the warnings for a policy or a webhook configuration. Other objects have none."""
    if rules := rules_of(obj):
        for what, requests in _UNSEEN_WRITES.items():
            if any(_covers(rule, request) for rule in rules for request in requests):
                yield f"admission of {what} is not supported by orchestr8, so the rules do not apply there"


def _covers(rule: RuleWithOperations, request: str) -> bool:
    operations, path = request.split()
    resource, _, subresource = path.partition("/")
    plural, _, group = resource.partition(".")
    if (kind := _BUILT_IN.get((group, plural))) is None:
        return any(rule_names(rule, each, group, plural, subresource) for each in operations.split(","))
    return any(rule_covers(rule, each, kind, subresource, kind.api_version) for each in operations.split(","))
