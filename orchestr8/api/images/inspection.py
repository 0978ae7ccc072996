"""The report of an inspection pod, with which a client pulls images on a node and learns about them.

A pod with the annotation ``INSPECT_IMAGES`` starts no container. Its node ensures each container's image as usual, with
the pod's pull policy and pull secrets, and then reports the container as terminated with an ``ImageReport`` as its
message.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from orchestr8.api.images.builds import ImageHealthCheck
from orchestr8.api.well_known import INSPECT_IMAGES

INSPECTED = "ImageInspected"  # the reason of the terminated container
# Values of the annotation. With IF_PRESENT, an image that the node does not have is skipped and gets an empty report.
ALL, IF_PRESENT = "all", "if-present"
# Satisfies every Pod Security level. The container never runs.
_SECURITY = {
    "runAsNonRoot": True,
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}
_FOR_QUOTAS = {"resources": {"limits": {"cpu": "1m", "memory": "1Mi"}}}


class ImageReport(msgspec.Struct, frozen=True, kw_only=True):
    """An image on a node. ``ids`` holds every ID and digest by which a container's ``imageID`` may refer to it.

    If there are several digests and the tag was just pulled, ``digest`` is the one that the registry has for it.
    """

    ids: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()
    digest: str = ""
    health_check: ImageHealthCheck | None = None


def inspection_pods(
    images: Sequence[tuple[str, str]], labels: dict[str, str], spec: dict[str, Any], mode: str = ALL
) -> Iterator[dict[str, Any]]:
    """Yield a pod for these images and pull policies, and then an alternative for a quota that requires resources."""
    for resources in ({}, _FOR_QUOTAS):
        common = {"command": ["/never-started"], "securityContext": _SECURITY, **resources}
        yield {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"generateName": "inspect-images-", "labels": labels, "annotations": {INSPECT_IMAGES: mode}},
            "spec": {
                "containers": [
                    {"name": f"image-{index}", "image": image, "imagePullPolicy": policy, **common}
                    for index, (image, policy) in enumerate(images)
                ],
                "restartPolicy": "Never",
                "automountServiceAccountToken": False,
                "terminationGracePeriodSeconds": 0,
                **spec,
            },
        }
