"""Keep a pushed Compose file from taking another namespace's host name. Pure.

The user who follows the branch may be allowed to share any host name, but has not chosen those in the file.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from orchestr8.applications.objects import Document
from orchestr8.applications.plan import ObjectKey, object_key
from orchestr8.master.apiserver.admission.host_names import find_host_owner
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.policy.host_names.claims import SHARE_HOSTS
from orchestr8.store.view import View


def check_pushed_hosts(view: View, namespace: str, hosts: Iterable[str]) -> None:
    for host in hosts:
        if (held := find_host_owner(view, host)) and held.owner != namespace and not held.lists(namespace):
            raise OperationFailed(
                f"the Compose file names {host}, but {held.host} belongs to namespace {held.owner}",
                f"remove the name, or ask that namespace to add {namespace} to the annotation {SHARE_HOSTS}",
            )


def rerouted_hosts(objects: Iterable[Document], live: Mapping[ObjectKey, Document]) -> list[str]:
    """Return the hosts of new and changed rules. After a move from Docker, Traefik's labels produce such rules."""
    return [
        rule["host"]
        for each in objects
        if each["kind"] == "Ingress"
        for rule in each["spec"]["rules"]
        if rule not in live.get(object_key(each), {}).get("spec", {}).get("rules", ())
    ]
