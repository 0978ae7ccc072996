"""Turns a directory into a LoadedImage, which is named after the inputs of the build."""

from __future__ import annotations

import datetime as dt
import hashlib
import json
import time

import msgspec

from orchestr8 import limits
from orchestr8.api.images.builds import BUILD_LABEL, BUILT_PREFIX, DETAILS, REQUESTED_AT, BuildResult, ImageDetails
from orchestr8.api.images.names import InvalidImageName, complete
from orchestr8.cli.builds import placement
from orchestr8.cli.builds.context import BuildContext
from orchestr8.cli.builds.distribution import IMAGES_PATH, LOADED_IMAGES, node_reports, stored_names, wait_for_nodes
from orchestr8.cli.builds.local import build_locally, read_dockerfile
from orchestr8.cli.builds.on_node import build_on_node
from orchestr8.cli.builds.request import BuildRequest, BuiltImage
from orchestr8.cli.cluster import Cluster
from orchestr8.cli.display import output
from orchestr8.cli.display.wrapping import echo
from orchestr8.cli.failures import Failure
from orchestr8.cli.transport.http import MERGE
from orchestr8.compose.objects import Object
from orchestr8.errors import AlreadyExists, BadRequest, Forbidden

__all__ = ["BuildRequest", "BuiltImage", "build_image"]

_DIGEST_CHARS = 16


def build_image(cluster: Cluster, request: BuildRequest, *, dry_run: bool = False) -> BuiltImage:
    """Build the image unless the cluster has it, and wait for the nodes to load it. All output goes to stderr.

    The cluster's current namespace must exist. A dry run only computes the name.
    """
    try:
        return _ImageBuild(cluster, request).run(dry_run)
    except InvalidImageName as error:
        raise BadRequest(error.message) from error
    except OSError as error:
        raise Failure(f"cannot build {request.directory}: {error}") from error


class _ImageBuild:
    def __init__(self, cluster: Cluster, request: BuildRequest) -> None:
        self._cluster, self._request = cluster, request
        self._context = BuildContext(request.directory, request.dockerfile)
        try:
            self._ready = set(cluster.api.get(f"{IMAGES_PATH}/nodes")["nodes"])
        except Forbidden as error:
            raise Forbidden("only cluster administrators may build images, because a build runs on a node") from error
        self._nodes = cluster.api.get("/api/v1/nodes")["items"]
        self._loaded = cluster.api.get(LOADED_IMAGES)["items"]
        self._prefix = f"localhost/{cluster.namespace}/{request.name}:"
        built = [each for each in self._loaded if _annotation(each, DETAILS) and _name(each).startswith(self._prefix)]
        self._earlier = sorted(built, key=lambda each: _annotation(each, REQUESTED_AT), reverse=True)
        previous = _details(self._earlier[0]).architecture if self._earlier else ""
        self._architecture = request.architecture or placement.choose_architecture(self._nodes, previous)
        self._dockerfile = read_dockerfile(request, self._context, self._architecture)

    def run(self, dry_run: bool) -> BuiltImage:
        output.print_warnings(self._context.warnings())
        name = complete(self._prefix + self._digest_inputs())
        same = [each for each in self._earlier if _name(each).startswith(name)]
        image = same[0] if same and not self._request.no_cache and self._is_available(same[0]) else None
        if same and image is None:
            name += _unique_suffix()
        if dry_run:
            if image is None:
                return self._built_image(name, self._dockerfile.details())
            return self._built_image(_name(image), _details(image))
        if image is None:
            result, source = self._build()
            if not name.startswith(built := complete(self._prefix + self._digest_inputs())):  # files have changed
                name = built + _unique_suffix()
            image = self._publish(name, result, source)
        else:
            echo(f"Image {_name(image)} is up to date", err=True)
            change = {"metadata": {"annotations": _request_time()}}
            self._cluster.api.request(
                "PATCH", f"{LOADED_IMAGES}/{image['metadata']['name']}", change, content_type=MERGE
            )
        deadline = time.monotonic() + limits.BUILD_SECONDS
        reports, failed = wait_for_nodes(self._cluster, image["metadata"]["name"], node_reports(image), deadline)
        problems = [f"{node} cannot load the image: {why}" for node, why in failed.items()]
        if problems and not any(each["state"] == "Loaded" for each in reports):
            raise Failure(problems[0])
        output.print_warnings(problems)
        return self._built_image(_name(image), _details(image))

    def _built_image(self, name: str, details: ImageDetails) -> BuiltImage:
        # Released workers and masters do not report a health check.
        health_check = details.health_check or self._dockerfile.details().health_check
        return BuiltImage(name, details.ports, details.volumes, details.architecture, health_check)

    def _digest_inputs(self) -> str:
        bases = {each.exact for each in self._dockerfile.base_images()}
        loaded = sorted(each["spec"]["blobs"][0]["digest"] for each in self._loaded if bases & set(stored_names(each)))
        options = [sorted(self._request.args.items()), self._request.target, self._architecture]
        options += sorted(self._request.secrets)  # only the IDs: a digest of a value would let others guess it
        return _short_digest(json.dumps([self._context.digest(), self._context.dockerfile, loaded, options]))

    def _is_available(self, image: Object) -> bool:
        return any(each["state"] == "Loaded" and each["node"] in self._ready for each in node_reports(image))

    def _build(self) -> tuple[BuildResult, str]:
        if self._request.local:
            return build_locally(self._cluster, self._request, self._context, self._architecture)
        previous = self._earlier[0]["spec"].get("source", "") if self._earlier else ""
        rewrite = self._dockerfile.required_rewrite()
        needs = "use build secrets" if self._request.secrets else rewrite and f"build {rewrite}"
        node = placement.choose_node(self._nodes, self._architecture, previous, needs)
        echo(f"Building {self._request.name} on {node['metadata']['name']} ({self._architecture})", err=True)
        return build_on_node(self._cluster, self._request, self._context, node), node["metadata"]["name"]

    def _publish(self, name: str, result: BuildResult, source: str) -> Object:
        if result.details.architecture != self._architecture:
            raise Failure(
                f"the image was built for {result.details.architecture} instead of {self._architecture}",
                "check the architecture of the base image, and any --platform in the Dockerfile",
            )
        annotations = {DETAILS: msgspec.json.encode(result.details).decode(), **_request_time()}
        metadata = {
            "name": BUILT_PREFIX + _short_digest(name),
            "labels": {BUILD_LABEL: "true"},
            "annotations": annotations,
        }
        spec = {"names": [name], "blobs": msgspec.to_builtins(result.blobs), "source": source}
        image: Object = {"apiVersion": "orchestr8.io/v1", "kind": "LoadedImage", "metadata": metadata, "spec": spec}
        try:
            self._cluster.api.request("POST", LOADED_IMAGES, image)
        except AlreadyExists:  # a concurrent command built the same directory
            image = self._cluster.api.get(f"{LOADED_IMAGES}/{metadata['name']}")
        echo(f"Built {name}", err=True)
        return image


def _details(image: Object) -> ImageDetails:
    return msgspec.json.decode(_annotation(image, DETAILS), type=ImageDetails)


def _name(image: Object) -> str:
    return str(image["spec"]["names"][0])


def _annotation(image: Object, key: str) -> str:
    return str(image["metadata"].get("annotations", {}).get(key, ""))


def _request_time() -> dict[str, str]:
    return {REQUESTED_AT: dt.datetime.now(dt.UTC).isoformat()}


def _unique_suffix() -> str:
    """A name never changes its content, or rollbacks would break."""
    return f"-{time.time_ns() // 1_000_000:x}"


def _short_digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:_DIGEST_CHARS]
