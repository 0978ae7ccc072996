"""Complete a conversion with what only a cluster knows: the images' volumes, and which pods to re-create. Pure.

None of this is part of a Job's spec digest, so a finished Job does not run again because of it.
"""

from __future__ import annotations

import dataclasses
import json
import posixpath
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from orchestr8.api.well_known import DOCKER_OPTIONS, RESTART_POLICY
from orchestr8.applications.names import digest, object_name
from orchestr8.compose import workloads
from orchestr8.compose.inputs_digest import DigestKey
from orchestr8.compose.objects import Object, claims_in, filled, label_value
from orchestr8.compose.pods import PodGroup
from orchestr8.compose.project import Project
from orchestr8.compose.storage import CLAIM_NAME, Storage

IMAGE_VOLUMES = "compose.orchestr8.io/image-volumes"  # on a workload: the VOLUME paths of each inspected service
RECREATED = "compose.orchestr8.io/recreated"  # on a pod, so that it is replaced although the files have not changed
_CLAIMS_LABEL = "compose.orchestr8.io/claims-of"  # on a pod with claims: its project


@dataclass(frozen=True, slots=True)
class ClusterInputs:
    """The inputs of a conversion that come from the cluster or the command line.

    - ``image_volumes``: the VOLUME paths of each service whose image is known.
    - ``claims``: the service label of each existing claim.
    - ``recreated``: the value of RECREATED for each pod's owner.
    - ``may_always_pull``: whether pods keep ``pull_policy: always``.
    - ``digest_key``: the key for digests of Secrets. A conversion without a cluster has none.
    """

    image_volumes: Mapping[str, Sequence[str]] = field(default_factory=dict)
    claims: Mapping[str, str] = field(default_factory=dict)
    recreated: Mapping[str, str] = field(default_factory=dict)
    may_always_pull: bool = True
    digest_key: DigestKey | None = None


def recreation_times(pods: Iterable[PodGroup], by_owner: Mapping[str, str], new: Mapping[str, str]) -> dict[str, str]:
    """Return the value of RECREATED for each pod that has one. ``new`` has the services to re-create now.

    A pod is also re-created whenever a dependency with ``restart: true`` is.
    """
    times: dict[str, str] = {}
    for pod in pods:
        restarting = (times[other] for other, dependency in pod.depends_on if dependency.get("restart"))
        latest = max((by_owner.get(pod.owner, ""), *(new.get(name, "") for name in pod.members), *restarting))
        times |= dict.fromkeys(pod.members, latest)
    return filled(**times)


def with_image_volumes(project: Project, storages: Mapping[str, Storage], state: ClusterInputs) -> Project:
    """Return the project with an anonymous volume for each VOLUME path at which a service mounts nothing."""
    services: dict[str, Object] = {}
    targets: dict[str, set[str]] = {}
    for name, service in project.services.items():
        mounted = {posixpath.normpath(each["mountPath"]) for each in storages[name].mounts}
        for other in (each.partition(":")[0] for each in service.get("volumes_from", ())):
            mounted |= targets[other]
        declared = [_with_claim(name, each, state, of_image=False) for each in service.get("volumes", ())]
        added = [
            _with_claim(name, {"type": "volume", "target": path}, state, of_image=True)
            for path in state.image_volumes.get(name, ())
            if path not in mounted
        ]
        targets[name] = mounted.union(state.image_volumes.get(name, ()))
        services[name] = service | {"volumes": [*declared, *added]}
    return dataclasses.replace(project, services=services)


def _with_claim(name: str, mount: Object, state: ClusterInputs, *, of_image: bool) -> Object:
    """Name an anonymous volume's claim. The data stays in place when the path is added to or removed from the file.

    An image's volume gets a suffix, because ``db`` with ``/data`` must not take the claim of a volume ``db-data``.
    """
    if mount["type"] != "volume" or mount.get("source"):
        return mount
    plain, suffixed = (
        object_name(name, mount["target"]),
        object_name(name, mount["target"], digest([name, mount["target"]])[:4]),
    )
    names = (suffixed, plain) if of_image else (plain, suffixed)
    return mount | {CLAIM_NAME: next((each for each in names if state.claims.get(each) == label_value(name)), names[0])}


def completed_workload(
    project: Project, group: PodGroup, workload: Object, bare: Object, state: ClusterInputs
) -> Object:
    """Return the workload with Docker's behaviour. ``bare`` is the same workload without its images' volumes."""
    known = {name: list(state.image_volumes[name]) for name in group.members if name in state.image_volumes}
    own = bare["metadata"].get("annotations", {}) | filled(**{IMAGE_VOLUMES: json.dumps(known) if known else ""})
    metadata, spec = (dict(workload["spec"]["template"][key]) for key in ("metadata", "spec"))
    policies = [workloads.restart_policy(project, each) for each in group.members]
    may_complete = workload["kind"] == "Deployment" and "Always" not in policies
    added = {RESTART_POLICY: "OnFailure" if may_complete else "", RECREATED: state.recreated.get(group.owner)}
    metadata["annotations"] = {DOCKER_OPTIONS: "{}"} | metadata.get("annotations", {}) | filled(**added)
    if not state.may_always_pull:
        spec["containers"] = [
            each | {"imagePullPolicy": "IfNotPresent"} if each["imagePullPolicy"] == "Always" else each
            for each in spec["containers"]
        ]
    if claims_in(workload) and not workloads.is_for_swarm(project.services[group.owner]):
        # A later edit may make these services share a volume or a pod, which needs their claims on one node.
        with_claims = {_CLAIMS_LABEL: label_value(project.name)}
        metadata["labels"] = metadata["labels"] | with_claims
        spec["affinity"] = workloads.with_preferred_neighbours(spec.get("affinity", {}), with_claims)
    return workload | {
        "metadata": filled(**workload["metadata"] | {"annotations": own}),
        "spec": workload["spec"] | {"template": {"metadata": metadata, "spec": spec}},
    }
