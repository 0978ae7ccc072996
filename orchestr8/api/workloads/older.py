"""Re-export classes that have moved, for programs that import them from here as in version 0.1.0."""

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
