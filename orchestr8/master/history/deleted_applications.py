"""Decide which objects the revert of a deleted application brings back. Pure."""

from __future__ import annotations

import msgspec

from orchestr8.api.operation import CLAIM
from orchestr8.applications.boundary import application_of
from orchestr8.errors import Conflict
from orchestr8.manifests.user_fields import Document
from orchestr8.master.history.entry import DELETED, HistoryEntry


def check_same_workload(application: HistoryEntry, deleted: Document, live: Document) -> None:
    """Refuse to give a later application the host names and workers of the deleted one."""
    if deleted["kind"] in ("Deployment", "DaemonSet") and deleted["spec"]["template"] != live["spec"]["template"]:
        app = f"app/{application.key.name} -n {application.key.namespace}"
        raise Conflict(
            f"nothing was reverted, because {application.key.name} has been deployed again since its deletion. To "
            f"replace it with the deleted one: orchestr8 delete {app} && orchestr8 revert {app} "
            f"--before {application.revision}"
        )


def was_member(entry: HistoryEntry, application: HistoryEntry) -> bool:
    """Return whether the entry is a deletion that the leader has made as the application's deleter."""
    if (entry.reason, entry.key.namespace, entry.author) != (DELETED, application.key.namespace, application.author):
        return False
    labels = msgspec.json.decode(entry.before)["metadata"].get("labels", {})
    workloads = msgspec.json.decode(application.before).get("status", {}).get("workloads", ())
    is_member = application_of(labels) == application.key.name
    return entry.key.kind != CLAIM and (is_member or f"{entry.key.kind.lower()}/{entry.key.name}" in workloads)
