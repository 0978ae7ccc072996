"""Keep a project's rollback from starting an earlier release without the services that it had. Pure."""

from __future__ import annotations

from shlex import quote

import msgspec

from orchestr8.applications.boundary import MEMBER_KINDS, application_of
from orchestr8.compose.live import service_of
from orchestr8.errors import Conflict
from orchestr8.master.history.entry import DELETED
from orchestr8.master.history.ledger import Ledger
from orchestr8.store.command import Key
from orchestr8.store.view import View


def check_no_removed_services(view: View, revisions: Ledger, namespace: str, name: str, since: str) -> None:
    """Raise Conflict if a service that existed at ``since``, an ISO time in UTC, has been removed and is still gone."""
    deleted: dict[Key, str] = {}
    removed: set[str] = set()
    for entry in revisions.in_namespace(namespace):
        if entry.time.isoformat() < since:
            break
        if entry.reason != DELETED or entry.key.kind not in MEMBER_KINDS or view.stored(*entry.key):
            continue
        document = msgspec.json.decode(entry.before)
        metadata, service = document["metadata"], service_of(document)
        is_older = metadata["creationTimestamp"].removesuffix("Z") <= since
        if service and is_older and application_of(metadata["labels"]) == name:
            deleted[entry.key] = service
            if entry.key.kind in ("Deployment", "DaemonSet"):
                removed.add(service)
    if removed:
        keys = sorted((key for key in deleted if deleted[key] in removed), key=lambda key: MEMBER_KINDS.index(key.kind))
        commands = " && ".join(
            f"orchestr8 revert {quote(key.kind.lower())}/{quote(key.name)} -n {namespace} --yes" for key in keys
        )
        raise Conflict(
            f"nothing was changed, because the earlier release ran with {', '.join(sorted(removed))}, which app/{name} "
            f"no longer has. Deploy the earlier Compose file, or first run: {commands}"
        )
