"""Builders of claims, volumes, storage classes, nodes and pods for the volume tests."""

from __future__ import annotations

from collections.abc import Iterable

from orchestr8.api.cluster.node import Node, NodeCondition, NodeStatus
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import LabelSelector, ObjectMeta
from orchestr8.api.pods.pod import (
    Container,
    HostPathVolumeSource,
    NodeSelector,
    NodeSelectorRequirement,
    NodeSelectorTerm,
    PersistentVolumeClaimVolumeSource,
    Pod,
    PodSpec,
    PodStatus,
    Volume,
)
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements
from orchestr8.api.storage.volume import PersistentVolume, PersistentVolumeSpec, StorageClass, VolumeNodeAffinity
from orchestr8.api.well_known import HOSTNAME_LABEL

ONE_GIB = 1 << 30


def claim(
    name: str = "data",
    size: str = "1Gi",
    *,
    of: str | None = "local",
    modes: Iterable[str] = ("ReadWriteOnce",),
    labels: dict[str, str] | None = None,
    volume: str = "",
) -> PersistentVolumeClaim:
    spec = PersistentVolumeClaimSpec(
        access_modes=tuple(modes),
        resources=VolumeResourceRequirements(requests={"storage": size}),
        storage_class_name=of,
        selector=LabelSelector(match_labels=labels) if labels else None,
        volume_name=volume or None,
    )
    return apply_defaults(PersistentVolumeClaim(metadata=ObjectMeta(name=name, namespace="default"), spec=spec))


def volume(
    name: str,
    size: str = "1Gi",
    *,
    of: str = "",
    on: str = "",
    modes: Iterable[str] = ("ReadWriteOnce",),
    labels: dict[str, str] | None = None,
    policy: str = "Retain",
) -> PersistentVolume:
    spec = PersistentVolumeSpec(
        access_modes=tuple(modes),
        capacity={"storage": size},
        host_path=HostPathVolumeSource(path=f"/srv/{name}"),
        node_affinity=pinned_to(on) if on else None,
        persistent_volume_reclaim_policy=policy,
        storage_class_name=of or None,
    )
    return apply_defaults(PersistentVolume(metadata=ObjectMeta(name=name, labels=labels or {}), spec=spec))


def pinned_to(node_name: str) -> VolumeNodeAffinity:
    here = NodeSelectorRequirement(key=HOSTNAME_LABEL, operator="In", values=(node_name,))
    term = NodeSelectorTerm(match_expressions=(here,))
    return VolumeNodeAffinity(required=NodeSelector(node_selector_terms=(term,)))


def local_class(name: str = "local", *, mode: str = "WaitForFirstConsumer", policy: str = "Delete") -> StorageClass:
    return apply_defaults(
        StorageClass(
            metadata=ObjectMeta(name=name, annotations={storage.DEFAULT_CLASS: "true"}),
            provisioner=storage.PROVISIONER,
            volume_binding_mode=mode,
            reclaim_policy=policy,
            allow_volume_expansion=True,
        )
    )


def node(name: str, disk: str = "10Gi") -> Node:
    amounts = {"cpu": "4", "memory": "8Gi", "pods": "110", "ephemeral-storage": disk}
    return Node(
        metadata=ObjectMeta(
            name=name,
            labels={HOSTNAME_LABEL: name},
            annotations={storage.VOLUMES_PATH: "/var/lib/o8/volumes"},
        ),
        status=NodeStatus(allocatable=amounts, conditions=(NodeCondition(type="Ready", status="True"),)),
    )


def pod(name: str, *claims: str, on: str = "", phase: str = "Pending") -> Pod:
    volumes = tuple(
        Volume(name=f"v{i}", persistent_volume_claim=PersistentVolumeClaimVolumeSource(claim_name=each))
        for i, each in enumerate(claims)
    )
    return Pod(
        metadata=ObjectMeta(name=name, namespace="default", uid=f"uid-{name}"),
        spec=PodSpec(containers=(Container(name="main", image="web"),), volumes=volumes, node_name=on or None),
        status=PodStatus(phase=phase),
    )
