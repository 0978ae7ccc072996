"""The inputs of a deployment that are not in the application's own objects. The caller reads them from the cluster."""

from __future__ import annotations

import msgspec

from orchestr8.api.images.builds import ImageDetails, ImageHealthCheck
from orchestr8.applications.objects import Document


class ImageFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The image that a name refers to now. A built image has no ``digest`` or ``ids``, because its name is unique.

    ``digest`` pulls it from its registry. ``ids`` are those of ``ImageReport``, starting with the image's ID.
    """

    health_check: ImageHealthCheck | None = None
    volumes: tuple[str, ...] = ()
    digest: str = ""
    ids: tuple[str, ...] = ()

    @classmethod
    def of_build(cls, details: ImageDetails) -> ImageFacts:
        return cls(health_check=details.health_check, volumes=details.volumes)


class ApplicationFacts(msgspec.Struct, frozen=True, kw_only=True):
    """None stands for a fact that is unknown, as in a preview.

    ``sources`` are the existing objects among ``variables.sources_to_read``, and ``pods`` those with the
    application's label. ``random`` is 64 random hexadecimal digits, which must stay secret.
    """

    image: ImageFacts | None = None
    sources: tuple[Document, ...] | None = None
    pods: tuple[Document, ...] = ()
    random: str = "0" * 64

    def source(self, kind: str, name: str) -> Document | None:
        found = (each for each in self.sources or () if (each["kind"], each["metadata"]["name"]) == (kind, name))
        return next(found, None)

    def container_statuses(self, name: str | None = None) -> list[Document]:
        """Return the statuses of all containers, or of those with this name, in the pods that are not going away."""
        return [
            status
            for pod in self.pods
            if "deletionTimestamp" not in pod["metadata"] and pod.get("status", {}).get("phase") != "Failed"
            for status in pod.get("status", {}).get("containerStatuses") or ()
            if name in (None, status["name"])
        ]
