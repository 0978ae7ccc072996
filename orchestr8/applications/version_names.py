"""Name a version in the words that its owner knows: by its commit or its tag, and never by a digest. Pure."""

from __future__ import annotations

import re
from collections.abc import Sequence

from orchestr8.api.well_known import CHANGE_CAUSE
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.revision_list import Revision
from orchestr8.api.workloads.stateful import StatefulSet


def version_name(change_cause: str, images: Sequence[str]) -> str:
    """The cause of a release from git starts with its commit. That names the version if the cluster built the image."""
    is_built = all(not each or each.startswith("localhost/") for each in images)
    commit = re.match(r"[0-9a-f]{7}\b", change_cause) if is_built else None
    return commit[0] if commit else ", ".join(each.partition("@")[0].rpartition("/")[2] for each in images)


def revision_version(revision: Revision) -> str:
    return version_name(revision.change_cause or "", revision.images)


def workload_version(workload: Deployment | StatefulSet | DaemonSet) -> str:
    images = [each.image or "" for each in workload.spec.template.spec.containers]
    return version_name(workload.metadata.annotations.get(CHANGE_CAUSE, ""), images)
