"""Recognise mirror pods, by which the API shows the static pods that nodes run from files of their own.

A static pod's uid is a hash of its file. Its mirror has a uid of its own, and names that hash in an annotation.
Source: Kubernetes, "Create static Pods".
"""

from __future__ import annotations

from orchestr8.api.pods.pod import Pod

MIRROR = "kubernetes.io/config.mirror"


def mirrored_uid(pod: Pod) -> str:
    """Return the uid of the static pod that this pod mirrors, or "" for any other pod."""
    uid = pod.metadata.annotations.get(MIRROR, "")
    return uid if uid and any(owner.kind == "Node" for owner in pod.metadata.owner_references) else ""
