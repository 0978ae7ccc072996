"""Turns a directory into a LoadedImage, which is named after the inputs of the build."""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Iterable, Iterator
from urllib.parse import quote

import msgspec

from orchestr8 import limits
from orchestr8.api.images.builds import DETAILS, REQUESTED_AT, ImageDetails
from orchestr8.api.images.loaded_image import PRIVATE_TO
from orchestr8.api.images.names import InvalidImageName, complete
from orchestr8.applications.build_objects import (
    STAYS_SHARED,
    build_inputs_digest,
    built_image_object,
    built_object_name,
)
from orchestr8.applications.build_placement import CannotBuild, choose_architecture, choose_node
from orchestr8.applications.project_request import PendingBuild
from orchestr8.cli.applications.builds.context import BuildContext
from orchestr8.cli.applications.builds.local import build_locally, read_dockerfile
from orchestr8.cli.applications.builds.on_node import build_on_node, upload_context
from orchestr8.cli.applications.builds.request import BuildRequest, BuiltImage
from orchestr8.cli.data.image_distribution import (
    LOADED_IMAGES,
    ImagePaths,
    find_image_paths,
    node_reports,
    stored_names,
    wait_for_nodes,
)
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.cli.transport.http import MERGE
from orchestr8.compose.objects import Object
from orchestr8.errors import AlreadyExists, BadRequest, Forbidden, NotFound
from orchestr8.util.terminal_text import sanitized

__all__ = ["BuildRequest", "BuiltImage", "ImageBuild", "build_image", "has_earlier_build", "prepare_image"]


def build_image(cluster: Cluster, request: BuildRequest, *, dry_run: bool = False) -> BuiltImage:
    """Build the image unless the cluster has it, and wait until all nodes have loaded it.

    All output goes to stderr. The cluster's current namespace must exist. A dry run only computes the name.
    """
    with _explaining_errors(request):
        build = ImageBuild(cluster, request)
        return (
            build.preview()
            if dry_run
            else build.describe(_wait_until_loaded(cluster, build.find() or build.run(), build.paths))
        )


def prepare_image(cluster: Cluster, request: BuildRequest) -> tuple[BuiltImage, PendingBuild | None]:
    return ImageBuild(cluster, request).prepare()


def has_earlier_build(loaded: Iterable[Object], namespace: str, name: str) -> bool:
    """Return whether a node still has an image that the namespace has built under this name."""
    usable = (each for each in _earlier_builds(loaded, f"localhost/{namespace}/{name}:") if _may_use(each, namespace))
    return any(each["state"] == "Loaded" for image in usable for each in node_reports(image))


@contextlib.contextmanager
def _explaining_errors(request: BuildRequest) -> Iterator[None]:
    try:
        yield
    except CannotBuild as error:
        raise Failure(error.message, error.hint) from error
    except InvalidImageName as error:
        raise BadRequest(error.message) from error
    except OSError as error:
        raise Failure(f"cannot build {request.directory}: {error}") from error


def _wait_until_loaded(cluster: Cluster, image: Object, paths: ImagePaths) -> Object:
    deadline = cluster.clock.monotonic_seconds() + limits.BUILD_SECONDS
    reports, failed = wait_for_nodes(cluster, image["metadata"]["name"], node_reports(image), deadline, paths)
    problems = [f"{node} cannot load the image: {why}" for node, why in failed.items()]
    if problems and not any(each["state"] == "Loaded" for each in reports):
        raise Failure(problems[0])
    printing.print_warnings(problems)
    return image


class ImageBuild:
    """A build whose Dockerfile and context have been checked. Creating it changes nothing."""

    def __init__(self, cluster: Cluster, request: BuildRequest) -> None:
        self._cluster, self._request = cluster, request
        with _explaining_errors(request):
            self._read_inputs(cluster, request)

    def _read_inputs(self, cluster: Cluster, request: BuildRequest) -> None:
        self._context = BuildContext(
            request.directory, request.dockerfile, request.secret_files, request.former_secret_files
        )
        self.paths = paths = find_image_paths(cluster)
        if request.local and paths.is_namespaced:
            raise Forbidden("only cluster administrators may upload an image: omit --local, or use a registry")
        self._ready = set(cluster.api.get(f"{paths.route}/nodes")["nodes"])
        self._nodes = cluster.api.get(paths.nodes)["items"]
        self._loaded = cluster.api.get(paths.images)["items"]
        self._prefix = f"localhost/{cluster.namespace}/{request.name}:"
        self._earlier = _earlier_builds(self._loaded, self._prefix)
        previous = _details(self._earlier[0]).architecture if self._earlier else ""
        self._architecture = request.architecture or choose_architecture(self._nodes, previous)
        self._dockerfile = read_dockerfile(request, self._context, self._architecture)
        if args := self._dockerfile.commit_args(request.commit):
            self._request = dataclasses.replace(request, args={**request.args, **args})
            self._dockerfile = read_dockerfile(self._request, self._context, self._architecture)
        self._key = _fetch_naming_key(cluster) if self._request.args else ""
        if left_out := self._context.describe_left_out():
            echo(sanitized(left_out), err=True)

    def preview(self) -> BuiltImage:
        with _explaining_errors(self._request):
            image = self._reusable_image()
            return self.describe(image) if image else self._built_image(self._new_name(), self._dockerfile.details())

    def prepare(self) -> tuple[BuiltImage, PendingBuild | None]:
        """Upload the context of a build that a release is to run, unless the cluster has the image.

        A local build runs here, and so does one with secrets, which must not be stored with the release.
        """
        with _explaining_errors(self._request):
            if (image := self.find()) is None and not self._request.local and not self._request.secrets:
                return self._upload()
            return self.describe(image or self.run()), None

    def find(self) -> Object | None:
        """Return the LoadedImage if the cluster already has it."""
        if (image := self._reusable_image()) is not None:
            echo(f"Image {_name(image)} is up to date", err=True)
            change = {"metadata": {"annotations": {REQUESTED_AT: self._cluster.clock.now().isoformat()}}}
            path = f"{self.paths.images}/{image['metadata']['name']}"
            self._cluster.api.request("PATCH", path, change, content_type=MERGE)
        return image

    def run(self) -> Object:
        """Build the image, and return its new LoadedImage."""
        name = ""
        if self._request.local:
            result, source = build_locally(self._cluster, self._request, self._context, self._architecture)
        else:
            node = self._choose_node()
            source = node["metadata"]["name"]
            result, name = build_on_node(self._cluster, self._request, self._context, node, self.paths, self._naming)
        if name:
            echo(f"Built {name}", err=True)
            return dict(self._cluster.api.get(f"{self.paths.images}/{built_object_name(name)}"))
        name, now = self._new_name(), self._cluster.clock.now()
        is_shared = any(PRIVATE_TO not in each["metadata"]["annotations"] for each in self._earlier)
        owner = None if is_shared else self._cluster.namespace
        image = built_image_object(name, result, source, self._architecture, now, owner)
        try:
            self._cluster.api.request("POST", LOADED_IMAGES, image)
        except AlreadyExists:  # a concurrent command built the same directory
            image = self._cluster.api.get(f"{LOADED_IMAGES}/{image['metadata']['name']}")
        echo(f"Built {name}", err=True)
        if is_shared:
            echo(STAYS_SHARED, err=True)
        return image

    def _upload(self) -> tuple[BuiltImage, PendingBuild]:
        """Return what the Dockerfile reveals about the image, and the build that remains to be run."""
        node = self._choose_node()["metadata"]["name"]
        params = upload_context(self._cluster, self._request, self._context, node, self.paths)
        return self._built_image(self._new_name(), self._dockerfile.details()), PendingBuild(node, params)

    def describe(self, image: Object) -> BuiltImage:
        return self._built_image(_name(image), _details(image))

    def _naming(self) -> dict[str, str]:
        return {"image": self._new_name(), "architecture": self._architecture} if self.paths.is_namespaced else {}

    def _reusable_image(self) -> Object | None:
        same = [] if self._request.no_cache else self._with_same_inputs()[1]
        return same[0] if same and self._is_available(same[0]) else None

    def _new_name(self) -> str:
        """Return an unused name, because a name never changes its content, or rollbacks would break.

        Call this after the context has been sent, as its files may change until then.
        """
        name, same = self._with_same_inputs()
        return f"{name}-{int(1000 * self._cluster.clock.now().timestamp()):x}" if same else name

    def _with_same_inputs(self) -> tuple[str, list[Object]]:
        name = complete(self._prefix + self._digest_inputs())
        return name, [each for each in self._earlier if _name(each).startswith(name)]

    def _built_image(self, name: str, details: ImageDetails) -> BuiltImage:
        # The stored details of an image that an earlier release has built may lack its health check.
        health_check = details.health_check or self._dockerfile.details().health_check
        return BuiltImage(name, details.ports, details.volumes, details.architecture, health_check)

    def _digest_inputs(self) -> str:
        bases = {each.exact for each in self._dockerfile.base_images()}
        return build_inputs_digest(
            self._context.digest(),
            self._context.dockerfile,
            base_digests=[each["spec"]["blobs"][0]["digest"] for each in self._loaded if bases & stored_names(each)],
            args=self._request.args,
            target=self._request.target,
            architecture=self._architecture,
            secret_ids=self._request.secrets,
            is_rewritten=bool(self._dockerfile.required_rewrite()),
            key=self._key,
            earlier_names=map(_name, self._earlier),
        )

    def _is_available(self, image: Object) -> bool:
        if not _may_use(image, self._cluster.namespace):
            return False
        return any(each["state"] == "Loaded" and each["node"] in self._ready for each in node_reports(image))

    def _choose_node(self) -> Object:
        previous = self._earlier[0]["spec"].get("source", "") if self._earlier else ""
        node = choose_node(self._nodes, self._architecture, previous, is_untrusted=self.paths.is_namespaced)
        echo(f"Building {self._request.name} on {node['metadata']['name']} ({self._architecture})", err=True)
        return node


def _fetch_naming_key(cluster: Cluster) -> str:
    try:
        return str(cluster.api.get(f"/orchestr8/v1/builds/{quote(cluster.namespace)}/key")["key"])
    except NotFound:  # a master of 0.3.0 answers during an upgrade
        return ""


def _earlier_builds(loaded: Iterable[Object], prefix: str) -> list[Object]:
    """Return the builds whose names have the prefix, the most recently requested first."""
    built = (each for each in loaded if _annotation(each, DETAILS) and _name(each).startswith(prefix))
    return sorted(built, key=lambda each: _annotation(each, REQUESTED_AT), reverse=True)


def _may_use(image: Object, namespace: str) -> bool:
    """Return False if an earlier namespace of the same name built the image."""
    owners = image["metadata"].get("annotations", {}).get(PRIVATE_TO)
    return owners is None or namespace in owners.split(",")


def _details(image: Object) -> ImageDetails:
    return msgspec.json.decode(_annotation(image, DETAILS), type=ImageDetails)


def _name(image: Object) -> str:
    return str(image["spec"]["names"][0])


def _annotation(image: Object, key: str) -> str:
    return str(image["metadata"].get("annotations", {}).get(key, ""))
