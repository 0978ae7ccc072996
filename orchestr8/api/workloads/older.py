"""Aliases for classes that have moved, so that imports written for version 0.1.0 keep working."""

from orchestr8.api.workloads.replication_controller import (
    PodTemplate,
    ReplicationController,
    ReplicationControllerCondition,
    ReplicationControllerSpec,
    ReplicationControllerStatus,
)

__all__ = [
    "PodTemplate",
    "ReplicationController",
    "ReplicationControllerCondition",
    "ReplicationControllerSpec",
    "ReplicationControllerStatus",
]
