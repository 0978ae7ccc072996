"""Maintain an available APIService for each group and version that the cluster serves itself. Pure.

metrics.k8s.io is served but has no APIService, because the metrics-server chart refuses to adopt an existing one.
apiserver/aggregation/availability.py checks the availability of servers behind a Service.
Source: Kubernetes, "Kubernetes API Aggregation Layer".
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime

from orchestr8.api import kinds
from orchestr8.api.cluster.api_services import (
    AVAILABLE,
    APIService,
    APIServiceCondition,
    APIServiceSpec,
    APIServiceStatus,
)
from orchestr8.api.cluster.metrics import GROUP as METRICS
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.api.fields import change
from orchestr8.api.machinery.conditions import find_condition, has_condition, replace_condition, transition_time
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.controllers import Moment
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Plan, Remove, Update, UpdateStatus, Write
from orchestr8.store.view import Change, View
from orchestr8.util.clock import to_seconds

# The groups and versions that no other server can take over.
BUILT_IN = frozenset(each for each in kinds.group_versions() if each[0] != METRICS)
_MANAGED = "kube-aggregator.kubernetes.io/automanaged"
_ALL = Key("APIService", "", "")
_LOCAL = ("True", "Local", "Local APIServices are always available")


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile all APIServices at once; ``key`` is constant."""
    missing = {each.metadata.name: each for each in _local_api_services(view)}
    writes: list[Write] = []
    for stored in view.list(APIService):
        desired = missing.pop(stored.metadata.name, None)
        if desired is None and _MANAGED in stored.metadata.labels and stored.spec.service is None:
            writes += [Remove(stored)] if stored.metadata.deletion_timestamp is None else []
        elif desired is not None and stored.spec.service is not None and group_version(stored) in BUILT_IN:
            writes.append(Update(change(stored, spec=desired.spec)))
        elif stored.spec.service is None and (local := with_availability(stored, *_LOCAL, now.wall)) != stored:
            writes.append(UpdateStatus(local))
    return Plan((*writes, *(Create(with_availability(each, *_LOCAL, now.wall)) for each in missing.values())))


def affected(change: Change, view: View) -> Iterator[Key]:
    yield _ALL


def all_keys(view: View) -> Iterable[Key]:
    return (_ALL,)


def group_version(api_service: APIService) -> tuple[str, str]:
    return api_service.spec.group or "", api_service.spec.version or ""


def with_availability(api_service: APIService, status: str, reason: str, message: str, now: datetime) -> APIService:
    """Return the APIService with its Available condition set."""
    since = transition_time(find_condition(api_service, AVAILABLE), status, to_seconds(now))
    condition = APIServiceCondition(
        type=AVAILABLE, status=status, reason=reason, message=message, last_transition_time=since
    )
    conditions = replace_condition(api_service.status.conditions, condition)
    return change(api_service, status=APIServiceStatus(conditions=conditions))


def _local_api_services(view: View) -> Iterator[APIService]:
    for definition in view.list(CustomResourceDefinition):
        if has_condition(definition, "Established"):
            served = (version.name for version in definition.spec.versions if version.served)
            yield from (_local_api_service(definition.spec.group, version, "true", 1_000, 100) for version in served)
    for group, version in sorted(BUILT_IN):
        yield _local_api_service(group, version, "onstart", 17_000 if group else 18_000, 15)


def _local_api_service(
    group: str, version: str, managed: str, group_priority: int, version_priority: int
) -> APIService:
    spec = APIServiceSpec(
        group=group or None, version=version, group_priority_minimum=group_priority, version_priority=version_priority
    )
    return APIService(metadata=ObjectMeta(name=f"{version}.{group}", labels={_MANAGED: managed}), spec=spec)
