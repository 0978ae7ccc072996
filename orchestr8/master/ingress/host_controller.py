"""Record which namespace owns each host name. Pure.

The controller has a single key. While both Ingress and Gateway API are disabled, the records stay as they are.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain

from orchestr8.master.controllers import Moment
from orchestr8.master.ingress.classic import summaries
from orchestr8.master.ingress.gateway import hosts
from orchestr8.master.ingress.gateway.inputs import changes_routes
from orchestr8.master.policy.host_names import records
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan
from orchestr8.store.view import Change, View

WATCHED_KINDS = tuple(hosts.KINDS - {"EndpointSlice", "Node"})
_ALL = Key("ConfigMap", "", "")
_ALWAYS_RELEVANT_KINDS = summaries.KINDS | {"ClusterSettings", "Namespace"}


def decide(view: View, key: Key, now: Moment) -> Plan:
    if not _is_enabled(view):
        return NOTHING
    return Plan(tuple(records.record_writes(view, hosts.hosts(view).ownership.records)))


def warm_caches(view: View) -> Iterable[None]:
    return chain(summaries.warm_caches(view)) if _is_enabled(view) else ()  # a cancellation leaves the steps open


def affected(change: Change, view: View) -> Iterator[Key]:
    if change.key.kind in _ALWAYS_RELEVANT_KINDS or records.is_record(change.key) or changes_routes(change, view):
        yield _ALL


def all_keys(view: View) -> Iterable[Key]:
    return (_ALL,)


def _is_enabled(view: View) -> bool:
    spec = cluster_settings(view).spec
    return bool(spec.ingress.enabled or spec.gateway.enabled)
