"""The pod and the LoadedImage of a build, for the command line and for the leader. Pure."""

from __future__ import annotations

import datetime as dt
import hashlib
import hmac
import json
import re
from collections.abc import Iterable, Mapping
from shlex import quote

import msgspec

from orchestr8 import limits
from orchestr8.api.images.builds import (
    BUILD_LABEL,
    BUILT_PREFIX,
    CONFINED_FEATURE,
    DETAILS,
    LOCAL_HINT,
    PAUSE_IMAGE,
    REQUESTED_AT,
    BuildResult,
)
from orchestr8.api.images.loaded_image import PRIVATE_TO, PUBLIC_LAYERS
from orchestr8.api.machinery import quantity
from orchestr8.applications.objects import Document
from orchestr8.errors import BadRequest

BUILD_POD_HINT = f"To lower its limits, set `max` in a LimitRange, or {LOCAL_HINT}"
STAYS_SHARED = "Every namespace can use the image, because an earlier build of it is shared"
_DIGEST_CHARS = 16
_SMALL_REQUESTS = {"cpu": "0", "memory": "0"}  # a build must also be possible on a node that is fully reserved
RESTRICTED_CONTEXT = {
    "runAsNonRoot": True,
    "runAsUser": 65534,
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}


def build_pod(node: Document, limit_ranges: Iterable[Document]) -> Document:
    """Return an idle pod whose network, limits and pull secrets a build uses.

    By default it may use half of the node's memory, and all CPUs, because its low weight lets other pods go first.
    """
    allocatable = node["status"]["allocatable"]
    ceilings = {"memory": f"{quantity.memory_bytes(allocatable['memory']) // 2 >> 20}Mi", "cpu": allocatable["cpu"]}
    requests = dict(_SMALL_REQUESTS)
    ranges = (each for item in limit_ranges for each in item["spec"]["limits"])
    for each in (each for each in ranges if each["type"] in ("Container", "Pod")):
        ceilings |= each.get("max", {})
        requests |= each.get("min", {}) | {
            name: ceilings[name] for name in each.get("maxLimitRequestRatio", {}).keys() & ceilings.keys()
        }
    container = {
        "name": "build",
        "image": PAUSE_IMAGE,
        "imagePullPolicy": "Never",
        "securityContext": RESTRICTED_CONTEXT,
        "resources": {"limits": ceilings, "requests": requests},
    }
    spec = {
        "nodeName": node["metadata"]["name"],
        "containers": [container],
        "restartPolicy": "Never",
        "automountServiceAccountToken": False,
        "terminationGracePeriodSeconds": 0,
        "activeDeadlineSeconds": limits.BUILD_WAIT_SECONDS + limits.BUILD_SECONDS,  # the node enforces each part
    }
    if CONFINED_FEATURE in (node["status"].get("declaredFeatures") or ()):
        spec["hostUsers"] = False
    metadata = {"generateName": "build-", "labels": {BUILD_LABEL: "true"}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def built_image_object(
    name: str, result: BuildResult, source: str, architecture: str, now: dt.datetime, namespace: str | None
) -> Document:
    """Return the image for a build on the node ``source``. Raises BadRequest for another architecture.

    It is private to the namespace, or shared if that is None.
    """
    if result.details.architecture != architecture:
        raise BadRequest(
            f"the image was built for {result.details.architecture} instead of {architecture}: check the "
            "architecture of the base image, and any --platform in the Dockerfile"
        )
    annotations = {DETAILS: msgspec.json.encode(result.details).decode(), REQUESTED_AT: now.isoformat()}
    annotations[PUBLIC_LAYERS] = str(result.public_layers)
    if namespace is not None:
        annotations[PRIVATE_TO] = namespace
    metadata = {"name": built_object_name(name), "labels": {BUILD_LABEL: "true"}, "annotations": annotations}
    spec = {"names": [name], "blobs": msgspec.to_builtins(result.blobs), "source": source}
    return {"apiVersion": "orchestr8.io/v1", "kind": "LoadedImage", "metadata": metadata, "spec": spec}


def build_inputs_digest(
    files_digest: str,
    dockerfile: str,
    *,
    base_digests: Iterable[str],
    args: Mapping[str, str],
    target: str,
    architecture: str,
    secret_ids: Iterable[str],
    is_rewritten: bool,
    key: str,
    earlier_names: Iterable[str],
) -> str:
    """Return the tag of a built image. ``base_digests`` are those of the base images that the cluster has loaded.

    Without ``key``, a viewer could test guesses of a password in ``args``. An image that was named without one is
    still reused, because its name is public already, and a new one would restart its pods.
    """
    options = [sorted(args.items()), target, architecture]
    options += sorted(secret_ids)  # only the IDs: a digest of a value would let others guess it
    options += ["rewritten"] if is_rewritten else []  # part of the tags of existing images
    plain = short_digest(inputs := json.dumps([files_digest, dockerfile, sorted(base_digests), options]))
    if not (args and key) or any(each.rpartition(":")[2].startswith(plain) for each in earlier_names):
        return plain
    return hmac.new(key.encode(), inputs.encode(), "sha256").hexdigest()[:_DIGEST_CHARS]


def built_object_name(image: str) -> str:
    return BUILT_PREFIX + short_digest(image)


def short_digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:_DIGEST_CHARS]


def pull_hint(error: str) -> str:
    """Return advice if a build has failed to pull a base image."""
    if not (match := re.search(r"cannot pull ([\w./:-]+): ", error)):
        return ""
    return (
        "check the image's name and the pull secrets. If Docker has the image, an administrator can load it for all "
        f"namespaces: `docker save -o base.tar {quote(match[1])} && orchestr8 image load base.tar`"
    )
