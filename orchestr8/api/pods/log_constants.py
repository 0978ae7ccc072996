"""Constants for log searches. This module has no imports, so the CLI starts quickly."""

LEVELS = ("debug", "info", "warn", "error")
WORKLOAD_KINDS = (
    "CronJob",
    "DaemonSet",
    "Deployment",
    "Job",
    "ReplicaSet",
    "ReplicationController",
    "Service",
    "StatefulSet",
)
