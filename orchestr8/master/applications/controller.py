"""When to reconcile an Application. The code that does so loads with the first application. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.application import DEFINITION, NOT_SERVED, STORED_KIND
from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import Object
from orchestr8.api.operation import STORED_KIND as OPERATION_KIND
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.boundary import application_of
from orchestr8.master.applications.reconcile import decide
from orchestr8.master.controllers import Controller
from orchestr8.master.sources import record
from orchestr8.master.state.record_keys import SOURCE_PREFIX
from orchestr8.master.state.sleep import is_asleep
from orchestr8.master.volume_rules.backup_target import TARGET_KEY
from orchestr8.store.command import Key
from orchestr8.store.view import Change, View

_WATCHED_KINDS = (
    *(STORED_KIND, OPERATION_KIND, "ClusterSettings", "ConfigMap", "CronJob", "CustomResourceDefinition", "DaemonSet"),
    *(
        "Deployment",
        "HorizontalPodAutoscaler",
        "Ingress",
        "Job",
        "Node",
        "PersistentVolume",
        "PersistentVolumeClaim",
        "Service",
    ),
)


def affected(change: Change, view: View) -> Iterator[Key]:
    kind, namespace, name = change.key
    objects = [each.obj for each in (change.before, change.after) if each]
    if kind == STORED_KIND:
        yield change.key
    elif record.is_record(change.key):
        yield Key(STORED_KIND, *name.removeprefix(SOURCE_PREFIX).partition(".")[::2])
    elif kind == "ClusterSettings" or change.key == TARGET_KEY or (not namespace and name == DEFINITION):
        yield from all_keys(view)
    elif kind == "Node":
        if _availability(change.before and change.before.obj) != _availability(change.after and change.after.obj):
            sleepers = (each.metadata for each in view.list(Deployment) if is_asleep(each))
            yield from (Key(STORED_KIND, e.namespace, app) for e in sleepers if (app := application_of(e.labels)))
    elif kind != "ConfigMap":
        names = {application_of(each.metadata.labels) for each in objects if each.metadata.labels} - {""}
        yield from (Key(STORED_KIND, namespace, each) for each in sorted(names))
        if kind == "Ingress" and change.before:  # it may have given up a host name that another application lacks
            yield from (each.key for each in view.stored_list(STORED_KIND) if _is_not_served(each.obj))
        if isinstance(volume := objects[-1], PersistentVolume) and volume.spec.claim_ref:
            namespace = volume.spec.claim_ref.namespace or ""
        # Databases, claims, autoscalers and operations do not name the applications that depend on them.
        if not any(view.stored(STORED_KIND, namespace, each) for each in names) and _matters(change):
            yield from (each.key for each in view.stored_list(STORED_KIND, namespace))


def _availability(node: object) -> object:
    """Return what decides whether a sleeping application can wake there. It has no pod that would show a change."""
    return (node.is_ready, node.spec.unschedulable, node.spec.taints) if isinstance(node, Node) else None


def _is_not_served(application: Object) -> bool:
    return (getattr(application, "status", None) or {}).get("reason") == NOT_SERVED


def _matters(change: Change) -> bool:
    """Return False for the progress of an operation, which is written every second."""
    if change.key.kind != OPERATION_KIND or change.before is None or change.after is None:
        return True
    before, after = (getattr(each.obj, "status", None) or {} for each in (change.before, change.after))
    return any(before.get(each) != after.get(each) for each in ("phase", "outages", "changeCause", "uses"))


def all_keys(view: View) -> Iterator[Key]:
    yield from (each.key for each in view.stored_list(STORED_KIND))
    yield from (Key(STORED_KIND, each.namespace, each.name) for each in record.all_sources(view) if each.application)
    for each in (each for kind in ("Deployment", "DaemonSet", "Job") for each in view.stored_list(kind)):
        if name := application_of(each.obj.metadata.labels):
            yield Key(STORED_KIND, each.key.namespace, name)


APPLICATION_CONTROLLER = Controller(
    "application-controller", affected, all_keys, decide, frozenset(_WATCHED_KINDS), pause_seconds=0.1
)
