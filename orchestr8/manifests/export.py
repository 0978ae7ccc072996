"""Turn stored objects into manifests that can be re-created later or in another cluster. Pure.

Both `export` and `revert` need to know which objects the cluster creates itself, which fields it assigns, and in which
order objects can be created.
"""

from __future__ import annotations

import copy
from typing import Any

from orchestr8.api.images.builds import PAUSE_IMAGE
from orchestr8.api.machinery.conditions import document_has_finished
from orchestr8.api.storage.volume import LOCAL_PROVISIONERS
from orchestr8.api.well_known import (
    BOOTSTRAP_TOKEN_SECRET,
    BUNDLE_PART,
    INSPECT_IMAGES,
    NODE_DEBUGGER_PREFIX,
    SERVICE_ACCOUNT_TOKEN_SECRET,
)
from orchestr8.manifests.user_fields import Document, authored_part

# These kinds describe hosts or runtime state, so users do not keep them in manifests.
RECORD_KINDS = frozenset(
    {
        *("CertificateSigningRequest", "ComponentStatus", "ControllerRevision", "CSINode", "CSIStorageCapacity"),
        *("Event", "IPAddress", "Lease", "LoadedImage", "Node", "Operation", "PodCertificateRequest"),
        *("ResourceSlice", "StorageVersionMigration", "VolumeAttachment"),
        "Application",  # the leader derives it from the workloads, and a copy would start a release
    }
)
# Objects that every cluster creates and maintains itself, as NAMESPACE/NAME or NAME by kind.
_SYSTEM_OBJECTS = {
    "ClusterRole": {
        *(f"orchestr8:applications-{role}" for role in ("edit", "view")),
        *(f"orchestr8:gateway-api-{role}" for role in ("admin", "edit", "view")),
        *(f"orchestr8:operations-{role}" for role in ("admin", "view")),
        *(f"orchestr8:volume-snapshots-{role}" for role in ("edit", "view", "viewer")),
    },
    "ConfigMap": {"kube-system/extension-apiserver-authentication"},
    "Endpoints": {"default/kubernetes", "kube-system/kube-dns"},
    "EndpointSlice": {"default/kubernetes"},
    "GatewayClass": {"orchestr8"},
    "IngressClass": {"orchestr8"},
    "PriorityClass": {"system-cluster-critical", "system-node-critical"},
    "PriorityLevelConfiguration": {
        *("catch-all", "exempt", "global-default", "leader-election", "node-high", "system"),
        *("workload-high", "workload-low"),
    },
    "Secret": {
        "kube-system/orchestr8-acme-account",
        "kube-system/orchestr8-acme-dns01",
        "kube-system/orchestr8-certificates",
        "kube-system/orchestr8-recovery-key",
    },
    "Service": {"default/kubernetes", "kube-system/kube-dns"},
    "ServiceCIDR": {"kubernetes"},
    "StorageClass": {"disk", "host-directory", "local", "replicated"},
    "VolumeSnapshotClass": {"disk"},
}
_SYSTEM_NAMESPACES = ("default", "kube-node-lease", "kube-public", "kube-system")
# Labels and annotations that controllers put on objects they create, with their values; () matches any value.
_CONTROLLER_MARKERS = {
    "app.kubernetes.io/managed-by": ("devices.orchestr8.io",),
    "endpoints.kubernetes.io/managed-by": (),
    "endpointslice.kubernetes.io/managed-by": (
        "endpointslice-controller.k8s.io",
        "endpointslicemirroring-controller.k8s.io",
    ),
    "kube-aggregator.kubernetes.io/automanaged": (),
    "kubernetes.io/bootstrapping": ("rbac-defaults",),
    "orchestr8.io/ingress": (),
    "orchestr8.io/installed-bundle": (),
    "pv.kubernetes.io/provisioned-by": (),
}

_Path = tuple[str, ...]
_LABELS, _ANNOTATIONS = ("metadata", "labels"), ("metadata", "annotations")
_BOUND_BY_CONTROLLER = (*_ANNOTATIONS, "pv.kubernetes.io/bound-by-controller")
_ASSIGNED: dict[str, tuple[_Path, ...]] = {
    "ClusterSettings": (("spec", "network", "keyGeneration"), ("spec", "security", "encryptionKeyGeneration")),
    "Namespace": (("spec",), (*_LABELS, "kubernetes.io/metadata.name")),
    "Node": (("spec", "podCIDR"), ("spec", "podCIDRs")),
    "PersistentVolume": (("spec", "claimRef", "uid"), ("spec", "claimRef", "resourceVersion"), _BOUND_BY_CONTROLLER),
    "PersistentVolumeClaim": (
        _BOUND_BY_CONTROLLER,
        (*_ANNOTATIONS, "pv.kubernetes.io/bind-completed"),
        (*_ANNOTATIONS, "volume.kubernetes.io/selected-node"),
        (*_ANNOTATIONS, "volume.kubernetes.io/storage-provisioner"),
        (*_ANNOTATIONS, "volume.beta.kubernetes.io/storage-provisioner"),
    ),
    "Pod": tuple(
        ("spec", name) for name in ("ephemeralContainers", "nodeName", "overhead", "preemptionPolicy", "priority")
    ),
    "DaemonSet": ((*_ANNOTATIONS, "deprecated.daemonset.template.generation"),),
}
_JOB_LABELS = ("controller-uid", "batch.kubernetes.io/controller-uid")

# Dependencies come first. Kinds that can reject other objects come last, since their server may not be running yet.
_BEFORE = (
    *("ClusterSettings", "Namespace", "CustomResourceDefinition", "PriorityClass", "RuntimeClass", "StorageClass"),
    *("IngressClass", "ServiceAccount", "Secret", "ConfigMap", "ClusterRole", "ClusterRoleBinding", "Role"),
    *("RoleBinding", "PersistentVolume", "PersistentVolumeClaim", "NetworkPolicy", "Service"),
)
_AFTER = (
    *("LimitRange", "ResourceQuota", "APIService", "ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"),
    *("MutatingAdmissionPolicy", "MutatingAdmissionPolicyBinding", "MutatingWebhookConfiguration"),
    "ValidatingWebhookConfiguration",
)
_RANKS = {kind: rank - len(_BEFORE) for rank, kind in enumerate(_BEFORE)} | {
    kind: rank for rank, kind in enumerate(_AFTER, start=2)
}


def built_in_kind(document: Document) -> str:
    """Return the object's kind, or "" for a custom kind, which can share its name with a built-in kind."""
    group = document["apiVersion"].rpartition("/")[0]
    is_built_in = "." not in group or group.endswith((".k8s.io", ".orchestr8.io")) or group == "orchestr8.io"
    return str(document["kind"]) if is_built_in else ""


def is_created_by_cluster(document: Document) -> bool:
    """Return whether a controller or the cluster itself created the object and would re-create it."""
    kind, metadata = built_in_kind(document), document["metadata"]
    name, labels, annotations = metadata["name"], metadata.get("labels") or {}, metadata.get("annotations") or {}
    marks = {**annotations, **labels}
    if kind in RECORD_KINDS or any(owner.get("controller") for owner in metadata.get("ownerReferences") or ()):
        return True
    if any(key in marks and (not values or marks[key] in values) for key, values in _CONTROLLER_MARKERS.items()):
        return annotations.get("rbac.authorization.kubernetes.io/autoupdate") != "false"
    if f"{metadata.get('namespace', '')}/{name}".lstrip("/") in _SYSTEM_OBJECTS.get(kind, ()):
        # A user may have given the name to a class of another provisioner before it became a built-in class.
        return kind != "StorageClass" or document.get("provisioner") in LOCAL_PROVISIONERS
    if metadata.get("namespace") == "kube-system" and name.startswith("orchestr8-") and "managedFields" not in metadata:
        return True  # internal state of the masters that no client has written to
    if (kind, name) == ("ServiceAccount", "default") or (kind == "Namespace" and name in _SYSTEM_NAMESPACES):
        manifest = as_manifest(document)  # these count as user objects once a user has added something
        return len(manifest) == len(("apiVersion", "kind", "metadata")) and not (
            manifest["metadata"].keys() & {"labels", "annotations"}
        )
    return (kind, name) == ("ConfigMap", "kube-root-ca.crt") or (
        kind == "Secret" and document.get("type") == BOOTSTRAP_TOKEN_SECRET
    )


def has_run(document: Document) -> bool:
    """Return whether the object is a finished pod or Job, which would run again if it were re-created."""
    kind = built_in_kind(document)
    if kind == "Job":
        conditions = (document.get("status") or {}).get("conditions") or ()
        return any(each["type"] in ("Complete", "Failed") and each["status"] == "True" for each in conditions)
    return kind == "Pod" and document_has_finished(document)


def is_temporary(document: Document) -> bool:
    """Return whether the object only serves a running command or operation, or names data on this cluster's nodes."""
    kind, metadata, spec = built_in_kind(document), document["metadata"], document.get("spec") or {}
    owners = {owner["kind"] for owner in metadata.get("ownerReferences") or ()}
    if kind == "Pod":
        is_helper = INSPECT_IMAGES in metadata.get("annotations", {}) or spec["containers"][0]["image"] == PAUSE_IMAGE
        return bool(owners) or is_helper or metadata["name"].startswith(NODE_DEBUGGER_PREFIX)
    if kind == "VolumeSnapshotContent":
        return "volumeHandle" in spec.get("source", {})  # created for a VolumeSnapshot, as a volume is for a claim
    is_scratch_claim = kind == "PersistentVolumeClaim" and bool(owners & {kind, "Pod"})
    return "Operation" in owners or is_scratch_claim or (kind == "Secret" and document.get("type") == BUNDLE_PART)


def as_manifest(document: Document) -> Document:
    """Return the user-written part of the object, without owners, finalizers and cluster-assigned fields."""
    manifest = copy.deepcopy(authored_part(document))
    for path in _assigned_paths(document):
        _set_path(manifest, path, None)
    return manifest


def with_assigned(manifest: Document, live: Document) -> Document:
    """Return the manifest plus everything that ``as_manifest`` strips from the spec and metadata of ``live``."""
    whole = copy.deepcopy(manifest)
    for path in _assigned_paths(live):
        if (value := _get_path(live, path)) is not None:
            _set_path(whole, path, value)
    return whole


def apply_order(document: Document) -> int:
    """Return a sort key that orders every object after its dependencies."""
    kind = built_in_kind(document)
    return _RANKS.get(kind, 0) if kind else 1


def _assigned_paths(document: Document) -> list[_Path]:
    kind, spec = built_in_kind(document), document.get("spec") or {}
    paths = [("metadata", "finalizers"), ("metadata", "ownerReferences"), *_ASSIGNED.get(kind, ())]
    if kind == "Service" and spec.get("clusterIP") != "None":
        paths += [("spec", "clusterIP"), ("spec", "clusterIPs")]
    elif kind == "PersistentVolumeClaim" and _get_path(document, _BOUND_BY_CONTROLLER):
        paths.append(("spec", "volumeName"))
    elif kind == "Job" and not spec.get("manualSelector"):
        paths.append(("spec", "selector"))
        paths += [(*below, *_LABELS, label) for below in ((), ("spec", "template")) for label in _JOB_LABELS]
    elif kind == "ClusterRole" and document.get("aggregationRule"):
        paths.append(("rules",))
    elif kind == "Secret" and document.get("type") == SERVICE_ACCOUNT_TOKEN_SECRET:
        paths += [("data",), (*_ANNOTATIONS, "kubernetes.io/service-account.uid")]
    return paths


def _get_path(document: Document, path: _Path) -> Any:
    value: Any = document
    for name in path:
        value = value.get(name) if isinstance(value, dict) else None
    return value


def _set_path(document: Document, path: _Path, value: Any) -> None:
    """Set a field. If ``value`` is None, remove the field and any mappings that become empty."""
    name, *rest = path
    if rest and (value is not None or _get_path(document, path) is not None):
        _set_path(document.setdefault(name, {}), tuple(rest), value)
        if not document[name]:
            del document[name]
    elif not rest and value is not None:
        document[name] = value
    elif not rest:
        document.pop(name, None)
