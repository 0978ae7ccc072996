"""Note the writer's permissions on an object that names hosts, and warn about the hosts of other namespaces.

The write is never rejected, because one object can name many hosts, and two writes can race. The controllers enforce
the ownership (policy/host_names/).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import islice
from typing import Any

from orchestr8.api.access.rules import Attributes
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.network.ingress import GROUP, OLD_CLASS, Ingress, IngressClass
from orchestr8.api.well_known import INGRESS_CONTROLLER
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.operation_requests import ACTING_REVERT, ACTING_UNDO
from orchestr8.master.apiserver.admission.context import AdmissionRequest
from orchestr8.master.apiserver.authorization import is_allowed
from orchestr8.master.policy.host_names import approvals, records
from orchestr8.master.policy.host_names.claims import (
    GATEWAY_GROUP,
    LISTENER_KINDS,
    ROUTE_KINDS,
    Claim,
    ClaimedPath,
    claims_of,
    names_hosts,
    wider_hosts,
)
from orchestr8.master.policy.host_names.ownership import Ownership
from orchestr8.master.policy.host_names.sharing import Sharing
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.store.view import View

_STORED_KINDS = ("Ingress", *(f"{kind}.{GATEWAY_GROUP}" for kind in (*LISTENER_KINDS, *ROUTE_KINDS)))
_CANARY = "nginx.ingress.kubernetes.io/canary"
_WARNINGS_MAX = 10


def with_host_approvals(old: Any, new: Any, identity: Identity, view: View) -> Any:
    """Return ``new`` with the annotation that only admission may write. Other kinds are returned unchanged."""
    if not names_hosts(new):
        return new
    if ACTING_UNDO in identity.extra:
        return new  # it restores the approvals from just before its operation, from any user
    permitted = partial(_permitted, identity, view, new.metadata.namespace)
    return approvals.with_approvals(view, old, new, permitted, is_revert=ACTING_REVERT in identity.extra)


def may_write_ingresses(identity: Identity, view: View, namespace: str) -> bool:
    return is_allowed(identity, Attributes("create", GROUP, "ingresses", namespace=namespace), view)


def find_host_owner(view: View, host: str) -> Sharing | None:
    """Return the recorded owner of the host, or else of the wildcard that reserves it."""
    names, stored = _with_wildcards(iter([host])), records.read_records(view)
    owners = sorted({stored[each].namespace for each in names if each in stored})
    ownership = Ownership(view, (claim for each in owners for claim in _claims_in(view, each, names)))
    return ownership.sharing(host) if ownership.owner(host) else ownership.reserved_by(host)


def warn_about_foreign_hosts(request: AdmissionRequest) -> tuple[str, ...]:
    """Warn about an Ingress's paths that will not be served. Gateway API objects report them in their conditions."""
    new, view = request.new, request.view
    if not isinstance(new, Ingress) or not request.spec_changed or not _is_served(new, view):
        return ()
    return tuple(islice(_warnings(new, view), _WARNINGS_MAX))


def _permitted(identity: Identity, view: View, own: str, added: Sequence[ClaimedPath]) -> list[str]:
    """Return the namespaces in which the user may write Ingresses and that may own one of these paths' hosts."""
    spec = cluster_settings(view).spec
    if not (spec.ingress.enabled or spec.gateway.enabled or records.has_started(view)):
        return []
    if may_write_ingresses(identity, view, approvals.EVERY_NAMESPACE):
        return [approvals.EVERY_NAMESPACE]  # also valid for an owner whose write this master has not seen yet
    names = _with_wildcards(each.host for each in added)
    others = (each.metadata.name for each in view.list(Namespace) if each.metadata.name != own)
    used = (each for each in others if any(view.count(kind, each) for kind in _STORED_KINDS))
    return [each for each in used if may_write_ingresses(identity, view, each) and _claims_in(view, each, names)]


def _warnings(new: Ingress, view: View) -> Iterator[str]:
    namespace, wanted, stored = new.metadata.namespace, claims_of(new), records.read_records(view)
    names = _with_wildcards(each.host for each in wanted)
    owners = {stored[each].namespace for each in names if each in stored}
    if owners <= {namespace}:
        return
    existing = [claim for each in sorted(owners) for claim in _claims_in(view, each, names, but=new)]
    ownership = Ownership(view, (*existing, *wanted))
    for claim in wanted:
        if claim in ownership.refusals:
            yield ownership.refusals[claim].message
        elif claim.host in stored and (owner := stored[claim.host].namespace) != namespace:
            is_shared = any(each.namespace == owner for each in ownership.served_claims(claim.host))
            if is_shared and not claim.is_auxiliary and namespace not in ownership.sharing(claim.host).listed:
                yield f"{claim.host or 'any host'} is shared with namespace {owner}, which named it first"


def _with_wildcards(hosts: Iterator[str]) -> set[str]:
    return {name for host in set(hosts) for name in (host, *wider_hosts(host))}


def _claims_in(view: View, namespace: str, names: set[str], but: Ingress | None = None) -> list[Claim]:
    found = (each.obj for kind in _STORED_KINDS for each in view.stored_list(kind, namespace))
    others = (each for each in found if but is None or each.metadata.uid != but.metadata.uid)
    return [claim for each in others for claim in claims_of(each) if claim.host in names]


def _is_served(ingress: Ingress, view: View) -> bool:
    annotations = ingress.metadata.annotations
    name = ingress.spec.ingress_class_name or annotations.get(OLD_CLASS)
    chosen = view.get(IngressClass, "", name or "")
    is_ours = name is None or (chosen is not None and chosen.spec.controller == INGRESS_CONTROLLER)
    return bool(cluster_settings(view).spec.ingress.enabled) and is_ours and annotations.get(_CANARY) != "true"
