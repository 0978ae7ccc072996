"""Plan the return of a deleted namespace's private images, which a new namespace of its name would not get. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from orchestr8.api.images.loaded_image import FORMER_OWNERS, PRIVATE_TO, LoadedImage
from orchestr8.applications.clone_variables import pod_template
from orchestr8.manifests.user_fields import Document
from orchestr8.master.status.problems.loaded_images import missing_image_problem
from orchestr8.store.view import View


def image_patches(view: View, namespace: str, uid: str) -> Iterator[tuple[LoadedImage, Document]]:
    """Yield each image that belonged to the namespace with this UID, and the merge patch that gives it back."""
    for image in view.list(LoadedImage):
        if uid in image.former_owners and image.namespaces is not None:
            owners, former = image.namespaces | {namespace}, image.former_owners - {uid}
            annotations = {PRIVATE_TO: ",".join(sorted(owners)), FORMER_OWNERS: " ".join(sorted(former)) or None}
            yield image, {"metadata": {"annotations": annotations}}


def missing_image_notes(
    view: View, namespace: str, workloads: Iterable[Document], returned: Collection[LoadedImage]
) -> Iterator[str]:
    """Name the images that the restored workloads need, but will not get."""
    specs = (template.get("spec", {}) for each in workloads if (template := pod_template(each)))
    containers = (each for spec in specs for each in (*spec.get("initContainers", ()), *spec.get("containers", ())))
    names = {each.get("image", "") for each in containers} - {name for each in returned for name in each.spec.names}
    for name in sorted(names):
        if problem := missing_image_problem(view, name, namespace):
            yield f"The pods with the image {name} will NOT start, because {problem.cause}. Run: {problem.remedy}"
