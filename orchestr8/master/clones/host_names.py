"""Keep a copy from taking a host name that the editors of its source could not take. Pure.

The copy's Ingresses are written as the clone's requester, who may share any namespace's host names. Their names derive
from the source's Ingresses, which an editor has written.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from orchestr8.master.apiserver.admission.host_names import find_host_owner
from orchestr8.master.clones.request import CloneParameters
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.policy.host_names.claims import SHARE_HOSTS, wider_hosts
from orchestr8.store.view import View


def first_own_host(view: View, namespace: str, hosts: Iterable[str]) -> str:
    """Return the first host that belongs to no other namespace, or ""."""
    return next(
        (each for each in hosts if (held := find_host_owner(view, each)) is None or held.owner == namespace), ""
    )


def check_copy_hosts(view: View, source: str, parameters: CloneParameters, hosts: Mapping[str, str]) -> None:
    """Raise OperationFailed if a copy's name needs another namespace's consent. ``hosts`` is ``ClonePlan.hosts``."""
    # With --host, the requester has chosen a place below the wildcards that cover it. That choice does not extend to a
    # name that is in use, where the editors' paths would take over some of the owner's requests.
    chosen = wider_hosts(parameters.host) if parameters.preview is None else ()
    for original, host in hosts.items():
        held = find_host_owner(view, host)
        if held is None or held.host in chosen or held.owner == parameters.copy:
            continue
        if held.host == host and first_own_host(view, source, [original]):
            raise OperationFailed(
                f"the copy of {original} cannot be named {host}, because {host} belongs to namespace {held.owner}",
                "choose another --host" if parameters.preview is None else "push a branch with another name",
            )
        if not held.lists(source):
            share = f"ask namespace {held.owner} to add {source} to the annotation {SHARE_HOSTS} for {held.host}"
            raise OperationFailed(
                f"the copy of {original} cannot be named {host}, because {held.host} belongs to namespace {held.owner}",
                f"choose another --host, or {share}" if parameters.preview is None else share,
            )
