"""The schema names that clients expect, such as ``io.k8s.api.core.v1.Pod``."""

from __future__ import annotations

from functools import cache

from orchestr8.api import kinds, meta
from orchestr8.api.cluster.storage_migration import GroupResource
from orchestr8.api.custom.kind import CustomKind
from orchestr8.api.fields import ApiStruct
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.machinery.shape import reachable
from orchestr8.api.pods.pod import PodTemplateSpec
from orchestr8.api.storage.volume import TopologySelectorTerm

_META = "io.k8s.apimachinery.pkg.apis.meta.v1"
_CORE_MODELS = (PodTemplateSpec, TopologySelectorTerm)  # in the core group, although other groups use them
# Groups whose schemas are outside Kubernetes' main API package.
_PACKAGES = {
    "apiextensions.k8s.io": "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions",
    "apiregistration.k8s.io": "io.k8s.kube-aggregator.pkg.apis.apiregistration",
    "metrics.k8s.io": "io.k8s.metrics.pkg.apis.metrics",
    "orchestr8.io": "io.orchestr8",
}
# Classes that we renamed because Kubernetes uses the same name in several groups.
_KUBERNETES_NAMES = {
    "APIServiceReference": "ServiceReference",
    "CSITokenRequest": "TokenRequest",
    "ContainerResourceClaim": "ResourceClaim",
    "ConversionClientConfig": "WebhookClientConfig",
    "ConversionServiceReference": "ServiceReference",
    "EventsV1Event": "Event",
    "FlowSubject": "Subject",
    "SliceEndpointPort": "EndpointPort",
}


@cache
def name_of(cls: type[ApiStruct]) -> str:
    module = cls.__module__.rpartition(".")[2]
    if cls is GroupResource or (module == "meta" and cls not in (meta.ObjectReference, meta.LocalObjectReference)):
        prefix = _META
    else:
        group, version = _owners().get(cls, ("", "v1"))
        package = _PACKAGES.get(group) or f"io.k8s.api.{group.partition('.')[0] or 'core'}"
        prefix = f"{package}.{version}"
    return f"{prefix}.{_KUBERNETES_NAMES.get(cls.__name__, cls.__name__)}"


def name_of_kind(kind: Kind) -> str:
    """Return the name of the kind's schema.

    The name of a custom kind starts with the reversed group, as in ``com.example.stable.v1.CronTab``.
    """
    if isinstance(kind, CustomKind):
        return ".".join((*reversed(kind.group.split(".")), kind.version, kind.kind))
    return name_of(kind.cls)


def reference(name: str) -> dict[str, str]:
    return {"$ref": f"#/components/schemas/{name}"}


@cache
def _owners() -> dict[type[ApiStruct], tuple[str, str]]:
    """Map each model to the group and version of the kind that contains it, or to the core group if several do."""
    owners: dict[type[ApiStruct], tuple[str, str]] = {}
    roots: list[tuple[str, str, type[ApiStruct]]] = [("", "v1", cls) for cls in _CORE_MODELS]
    roots += [(kind.group, kind.version, kind.cls) for kind in kinds.SERVED]
    subresources = [sub for kind in kinds.KINDS for sub in kind.subresources]
    roots += [(sub.group, sub.version, sub.cls) for sub in subresources if sub.cls is not None]
    for group, version, root in sorted(roots, key=lambda entry: entry[:2]):  # core first
        for cls in reachable([root]):
            owners.setdefault(cls, (group, version))
    return owners
