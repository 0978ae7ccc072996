"""The description of data that no backup holds, as the masters report it to clients. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

EXCLUDED, NO_TARGET, NO_BACKUP_YET = "Excluded", "NoTarget", "NoBackupYet"
TARGET_UNREACHABLE, UNSUPPORTED, TEMPORARY = "TargetUnreachable", "Unsupported", "Temporary"
FILES_CHANGED = "FilesChanged"
_WHY = {
    EXCLUDED: "excluded from backups",
    NO_TARGET: "the cluster has no backup target",
    NO_BACKUP_YET: "no backup yet",
    TARGET_UNREACHABLE: "the backup target cannot be reached",
    FILES_CHANGED: "files changed during its last backup",
    UNSUPPORTED: "such a volume cannot be backed up",
    TEMPORARY: "deleted with each pod",
}


class UnprotectedData(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """``place`` is a phrase such as "claim media", and ``reason`` is one of the above.

    ``workload`` is written as deployment/NAME, and is empty for a ``claim``, which outlives its workloads. Data that
    ``is_on_host`` is in a path of a node that orchestr8 does not manage; ``nodes`` lists the hostnames that are known
    to have it.
    """

    namespace: str
    place: str
    reason: str
    workload: str = ""
    claim: str = ""
    applications: tuple[str, ...] = ()
    is_on_host: bool = False
    nodes: tuple[str, ...] = ()

    @property
    def awaits_backup(self) -> bool:
        """Return whether the data is like any other claim's, except that no backup of it is available now."""
        return self.reason in (NO_TARGET, NO_BACKUP_YET, TARGET_UNREACHABLE, FILES_CHANGED)

    @property
    def is_per_node(self) -> bool:
        """Return whether each node has data of its own here, which no other node needs."""
        return self.workload.startswith("daemonset/")

    @property
    def name(self) -> str:
        return f"{self.place} of {self.workload}" if self.workload else self.place

    @property
    def why(self) -> str:
        return _WHY.get(self.reason, self.reason)

    def describe(self) -> str:
        return f"{self.name} ({self.why})"

    def describe_in_cluster(self) -> str:
        where = f" on {', '.join(self.nodes)}" if self.nodes else ""
        return f"{self.name} in {self.namespace}{where} ({self.why})"


def unprotected_in(status: Mapping[str, Any]) -> list[UnprotectedData]:
    """Return the data that the cluster status lists. A master of version 0.3 lists none."""
    return msgspec.convert((status.get("volumeBackups") or {}).get("unprotected", []), list[UnprotectedData])
