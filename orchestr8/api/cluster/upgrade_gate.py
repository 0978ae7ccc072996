"""The one gate for features that need upgraded hosts. Pure.

During an upgrade, hosts run two versions. A feature that the older one lacks has no fallback: it is listed here, and is
refused with one message until the hosts that it needs are upgraded. An entry is deleted once UPGRADES_FROM reaches it.
A new kind needs no entry, because its feature level has the same effect (raft/health/feature_level.py).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import Enum
from typing import TYPE_CHECKING

from orchestr8.errors import Conflict
from orchestr8.release.manifest import is_older

if TYPE_CHECKING:
    from orchestr8.api.cluster.node import Node

_NAMED_HOSTS_MAX = 5


class Feature(Enum):
    """Each value has the first version with the feature, and what the feature does."""

    HOST_DIRECTORIES = "0.4.0", "use a directory as a volume"
    CARRY_OVER = "0.4.0", "keep the files in an image's VOLUME"
    HIDDEN_WORDS = "0.4.0", "keep the variables of a health check or hook in a Secret"
    IMAGE_LABELS = "0.4.0", "read the labels that control an image's updates"
    EPHEMERAL_PATHS = "0.4.0", "release with --ephemeral-path"
    RELEASE_AGAIN = "0.4.0", "release with --again"
    APPLICATION_FORMS = "0.4.0", "deploy from the dashboard (the command line works meanwhile)"
    CALLS = "0.4.0", "release with --calls"
    RESOURCE_LIMITS = "0.4.0", "release with --memory or --cpu"
    REWIND = "0.4.0", "roll back or rewind (`rollout undo deploy/NAME` works meanwhile)"
    NODE_RESTORE = "0.4.0", "restore a node (`volume restore` works meanwhile)"
    DEVELOPERS = "0.4.0", "give a namespace to a developer"
    EARLIER_COPIES = "0.4.0", "copy a snapshot or deleted data"
    APPLICATION_EXPORTS = "0.4.0", "export or import an application with its data"
    DUMPS = "0.4.0", "import or export a dump with this command line"
    TARGET_TAKEOVER = "0.4.0", "take over a backup target"
    BACKUP_LOCK = "0.4.0", "lock backups"
    REQUEST_LOG = "0.4.0", "log requests"
    SNAPSHOTS_TOGETHER = "0.4.0", "snapshot several volumes at one instant"
    SLEEP = "0.4.0", "let an application sleep"
    CONTINUOUS_BACKUPS = "0.4.0", "back up a volume after each change"

    def __init__(self, since: str, action: str) -> None:
        self.since, self.action = since, action


def describe_missing_upgrade(feature: Feature, versions: Mapping[str, str]) -> str:
    """Return why the hosts with these ``versions``, by name, cannot provide the feature, or ""."""
    older = sorted(name for name, version in versions.items() if is_older(version, feature.since))
    if not older:
        return ""
    others = f" and {len(older) - _NAMED_HOSTS_MAX} more" if len(older) > _NAMED_HOSTS_MAX else ""
    return (
        f"{', '.join(older[:_NAMED_HOSTS_MAX])}{others} must run {feature.since} or later to {feature.action}: "
        "finish the upgrade, and try again. `orchestr8 status` shows its next step"
    )


def require_upgraded(feature: Feature, versions: Mapping[str, str]) -> None:
    """Raise Conflict unless every host in ``versions`` has the feature."""
    if message := describe_missing_upgrade(feature, versions):
        raise Conflict(message)


def node_versions(nodes: Iterable[Node | None]) -> dict[str, str]:
    """Return the version that each node has last reported."""
    reports = ((node.metadata.name, node.status.node_info) for node in nodes if node is not None)
    return {name: info.kubelet_version.removeprefix("v") for name, info in reports if info is not None}
