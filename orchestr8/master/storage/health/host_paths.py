"""Explain pods that wait for a node's own files, which no restore brings back. Pure."""

from __future__ import annotations

from shlex import quote

from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.host_directory import HOST_PATH_MISSING, is_system_path
from orchestr8.api.well_known import HOSTNAME_LABEL
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.problems import Problem

_PATHS_SHOWN = 3


def pinned_hostname(pod: Pod) -> str:
    return pod.spec.node_selector.get(HOSTNAME_LABEL, "")


def lost_paths_problem(pod: Pod, outage: str) -> Problem | None:
    """Return the problem of a pod that is pinned to a node with this ``outage``, if it mounts that node's files."""
    meta, mounted = pod.metadata, {m.name for each in pod.spec.init_and_main_containers for m in each.volume_mounts}
    paths = [each.host_path.path for each in pod.spec.volumes if each.host_path and each.name in mounted]
    if not (paths and outage and pinned_hostname(pod)):
        return None
    shown = ", ".join(sorted(paths, key=is_system_path)[:_PATHS_SHOWN])
    remedy = f"put those files on another node, and name that node in the pod's nodeSelector {HOSTNAME_LABEL}"
    if project := meta.labels.get(PROJECT_LABEL):
        remedy = (
            f"orchestr8 compose up -p {quote(project)} -n {meta.namespace} --bind-node NODE  # in the project's "
            "directory, once that node has the files; `--bind-node none` copies the project's own files instead"
        )
    return Problem(
        reason=HOST_PATH_MISSING,
        cause=f"it mounts {shown} from node {pinned_hostname(pod)}, which {outage}; no backup has those files",
        hurts=f"pod {meta.namespace}/{meta.name}",
        remedy=remedy,
        since=meta.creation_timestamp,
        pods=1,
        lasting=True,
    )
