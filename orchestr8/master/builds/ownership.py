"""Writes the LoadedImages of namespaces as the cluster, because editors may not. Callers must authorize the user."""

from __future__ import annotations

from collections.abc import Callable, Collection

from orchestr8.api.images.builds import DETAILS, REQUESTED_AT, BuildResult
from orchestr8.api.images.loaded_image import PRIVATE_TO, LoadedImage
from orchestr8.api.images.names import parse
from orchestr8.api.patch import MERGE_PATCH
from orchestr8.applications.build_objects import built_image_object, built_object_name
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.object_client import ObjectClient, RequestRejected
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.pki.certificates import ADMINS
from orchestr8.store.view import View

_BUILDS = Identity("system:builds", (ADMINS,))


def usable_images(view: View, namespace: str) -> list[LoadedImage]:
    return [each for each in view.list(LoadedImage) if each.is_usable_in(namespace)]


def find_built_image(view: View, namespace: str, name: str) -> LoadedImage | None:
    image = view.get(LoadedImage, "", built_object_name(name))
    return image if image is not None and image.is_usable_in(namespace) else None


def has_shared_build(view: View, name: str) -> bool:
    """Return whether other namespaces may depend on an earlier build of this image."""
    prefix = name.rpartition(":")[0] + ":"
    built = (each for each in view.list(LoadedImage) if DETAILS in each.metadata.annotations)
    return any(each.namespaces is None and each.spec.names[0].startswith(prefix) for each in built)


async def record_image(
    deps: ApiDeps,
    namespace: str,
    name: str,
    result: BuildResult,
    *,
    node: str,
    architecture: str,
    is_shared: bool = False,
) -> str:
    """Create the image of a build, and return its name. Raises BadRequest and RequestRejected.

    A name never changes its content, so the image gets a suffix if another one has the name.
    """
    now, view = deps.clock.now(), deps.store.view()
    is_taken = any(name in each.spec.normalized_names for each in view.list(LoadedImage))
    if is_taken and find_built_image(view, namespace, name) is None:
        name += f"-{int(now.timestamp() * 1000):x}"
    document = built_image_object(name, result, node, architecture, now, None if is_shared else namespace)
    client, target = _client(deps, document["metadata"]["name"])
    try:
        await client.create(target, document)
    except RequestRejected as error:
        if error.reason != "AlreadyExists":  # another command has built the same directory meanwhile
            raise
    return name


async def mark_requested(deps: ApiDeps, image: LoadedImage) -> None:
    """Postpone the deletion of an unused image."""
    client, target = _client(deps, image.metadata.name)
    change = {"metadata": {"annotations": {REQUESTED_AT: deps.clock.now().isoformat()}}}
    await client.request("PATCH", target, change, MERGE_PATCH)


async def share_with_copy(deps: ApiDeps, source: str, copy: str, withheld: Collection[str]) -> None:
    """Let the namespace ``copy``, which must exist, use the private images of ``source``. It can be repeated.

    ``withheld`` has the names, without their tags, of the images that it must not get.
    """
    for image in deps.store.view().list(LoadedImage):
        if source in (image.namespaces or ()) and not any(parse(each).name in withheld for each in image.spec.names):
            await _change_namespaces(deps, image.metadata.name, lambda names: names | {copy})


async def give_up_image(deps: ApiDeps, image: LoadedImage, namespace: str) -> None:
    """Remove a private image from a namespace, and delete it unless a copy of the namespace has it too."""
    await _change_namespaces(deps, image.metadata.name, lambda names: names - {namespace})


async def _change_namespaces(deps: ApiDeps, name: str, change: Callable[[frozenset[str]], frozenset[str]]) -> None:
    """Change the annotation only if it is unchanged. The resource version would also change with each node's report."""
    image = deps.store.view().get(LoadedImage, "", name)
    if image is None or image.namespaces is None or (names := change(image.namespaces)) == image.namespaces:
        return
    client, target = _client(deps, name)
    if not names:
        await client.request("DELETE", target)
        return
    path = "/metadata/annotations/" + PRIVATE_TO.replace("/", "~1")
    patch = [
        {"op": "test", "path": path, "value": image.metadata.annotations[PRIVATE_TO]},
        {"op": "replace", "path": path, "value": ",".join(sorted(names))},
    ]
    await client.request("PATCH", target, patch, "application/json-patch+json")


def _client(deps: ApiDeps, name: str) -> tuple[ObjectClient, ResourceTarget]:
    client = ObjectClient.acting_as(deps, _BUILDS)
    return client, client.target("orchestr8.io/v1", "LoadedImage", "", name)
