"""Select the Ingresses that we serve, and translate them into the route model. Pure."""

from __future__ import annotations

import msgspec

from orchestr8.api.network.ingress import OLD_CLASS, Ingress, IngressClass
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.classic import nginx
from orchestr8.master.ingress.classic.certificates import certificates
from orchestr8.master.ingress.classic.sites import Sites, full_name
from orchestr8.master.ingress.routes.model import (
    Certificate,
    Listener,
)
from orchestr8.store.view import View

# The kinds that the routes depend on.
KINDS = frozenset({"ClusterSettings", "EndpointSlice", "Ingress", "IngressClass", "Node", "Secret", "Service"})


class IngressRoutes(msgspec.Struct, frozen=True, kw_only=True):
    """The merged routes of all Ingresses.

    ``problems`` and ``ignored`` map an Ingress (namespace/name) to messages about unserved parts and ignored
    annotations.
    """

    listeners: tuple[Listener, ...] = ()
    certificates: tuple[Certificate, ...] = ()
    problems: dict[str, tuple[str, ...]] = {}
    ignored: dict[str, tuple[str, ...]] = {}


def served_ingresses(view: View) -> list[Ingress]:
    """Return the Ingresses that have one of our classes or no class, oldest first."""
    ingresses = [
        each for each in view.list(Ingress) if each.metadata.deletion_timestamp is None and _is_ours(each, view)
    ]
    return sorted(ingresses, key=lambda each: (str(each.metadata.creation_timestamp), full_name(each)))


def ingress_routes(view: View) -> IngressRoutes:
    """Return the routes of all served Ingresses."""
    return view.derived(KINDS, _merge_ingresses)


def _merge_ingresses(view: View) -> IngressRoutes:
    ingresses = served_ingresses(view)
    requested = [(ingress, nginx.annotated(view, ingress)) for ingress in ingresses]
    ordinary = [(ingress, options) for ingress, options in requested if options.canary is None]
    sites = Sites(view, ordinary)
    found, host_certificates, problems = certificates(view, [ingress for ingress, _ in ordinary])
    for ingress, options in ordinary:
        problems[full_name(ingress)] = [*sites.add(ingress, options), *problems.get(full_name(ingress), ())]
    for ingress, options in requested:
        if options.canary is not None:
            problems[full_name(ingress)] = [*sites.add_canary(ingress, options, options.canary)]
        else:
            sites.add_www_aliases(ingress)
    return IngressRoutes(
        listeners=tuple(sites.listeners(host_certificates)),
        certificates=found,
        problems={name: tuple(dict.fromkeys(texts)) for name, texts in problems.items() if texts},
        ignored={full_name(ingress): options.ignored for ingress, options in requested if options.ignored},
    )


def _is_ours(ingress: Ingress, view: View) -> bool:
    name = ingress.spec.ingress_class_name
    name = ingress.metadata.annotations.get(OLD_CLASS) if name is None else name
    if name is None:
        return True
    known = view.get(IngressClass, "", name)
    return known is not None and known.spec.controller == names.CONTROLLER
