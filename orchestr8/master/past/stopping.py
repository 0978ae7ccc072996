"""Stop a workload in a way that its object records, so that the history of a rewind shows it as running. Pure."""

from __future__ import annotations

import copy

from orchestr8.applications.boundary import WORKLOAD_KINDS
from orchestr8.manifests.user_fields import Document

# The value is the number of replicas. An annotation would be copied to the ReplicaSet, and return with a rollback.
_STOPPED = "orchestr8.io/stopped-by-rewind"
_DELETES_CLAIMS = "-delete"  # ends the value if a StatefulSet would delete its claims at zero replicas


def stopped(document: Document) -> Document:
    """Return the object such that it starts no pods."""
    result = resumed(document)
    kind, spec = result["kind"], result.get("spec", {})
    if kind not in WORKLOAD_KINDS or spec.get("suspend") or spec.get("replicas") == 0:
        return result
    mark = str(spec.get("replicas", 1))
    if (retention := spec.get("persistentVolumeClaimRetentionPolicy", {})).get("whenScaled") == "Delete":
        mark, retention["whenScaled"] = mark + _DELETES_CLAIMS, "Retain"
    result["metadata"].setdefault("labels", {})[_STOPPED] = mark
    if kind == "DaemonSet":
        spec["template"]["spec"].setdefault("nodeSelector", {})[_STOPPED] = "true"
    else:
        spec.update({"suspend": True} if kind == "CronJob" else {"replicas": 0})
    return result


def resumed(document: Document) -> Document:
    result = copy.deepcopy(document)
    kind, spec = result["kind"], result.get("spec", {})
    mark = _pop_mark(result["metadata"], "labels") if kind in WORKLOAD_KINDS else ""
    if not (replicas := mark.removesuffix(_DELETES_CLAIMS)).isdecimal():
        return result
    if mark != replicas:
        spec.setdefault("persistentVolumeClaimRetentionPolicy", {})["whenScaled"] = "Delete"
    if kind == "DaemonSet":
        _pop_mark(spec["template"]["spec"], "nodeSelector")
    else:
        spec.update({"suspend": False} if kind == "CronJob" else {"replicas": spec["replicas"] or int(replicas)})
    return result


def is_stopped_template(template: Document) -> bool:
    """Return whether a DaemonSet had this template only while it was stopped."""
    return _STOPPED in template.get("spec", {}).get("nodeSelector", {})


def _pop_mark(parent: Document, field: str) -> str:
    value: str = parent.get(field, {}).pop(_STOPPED, "")
    if parent.get(field) == {}:
        del parent[field]
    return value
