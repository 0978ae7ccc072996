"""The report of an inspection pod, with which a client pulls images on a node and learns about them.

A pod with the annotation ``INSPECT_IMAGES`` starts no container. Its node ensures each container's image as usual, with
the pod's pull policy and pull secrets, and then reports the container as terminated with an ``ImageReport`` as its
message. An older node tries to run the container instead, so its command should not exist.
"""

from __future__ import annotations

import msgspec

INSPECTED = "ImageInspected"  # the reason of the terminated container
# Values of the annotation. With IF_PRESENT, an image that the node does not have is skipped and gets an empty report.
ALL, IF_PRESENT = "all", "if-present"


class ImageReport(msgspec.Struct, frozen=True, kw_only=True):
    """An image on a node. ``ids`` holds every ID and digest by which a container's ``imageID`` may refer to it."""

    ids: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()
