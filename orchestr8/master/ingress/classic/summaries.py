"""Summarize each Ingress once per version, so that a pass over thousands of unchanged Ingresses is cheap. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from operator import attrgetter

import msgspec

from orchestr8.api.network.ingress import OLD_CLASS, Ingress, IngressClass
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.classic import auth_services, nginx
from orchestr8.master.ingress.classic.canaries import is_canary
from orchestr8.master.policy.host_names.claims import Claim, claims_of
from orchestr8.store.command import Key
from orchestr8.store.view import View

KINDS = frozenset({"Ingress", "IngressClass"})


class IngressSummary(msgspec.Struct, frozen=True, kw_only=True, eq=False):
    """One version of an Ingress. It compares by identity.

    ``claims`` holds its claim to each of the hosts in ``claimed``, and ``routed`` the hosts whose rules it can
    affect or depends on. ``dialled`` holds the namespace and name of each Service whose pods the proxy may connect to
    directly. ``auth_inputs`` holds the objects that its forward authentication refers to.
    """

    ingress: Ingress
    name: str
    age: tuple[float, str]
    class_name: str | None
    is_canary: bool
    claims: tuple[Claim, ...]
    claimed: tuple[str, ...]
    routed: tuple[str, ...]
    dialled: tuple[tuple[str, str], ...]
    auth_inputs: tuple[Key, ...]


# The summaries of the latest pass, by the id of their Ingress. A summary keeps its Ingress, and thus that id, alive.
_latest: dict[int, IngressSummary] = {}


def full_name(ingress: Ingress) -> str:
    return f"{ingress.metadata.namespace}/{ingress.metadata.name}"


def served(view: View) -> list[IngressSummary]:
    """Return the Ingresses that have one of our classes or no class, oldest first."""
    return view.derived(KINDS, _served)


def warm_caches(view: View) -> Iterator[None]:
    """Return the remaining steps that summarize the new versions of Ingresses, one in each step."""
    return view.derived(KINDS, _warm_up_steps)


def _warm_up_steps(view: View) -> Iterator[None]:
    for stored in view.stored_list("Ingress"):
        if id(ingress := stored.obj) not in _latest and isinstance(ingress, Ingress):
            _latest[id(ingress)] = _summarize(ingress)
            yield
    served(view)  # drops the summaries of old versions


def _served(view: View) -> list[IngressSummary]:
    current = {id(each): _latest.get(id(each)) or _summarize(each) for each in view.list(Ingress)}
    _latest.clear()
    _latest.update(current)
    ours = {None, *(each.metadata.name for each in view.list(IngressClass) if each.spec.controller == names.CONTROLLER)}
    live = (
        each for each in current.values() if each.class_name in ours and not each.ingress.metadata.deletion_timestamp
    )
    return sorted(live, key=attrgetter("age"))


def _summarize(ingress: Ingress) -> IngressSummary:
    meta, spec, name = ingress.metadata, ingress.spec, full_name(ingress)
    routed = [*((rule.host or "").lower() for rule in spec.rules), *nginx.www_aliases(ingress)]
    claims = () if is_canary(ingress) else tuple(claims_of(ingress, nginx.www_aliases(ingress)))
    backends = [spec.default_backend, *(path.backend for rule in spec.rules if rule.http for path in rule.http.paths)]
    services = {each.service.name for each in backends if each is not None and each.service is not None}
    # A canary inherits the session affinity of its main Ingress.
    dialled = services if nginx.dials_pods(ingress) or is_canary(ingress) else ()
    return IngressSummary(
        ingress=ingress,
        name=name,
        age=(meta.created_seconds, name),
        class_name=meta.annotations.get(OLD_CLASS) if spec.ingress_class_name is None else spec.ingress_class_name,
        is_canary=is_canary(ingress),
        claims=claims,
        claimed=tuple(dict.fromkeys(each.host for each in claims)),
        routed=tuple(dict.fromkeys((*routed, *auth_services.auth_hosts(ingress)))),
        dialled=tuple((meta.namespace, each) for each in dialled),
        auth_inputs=tuple(auth_services.auth_inputs(ingress)),
    )
