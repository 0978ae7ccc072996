"""Name what a search in logs can ask for. It imports nothing, so that the command line starts quickly."""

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
