"""Scheduling cases for volume limits and storage capacity, and their builders."""

from __future__ import annotations

from typing import Any

from tests.kubernetes.scheduler import NODE_LABELS, for_case
from tests.support.scheduler.devices import Manifest

SPACE, DRIVER = "storage-scheduling", "CASE.disks.example"
PLACED, FULL, NO_ROOM = "placed", "node(s) exceed max volume count", "node(s) did not have enough free storage"
MODES = {"accessModes": ["ReadWriteOnce"]}


def storage(kind: str, name: str, **fields: Any) -> Manifest:
    return {"apiVersion": "storage.k8s.io/v1", "kind": kind, "metadata": {"name": name}, **fields}


def core(kind: str, name: str, spec: Manifest, **metadata: Any) -> Manifest:
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": f"CASE-{name}", **metadata}, "spec": spec}


def unbound(name: str) -> Manifest:
    spec = {**MODES, "resources": {"requests": {"storage": "2Gi"}}, "storageClassName": "CASE"}
    return core("PersistentVolumeClaim", name, spec, namespace=SPACE)


def bound(name: str) -> list[Manifest]:
    claim = unbound(name)
    claim["spec"]["volumeName"] = f"CASE-{name}"
    claim["metadata"]["annotations"] = {"pv.kubernetes.io/bind-completed": "yes"}
    spec = {
        **MODES,
        "capacity": {"storage": "2Gi"},
        "claimRef": {"namespace": SPACE, "name": f"CASE-{name}"},
        "csi": {"driver": DRIVER, "volumeHandle": name},
    }
    return [{**claim, "status": {"phase": "Bound"}}, core("PersistentVolume", name, spec)]


def room(*, tracked: bool = True, **fields: Any) -> list[Manifest]:
    capacity = storage("CSIStorageCapacity", "CASE", storageClassName="CASE", nodeTopology={"matchLabels": NODE_LABELS})
    capacity["metadata"]["namespace"] = SPACE
    return [storage("CSIDriver", DRIVER, spec={"storageCapacity": tracked}), capacity | fields, unbound("a")]


# Each case has the objects, the claims of each pod, and each pod's outcome. The node allows two volumes per driver.
CASES: dict[str, tuple[list[Manifest], list[str], list[str]]] = {
    "limit": ([*bound("a"), *bound("b"), *bound("c")], ["a", "b", "c", "ab"], [PLACED, PLACED, FULL, PLACED]),
    "limit-of-new": ([*bound("a"), unbound("b"), unbound("c")], ["a", "bc", "b"], [PLACED, FULL, PLACED]),
    "room": (room(capacity="2Gi"), ["a"], [PLACED]),
    "too-little": (room(capacity="1Gi"), ["a"], [NO_ROOM]),
    "in-pieces": (room(capacity="9Gi", maximumVolumeSize="1Gi"), ["a"], [NO_ROOM]),
    "elsewhere": (room(capacity="9Gi", nodeTopology={"matchLabels": {"rack": "two"}}), ["a"], [NO_ROOM]),
    "nowhere": (room(capacity="9Gi", nodeTopology=None), ["a"], [NO_ROOM]),
    "other-class": (room(capacity="9Gi", storageClassName="other"), ["a"], [NO_ROOM]),
    "not-tracked": (room(capacity="1Gi", tracked=False), ["a"], [PLACED]),
}


def objects(case: str) -> list[Manifest]:
    its_class = storage("StorageClass", "CASE", provisioner=DRIVER, volumeBindingMode="WaitForFirstConsumer")
    return for_case(case, [its_class, *CASES[case][0]])


def pod(name: str, claims: str) -> Manifest:
    volumes = [{"name": each, "persistentVolumeClaim": {"claimName": f"CASE-{each}"}} for each in claims]
    return core("Pod", name, {"containers": [{"name": "main", "image": "web"}], "volumes": volumes}, namespace=SPACE)
