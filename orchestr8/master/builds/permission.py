"""Who may build, and where. Pure. A build is *untrusted* if someone other than an administrator chose its content."""

from __future__ import annotations

import hmac
import re

from orchestr8 import limits
from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.node import Node
from orchestr8.api.images.builds import CONFINED_FEATURE, CONFINED_NEEDS
from orchestr8.api.images.loaded_image import LoadedImage
from orchestr8.backup.key_sync import shared_key
from orchestr8.errors import BadRequest, Forbidden, Unavailable
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver import authorization
from orchestr8.store.view import View

_BUILT_NAME = re.compile(
    r"localhost/([a-z0-9-]{1,63})/[a-z0-9]+(?:(?:\.|__?|-+)[a-z0-9]+)*:[0-9a-f]{16}(-[0-9a-f]{1,16})?"
)
_NAME_CHARS = 240


def to_build(namespace: str) -> Attributes:
    """Return the permission that a build needs. It can do no more than a pod."""
    return Attributes("create", "", "pods", namespace=namespace)


def check_may_build(identity: Identity, view: View, namespace: str) -> None:
    """Raise Forbidden unless the user may build in the namespace."""
    if not authorization.is_admin(identity, view):
        authorization.check(identity, to_build(namespace), view)


def naming_key(view: View, namespace: str) -> str:
    """Return the key for the names of a namespace's built images. Only users who may build there get it."""
    if (key := shared_key(view)) is None:
        raise Unavailable("the masters have not shared the recovery key yet: try again in a moment")
    return hmac.new(key.secret, f"image names of {namespace}".encode(), "sha256").hexdigest()


def check_untrusted_build(view: View, namespace: str, node_name: str) -> None:
    """Raise Forbidden unless the node can confine a build, and the namespace has room for another image."""
    node = view.get(Node, "", node_name)
    if node is None or CONFINED_FEATURE not in node.status.declared_features:
        raise Forbidden(f"node {node_name[:253]} cannot run a build in a user namespace, which needs {CONFINED_NEEDS}")
    images = [each for each in view.list(LoadedImage) if namespace in (each.namespaces or ())]
    size_bytes = sum(blob.size_bytes for blob in {blob for each in images for blob in each.spec.blobs})
    if len(images) >= limits.BUILT_IMAGES or size_bytes >= limits.BUILT_IMAGE_BYTES:
        raise Forbidden(
            f"namespace {namespace} has reached its limit of {limits.BUILT_IMAGES} built images or "
            f"{limits.BUILT_IMAGE_BYTES >> 30} GiB: remove some with `orchestr8 image remove NAME`"
        )


def check_image_name(name: str, namespace: str) -> None:
    """Raise BadRequest for a name that could stand in for another namespace's image, or for one of a registry."""
    if len(name) > _NAME_CHARS or not (match := _BUILT_NAME.fullmatch(name)) or match[1] != namespace:
        raise BadRequest(f"the name of a built image must have the form localhost/{namespace}/NAME:DIGEST")
