"""Lists the replicated volumes, which decide whether a node can be drained or removed."""

from __future__ import annotations

from orchestr8.api.encoding import codec
from orchestr8.api.storage.redundancy import ReplicatedVolume, replicated_volumes
from orchestr8.api.storage.replication import REPLICATION
from orchestr8.cli.transport.cluster import Cluster


def list_replicated_volumes(cluster: Cluster) -> list[ReplicatedVolume]:
    documents = cluster.list(cluster.find("persistentvolumes"), None)
    annotated = (each for each in documents if REPLICATION in (each["metadata"].get("annotations") or {}))
    return replicated_volumes(codec.from_builtins("PersistentVolume", each) for each in annotated)
