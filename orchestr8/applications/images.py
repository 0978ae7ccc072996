"""Tie an application's pods to the content of its image, so that a moved tag causes a rollout. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from orchestr8.api.images.inspection import ImageReport
from orchestr8.api.images.names import parse
from orchestr8.applications.facts import ImageFacts
from orchestr8.applications.objects import DeployOptions, Document, annotations_of, main_container, set_annotation

IMAGE_ID = "orchestr8.io/image-id"  # on a pod template whose image cannot be named by a digest


def pull_policies(app: DeployOptions, live: Document | None) -> Sequence[str]:
    """Return the pull policies with which to inspect ``app.image``. Try the second one only if the first one fails.

    A version tag may have been put on the nodes by hand, so it can be deployed without a registry.
    """
    reference, container = parse(app.image), main_container(live) if live else {}
    if container.get("imagePullPolicy") == "Never":
        return ("Never",)
    if app.is_image_loaded or reference.digest or reference.registry == "localhost":
        return ("IfNotPresent",)
    was_pulled = container.get("image", "").startswith(f"{app.image}@")
    return ("Always",) if was_pulled or reference.tag == "latest" else ("Always", "IfNotPresent")


def inspection_spec(live: Document | None) -> Document:
    """Return the fields with which an inspection pod pulls as the application's pods do."""
    pod = live["spec"]["template"]["spec"] if live else {}
    fields = ("imagePullSecrets", "serviceAccountName", "tolerations")
    return {field: pod[field] for field in fields if field in pod}


def image_facts(report: ImageReport, policy: str) -> ImageFacts:
    """Interpret the report of an inspection with this pull policy."""
    digest = digest_in(report) if policy == "Always" else ""
    return ImageFacts(health_check=report.health_check, volumes=report.volumes, digest=digest, ids=report.ids)


def digest_in(report: ImageReport) -> str:
    digests = [each for each in report.ids if each.startswith("sha256:")]
    return report.digest or (digests[0] if len(digests) == 1 else "")


def has_image(deployment: Document, image: str) -> bool:
    """Return whether the Deployment has this image, with or without a digest."""
    current = main_container(deployment)["image"]
    return image in (current, current.partition("@")[0])


def runs_image(status: Document, image: ImageFacts | None) -> bool:
    return image is None or not image.ids or status.get("imageID", "").rpartition("@")[2] in image.ids


def pin_image(deployment: Document, same: Document | None, image: ImageFacts | None) -> None:
    """Add the image's digest to its name, or else record its ID. ``same`` is the live Deployment if it has that name.

    With a digest, a restarted pod and a rollback get their own version, wherever the tag points by then.
    """
    container, template = main_container(deployment), deployment["spec"]["template"]
    if image is None and same is not None:
        container["image"] = main_container(same)["image"]
        return
    if image is not None and image.digest and "@" not in container["image"]:
        container["image"] += f"@{image.digest}"
    is_ambiguous = image is not None and "@" not in container["image"]
    if same is None or image is None or image.ids or IMAGE_ID not in annotations_of(template):
        set_annotation(template, IMAGE_ID, image.ids[0] if image and image.ids and is_ambiguous else "")
