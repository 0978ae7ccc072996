"""Convert pods to ``PodInfo``, so that pods which are equivalent for scheduling share one family. Pure."""

from __future__ import annotations

from weakref import WeakValueDictionary, ref

import msgspec

from orchestr8.api.images.names import normalize
from orchestr8.api.pods.pod import Pod, PodSpec
from orchestr8.master.scheduler.affinity.constraints import NO_CONSTRAINTS, PodConstraints, pod_constraints
from orchestr8.master.scheduler.info import (
    NO_VOLUME_REQUIREMENTS,
    SCHEDULER_NAMES,
    DeviceClaims,
    NodeRequirements,
    PodFamily,
    PodInfo,
    VolumeRequirements,
)
from orchestr8.master.scheduler.pod_requests import allocated_beyond_spec, pod_requests


class PodFamilies:
    """Interning table for families and requirements. Entries live as long as they are referenced."""

    def __init__(self) -> None:
        self._requirements: WeakValueDictionary[object, NodeRequirements] = WeakValueDictionary()
        self._families: WeakValueDictionary[object, PodFamily] = WeakValueDictionary()
        self._last: tuple[object, ref[PodFamily]] | None = None
        self._last_constraints: tuple[object, PodConstraints] = None, NO_CONSTRAINTS

    def read(
        self,
        pod: Pod,
        before: PodInfo | None = None,
        volumes: VolumeRequirements = NO_VOLUME_REQUIREMENTS,
        devices: DeviceClaims | None = None,
    ) -> PodInfo:
        """Return the pod's ``PodInfo``.

        ``before`` is the same pod's previous info, if its spec and owner are unchanged; its family is reused.
        ``volumes`` and ``devices`` are the requirements of its claims.
        """
        meta, spec, node_name = pod.metadata, pod.spec, pod.spec.node_name or ""
        created = meta.creation_timestamp
        finished = pod.has_finished
        constraints = NO_CONSTRAINTS
        if spec.affinity is not None or spec.topology_spread_constraints:
            constraints = (
                before.constraints if before is not None and before.labels == meta.labels else self._constraints(pod)
            )
        unbound = not node_name and not finished and meta.deletion_timestamp is None
        return PodInfo(
            namespace=meta.namespace or "",
            name=meta.name or "",
            uid=meta.uid or "",
            family=before.family if before is not None else self._family(pod, volumes, devices),
            priority=spec.priority or 0,
            created_seconds=int(created.timestamp()) if created is not None else 0,
            node_name=node_name,
            gates=tuple(gate.name for gate in spec.scheduling_gates),
            is_pending=unbound and spec.scheduler_name in SCHEDULER_NAMES,
            occupies_node=bool(node_name) and not finished,
            is_terminating=meta.deletion_timestamp is not None,
            may_preempt=spec.preemption_policy != "Never",
            nominated_node=pod.status.nominated_node_name or "",
            labels=meta.labels,
            constraints=constraints,
        )

    def _constraints(self, pod: Pod) -> PodConstraints:
        """Return the pod's constraints, which consecutive pods of one template share."""
        inputs = pod.metadata.namespace, pod.metadata.labels, pod.spec.affinity, pod.spec.topology_spread_constraints
        if self._last_constraints[0] != inputs:
            self._last_constraints = inputs, pod_constraints(pod)
        return self._last_constraints[1]

    def _family(self, pod: Pod, volumes: VolumeRequirements, devices: DeviceClaims | None) -> PodFamily:
        """Return the pod's family. The last result is cached, because a template's pods arrive consecutively."""
        if devices is not None:
            return self._read_family(pod, volumes, devices)
        spec = msgspec.structs.replace(pod.spec, node_name=None)
        inputs = pod.metadata.owner_references, spec, allocated_beyond_spec(pod), volumes
        family = self._last[1]() if self._last is not None and self._last[0] == inputs else None
        if family is None:
            family = self._read_family(pod, volumes, None)
            self._last = inputs, ref(family)
        return family

    def _read_family(self, pod: Pod, volumes: VolumeRequirements, devices: DeviceClaims | None) -> PodFamily:
        requests = pod_requests(pod)
        if volumes.unbound_claims:
            new_bytes = sum(unbound_claim.new_volume_bytes for unbound_claim in volumes.unbound_claims)
            thin_bytes = sum(unbound_claim.thin_volume_bytes for unbound_claim in volumes.unbound_claims)
            requests = msgspec.structs.replace(requests, volume_bytes=new_bytes, thin_volume_bytes=thin_bytes)
        owner = next((o.uid for o in pod.metadata.owner_references if o.controller), "")
        requirements = self._node_requirements(pod, volumes)
        if devices is not None:
            return PodFamily(owner, requirements, requests, devices)
        key = (owner, id(requirements), requests)
        family = self._families.get(key)
        if family is None:
            self._families[key] = family = PodFamily(owner, requirements, requests)
        return family

    def _node_requirements(self, pod: Pod, volumes: VolumeRequirements) -> NodeRequirements:
        spec = pod.spec
        affinity = spec.affinity.node_affinity if spec.affinity is not None else None
        required = affinity.required_during_scheduling_ignored_during_execution if affinity is not None else None
        key = (
            tuple(sorted(spec.node_selector.items())),
            required.node_selector_terms if required is not None else None,
            affinity.preferred_during_scheduling_ignored_during_execution if affinity is not None else (),
            spec.tolerations,
            tuple(sorted(_images(spec))),
            volumes,
        )
        requirements = self._requirements.get(key)
        if requirements is None:
            self._requirements[key] = requirements = NodeRequirements(*key)
        return requirements


def _images(spec: PodSpec) -> set[str]:
    """Return the images of the containers and the image volumes."""
    references = [container.image for container in spec.containers]
    references += [volume.image.reference for volume in spec.volumes if volume.image is not None]
    return {normalize(image) for image in references if image}
