"""Maintain the Gateways' Services and proxies, and the status of all Gateway API objects.

The controller has a single key. Disabling Gateway API deletes the generated objects, but never a user's objects.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from orchestr8.master.controllers import Moment, WarmUpStep
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.classic import controller as ingress
from orchestr8.master.ingress.gateway import addresses, installation, node_ports, objects
from orchestr8.master.ingress.gateway.conditions import Fault
from orchestr8.master.ingress.gateway.hosts import KINDS, hosts, survey
from orchestr8.master.ingress.gateway.inputs import changes_routes
from orchestr8.master.ingress.gateway.status import status_writes
from orchestr8.master.ingress.gateway.survey import Survey, SurveyedGateway
from orchestr8.master.ingress.proxy import pods, secret
from orchestr8.master.policy.host_names import records
from orchestr8.master.state import cluster_settings
from orchestr8.master.state.record_keys import UPGRADE_KEY
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan
from orchestr8.store.view import Change, View

WATCHED_KINDS = (*KINDS, "CustomResourceDefinition", "Pod", "ResourceQuota")
_ALL = Key(objects.gateways.stored_as, "", "")


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile all Gateway API objects at once; ``key`` is constant."""
    found = survey(view)
    placed, placements = addresses.place(view, found.gateways if found.has_pools else ())
    if not found.has_pools:
        placements = _node_placements(view, found)
    if found.gateways and not hosts(view).ownership.is_recorded:
        return placed
    lost = hosts(view).lost if found.shared else ()
    return Plan((*placed.writes, *status_writes(view, found, placements, lost, now.wall)), placed.events)


def warm_caches(view: View) -> Iterable[WarmUpStep]:
    """Return the Ingress controller's steps if a Gateway shares its proxies."""
    return ingress.warm_caches(view) if survey(view).shared else ()


def _node_placements(view: View, found: Survey) -> dict[SurveyedGateway, addresses.GatewayPlacement]:
    if found.shared is None:
        return {}
    proxy_set, fault = pods.node_proxies(cluster_settings.cluster_settings(view).spec.ingress), None
    try:
        secret.config_plan(view, proxy_set, ingress.node_routes(view), ())
    except secret.TooLarge as error:
        fault = Fault("NoResources", error.message)
    serving = pods.proxies(view, proxy_set)
    return node_ports.placements(
        found, found.shared, ingress.node_addresses(ingress.chosen_nodes(view), serving), fault
    )


def affected(change: Change, view: View) -> Iterator[Key]:
    if change.key.kind in (*objects.KINDS, "ClusterSettings") or _is_generated(change) or _is_relevant(change, view):
        yield _ALL


def all_keys(view: View) -> Iterable[Key]:
    return (_ALL,)


def _is_generated(change: Change) -> bool:
    """Return whether the changed object is a proxy, its configuration, or a Gateway's Service or EndpointSlice."""
    sides = [side.obj for side in (change.before, change.after) if side is not None]
    if change.key.namespace == names.NAMESPACE and any(names.POD_LABEL in each.metadata.labels for each in sides):
        return True
    return change.key.kind in ("Service", "EndpointSlice") and any(map(addresses.is_generated, sides))


def _is_relevant(change: Change, view: View) -> bool:
    if change.key.kind == "Pod" or not cluster_settings.cluster_settings(view).spec.gateway.enabled:
        return False
    if change.key == UPGRADE_KEY:  # outdated proxies wait for the end of an upgrade
        return True
    if change.key.kind == "CustomResourceDefinition":
        return change.key.name in installation.NAMES
    if change.key.kind == "ResourceQuota":
        return view.count(objects.gateways.stored_as, change.key.namespace) > 0
    return (
        change.key.kind in ("Ingress", "IngressClass") or records.is_record(change.key) or changes_routes(change, view)
    )
