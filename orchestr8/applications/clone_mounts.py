"""Remove the hostPath volumes that a copy can do without. Pure.

A copy never mounts a path of its node, and its Pod Security level enforces that. A pod with any other hostPath volume
is refused, because it would run without its data or its socket, and prove nothing.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from orchestr8.api.pods.host_paths import covering_prefix
from orchestr8.applications.objects import Document

# The time zone and the trusted certificates, for which an image has its own defaults.
_SYSTEM_PATHS = (
    *("/etc/localtime", "/etc/timezone", "/usr/share/zoneinfo"),
    *("/etc/ssl/certs", "/etc/ca-certificates", "/usr/share/ca-certificates", "/etc/pki/ca-trust"),
)


def remove_harmless_mounts(pod: Document, removed_paths: Collection[str]) -> None:
    """Change the pod in place.

    A volume that no container mounts accompanies the claim of a host directory, which is copied like any other claim.
    """
    has_claim = any("persistentVolumeClaim" in each for each in pod.get("volumes", ()))
    for volume in [each for each in pod.get("volumes", ()) if "hostPath" in each]:
        name, path = volume["name"], volume["hostPath"]["path"]
        mounts = [each for each in _mounts(pod) if each["name"] == name]
        is_system = covering_prefix(path, _SYSTEM_PATHS) and all(each.get("readOnly") for each in mounts)
        if is_system or (has_claim and not mounts) or path in removed_paths:
            pod["volumes"].remove(volume)
            for container in (each for each in _containers(pod) if "volumeMounts" in each):
                container["volumeMounts"] = [each for each in container["volumeMounts"] if each["name"] != name]


def removed_host_paths(old: Document, new: Document) -> Iterator[str]:
    """Yield the node's paths that the pod ``old`` mounts, and that ``new`` has removed without a replacement."""
    targets = {each["mountPath"] for each in _mounts(new)}
    for volume in (each for each in old.get("volumes", ()) if "hostPath" in each):
        mounted = {each["mountPath"] for each in _mounts(old) if each["name"] == volume["name"]}
        if mounted and targets.isdisjoint(mounted):
            yield volume["hostPath"]["path"]


def mounted_host_paths(pod: Document) -> list[str]:
    mounted = {each["name"] for each in _mounts(pod)}
    return [
        each["hostPath"]["path"] for each in pod.get("volumes", ()) if "hostPath" in each and each["name"] in mounted
    ]


def _containers(pod: Document) -> list[Document]:
    return [*pod.get("containers", ()), *pod.get("initContainers", ())]


def _mounts(pod: Document) -> list[Document]:
    return [each for container in _containers(pod) for each in container.get("volumeMounts", ())]
