"""Builders of pods with affinity terms and topology spread constraints."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgspec

from orchestr8.api.meta import LabelSelector
from orchestr8.api.pods.pod import (
    Affinity,
    Pod,
    PodAffinity,
    PodAffinityTerm,
    PodAntiAffinity,
    TopologySpreadConstraint,
    WeightedPodAffinityTerm,
)
from tests.support.scheduler.cluster import pod

HOST, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"


def labelled(**labels: str) -> LabelSelector:
    return LabelSelector(match_labels=labels)


def to(key: str, app: str = "web", **more: Any) -> PodAffinityTerm:
    return PodAffinityTerm(topology_key=key, **{"label_selector": labelled(app=app), **more})


def even(key: str, skew: int = 1, *, must: bool = True, app: str = "web", **more: Any) -> TopologySpreadConstraint:
    when = "DoNotSchedule" if must else "ScheduleAnyway"
    selector = {"label_selector": labelled(app=app), **more}
    return TopologySpreadConstraint(topology_key=key, max_skew=skew, when_unsatisfiable=when, **selector)


def asking(
    name: str,
    *,
    near: Iterable[PodAffinityTerm] = (),
    apart: Iterable[PodAffinityTerm] = (),
    likes: Iterable[tuple[int, PodAffinityTerm]] = (),
    dislikes: Iterable[tuple[int, PodAffinityTerm]] = (),
    spread: Iterable[TopologySpreadConstraint] = (),
    labels: dict[str, str] | None = None,
    namespace: str = "default",
    **more: Any,
) -> Pod:
    """Return a pod with the label app=web, unless ``labels`` is given. ``more`` is passed to ``pod``."""
    new_pod = pod(name, **more)
    affinity = Affinity(
        node_affinity=new_pod.spec.affinity.node_affinity if new_pod.spec.affinity is not None else None,
        pod_affinity=PodAffinity(
            required_during_scheduling_ignored_during_execution=tuple(near),
            preferred_during_scheduling_ignored_during_execution=_weighted(likes),
        ),
        pod_anti_affinity=PodAntiAffinity(
            required_during_scheduling_ignored_during_execution=tuple(apart),
            preferred_during_scheduling_ignored_during_execution=_weighted(dislikes),
        ),
    )
    labels = labels if labels is not None else {"app": "web"}
    return msgspec.structs.replace(
        new_pod,
        metadata=msgspec.structs.replace(new_pod.metadata, labels=labels, namespace=namespace),
        spec=msgspec.structs.replace(new_pod.spec, affinity=affinity, topology_spread_constraints=tuple(spread)),
    )


def _weighted(terms: Iterable[tuple[int, PodAffinityTerm]]) -> tuple[WeightedPodAffinityTerm, ...]:
    return tuple(WeightedPodAffinityTerm(weight=weight, pod_affinity_term=term) for weight, term in terms)
