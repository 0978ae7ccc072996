"""Decide who may use a volume of the class host-directory, which reaches as far as a hostPath volume. Pure.

A claim gets its directory only for a pod that also lists it as a hostPath volume. Whatever judges pods, including
admission webhooks, has then allowed it.
"""

from __future__ import annotations

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.pods import host_paths, pod_security
from orchestr8.api.pods.pod import Pod, PodSpec
from orchestr8.api.pods.volume_claims import uses_claim
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.host_directory import HOST_DIRECTORY, HostDirectory, host_directory_of, is_system_path
from orchestr8.api.storage.volume import PersistentVolume, claim_arguments
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.store.view import View

AWAITING_POD = "waiting for a pod that uses the claim, and also lists its directory as a hostPath volume"


def requested_directory(view: View, claim: PersistentVolumeClaim) -> HostDirectory | str:
    """Return the directory that a new claim gets, or why it gets none."""
    meta = claim.metadata
    path = meta.annotations.get(HOST_DIRECTORY, "")
    if claim.spec.data_source is not None or claim.spec.data_source_ref is not None:
        return "a directory of a node cannot be filled from a dataSource: use another class"
    if path != host_paths.normalized(path):
        return f"set the annotation {HOST_DIRECTORY} to an absolute path without `.`, `..` or a final slash"
    if is_system_path(path):
        return f"{path} belongs to the node, and cannot be backed up or restored: use a hostPath volume"
    if problem := _path_problem(view, meta.namespace, path):
        return problem
    if not any(uses_claim(pod, meta.name) and _lists(pod.spec, path) for pod in view.list(Pod, meta.namespace)):
        return AWAITING_POD
    prefix = host_paths.covering_prefix(path, cluster_settings(view).spec.nodes.host_path_prefixes)
    return HostDirectory(path=path, prefix="" if prefix == "/" else prefix)


def access_problem(view: View, volume: PersistentVolume) -> str:
    """Return why the claim's namespace may no longer read or write the volume's directory, or ""."""
    directory, claim = host_directory_of(volume), volume.spec.claim_ref
    if (
        directory is None
        or claim is None
        or not (problem := _path_problem(view, claim.namespace or "", directory.path))
    ):
        return ""
    convert = f"orchestr8 volume move {claim_arguments(volume)} --class disk --stop-pods"
    return f"claim {claim.name} is a directory of its node, but {problem}. Allow it until you have run `{convert}`"


def describe_violations(spec: PodSpec, namespace: str, view: View) -> str:
    """Describe the first of a pod's claims that has an ``access_problem``, or return ""."""
    for source in filter(None, (each.persistent_volume_claim for each in spec.volumes)):
        claim = view.get(PersistentVolumeClaim, namespace, source.claim_name)
        volume = view.get(PersistentVolume, "", claim.spec.volume_name or "") if claim is not None else None
        if volume is not None and (problem := access_problem(view, volume)):
            return f"violates the limits on hostPath volumes: {problem}"
    return ""


def _path_problem(view: View, namespace: str, path: str) -> str:
    stored, prefixes = view.get(Namespace, "", namespace), cluster_settings(view).spec.nodes.host_path_prefixes
    if (level := pod_security.level_of(stored.metadata.labels if stored else {}, "enforce")) != "privileged":
        return f"the pod security level {level} of namespace {namespace} forbids {path}"
    if prefixes and not host_paths.covering_prefix(path, prefixes):
        return f"{path} is outside the hostPathPrefixes of this cluster"
    return ""


def _lists(spec: PodSpec, path: str) -> bool:
    """A path that is only mounted read-only does not count, because a policy may allow just that."""
    mounts = [mount for each in spec.init_and_main_containers for mount in each.volume_mounts]
    read_only = {each.name for each in mounts if each.read_only}
    return any(each.host_path and each.host_path.path == path and each.name not in read_only for each in spec.volumes)
