"""Provide the storage and Ingress classes of k3s in an import, and name any other missing class.

The objects keep their class names, because a claim's class cannot change, and Helm would try to change it back.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from orchestr8.api.network.ingress import OLD_CLASS
from orchestr8.api.storage.volume import PROVISIONER
from orchestr8.api.well_known import INGRESS_CONTROLLER
from orchestr8.cli.output import printing
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import Forbidden, NotFound
from orchestr8.manifests.manifest_text import Manifest

_STORAGE, _INGRESS = "StorageClass", "IngressClass"
_EQUIVALENTS: dict[tuple[str, str], dict[str, Any]] = {
    (_STORAGE, "local-path"): {
        "apiVersion": "storage.k8s.io/v1",
        "provisioner": PROVISIONER,
        "volumeBindingMode": "WaitForFirstConsumer",
    },
    (_INGRESS, "traefik"): {"apiVersion": "networking.k8s.io/v1", "spec": {"controller": INGRESS_CONTROLLER}},
}


def missing_classes(cluster: Cluster, manifests: list[Manifest]) -> Iterator[Manifest]:
    """Yield the classes to create first, and warn about those that have no equivalent."""
    known = {(each.kind, each.name) for each in manifests}
    for manifest in manifests:
        for kind, name in _used_classes(manifest.document):
            if name and (kind, name) not in known and _is_missing(cluster, kind, name):
                if fields := _EQUIVALENTS.get((kind, name)):
                    yield Manifest(manifest.where, {"kind": kind, "metadata": {"name": name}, **fields})
                else:
                    fix = "create it, or use one from `orchestr8 get storageclasses,ingressclasses`"
                    printing.print_warnings([f"{manifest.where}: the {kind} {name} does not exist: {fix}"])
            known.add((kind, name))


def _used_classes(document: dict[str, Any]) -> Iterator[tuple[str, str]]:
    match document:
        case {"kind": "PersistentVolumeClaim", "spec": {"storageClassName": str(name)}}:
            yield _STORAGE, name
        case {"kind": "StatefulSet", "spec": {"volumeClaimTemplates": list(claims)}}:
            for claim in (each for each in claims if isinstance(each, dict)):
                yield from _used_classes(claim | {"kind": "PersistentVolumeClaim"})
        case {"kind": "Ingress", "spec": {"ingressClassName": str(name)}}:
            yield _INGRESS, name
        case {"kind": "Ingress", "metadata": {"annotations": dict(annotations)}}:
            yield _INGRESS, str(annotations.get(OLD_CLASS, ""))


def _is_missing(cluster: Cluster, kind: str, name: str) -> bool:
    with suppress(Forbidden, NotFound):
        return all(each["metadata"]["name"] != name for each in cluster.list(cluster.find(kind.lower()), None))
    return False
