"""Builders of nodes, volumes with backups, and the pods that use them."""

from __future__ import annotations

import json
from typing import Any

from orchestr8.api.meta import Object
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.backup_status import BACKUP_STATUS
from orchestr8.api.storage.layout import RESTIC_FEATURE
from orchestr8.api.well_known import HOSTNAME_LABEL
from orchestr8.master.volume_rules.backup_target import TARGET_FIELD, TARGET_KEY
from tests.support.problems.listing import condition, made

ADDRESS, LONG_AGO = "file:///backups", "2026-11-01T00:00:00Z"
TARGET = made(
    "ConfigMap",
    TARGET_KEY.name,
    {"namespace": TARGET_KEY.namespace},
    data={TARGET_FIELD: json.dumps({"address": ADDRESS, "since": LONG_AGO})},
)
BACKED_UP = {
    "last": {"id": "a1", "at": "2026-11-24T09:00:00Z", "isLiveCopy": True},
    "verified": {"at": "2026-11-24T10:00:00Z"},
}


def node(name: str, ready: str = "True", disk: str = "10Gi", features: Any = (RESTIC_FEATURE,), **spec: Any) -> Object:
    status = {
        "conditions": [condition("Ready", ready)],
        "allocatable": {"ephemeral-storage": disk},
        "declaredFeatures": list(features),
    }
    metadata = {"annotations": {storage.VOLUMES_PATH: "/volumes"}, "labels": {HOSTNAME_LABEL: name}}
    return made("Node", name, metadata, spec=spec, status=status)


def claimed(name: str = "data", on: str = "w1", backup: Any = None, annotations: Any = None) -> list[Object]:
    """Return a bound claim of 1 GiB and its volume."""
    marks = {storage.PROVISIONED_BY: storage.PROVISIONER, **(annotations or {})}
    if backup:
        marks[BACKUP_STATUS] = json.dumps({"target": ADDRESS, **backup})
    term = {"matchExpressions": [{"key": HOSTNAME_LABEL, "operator": "In", "values": [on]}]}
    spec = {
        "capacity": {"storage": "1Gi"},
        "claimRef": {"namespace": "shop", "name": name, "uid": f"uid-{name}"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
    }
    metadata = {"namespace": "", "annotations": marks, "creationTimestamp": LONG_AGO}
    return [
        made("PersistentVolumeClaim", name, spec={"volumeName": f"pv-{name}"}, status={"phase": "Bound"}),
        made("PersistentVolume", f"pv-{name}", metadata, spec=spec, status={"phase": "Bound"}),
    ]


def user(*claims: str, metadata: Any = None, status: Any = None, **spec: Any) -> Object:
    """Return a pod that is unschedulable, unless it is given a ``status``."""
    volumes = [{"name": each, "persistentVolumeClaim": {"claimName": each}} for each in claims]
    waiting = {"phase": "Pending", "conditions": [condition("PodScheduled", "False", reason="Unschedulable")]}
    return made("Pod", "db", metadata, spec={"volumes": volumes, **spec}, status=status or waiting)
