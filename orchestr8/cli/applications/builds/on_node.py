"""Builds on a node: creates the build pod, uploads the context and shows the output."""

from __future__ import annotations

import contextlib
import hashlib
import os
import tempfile
from collections.abc import Callable, Iterator
from urllib.parse import quote, urlencode

import msgspec
from msgspec.structs import replace

from orchestr8 import limits
from orchestr8.api.images.builds import BuildEvent, BuildParams, BuildResult
from orchestr8.applications.build_objects import BUILD_POD_HINT, build_pod, pull_hint
from orchestr8.cli.applications.builds.context import BuildContext
from orchestr8.cli.applications.builds.request import BuildRequest
from orchestr8.cli.data.image_distribution import ImagePaths, upload_blobs
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.operation_output import print_log_line
from orchestr8.cli.transport.cluster import Cluster, split_lines
from orchestr8.client.image_archive import Part
from orchestr8.compose.objects import Object
from orchestr8.errors import Forbidden, Orchestr8Error, Unavailable
from orchestr8.util.build_output import BuildOutput


def build_on_node(
    cluster: Cluster,
    request: BuildRequest,
    context: BuildContext,
    node: Object,
    paths: ImagePaths,
    name_image: Callable[[], dict[str, str]],
) -> tuple[BuildResult, str]:
    """Build the image, whose blobs stay on the node. Return it, and its name if the master has stored it.

    ``name_image`` returns the query parameters with which the master does so. Raises Failure.
    """
    name = node["metadata"]["name"]
    with _create_build_pod(cluster, node) as pod_uid:  # it starts while the context is uploaded
        params = replace(upload_context(cluster, request, context, name, paths), pod_uid=pod_uid)
        path = f"{paths.route}/builds?{urlencode({'node': name, **name_image()})}"
        try:
            return _follow_build(cluster, request, params, name, path)
        except Unavailable as error:
            raise Failure(f"the build on {name} was interrupted: {error.message}", "run the command again") from error


def _follow_build(
    cluster: Cluster, request: BuildRequest, params: BuildParams, node: str, path: str
) -> tuple[BuildResult, str]:
    body = msgspec.json.encode(params)
    chunks = cluster.api.stream(path, method="POST", body=body, silent_seconds=6 * limits.BUILD_HEARTBEAT_SECONDS)
    event, output = BuildEvent(), BuildOutput()
    for line in split_lines(chunks):
        event = msgspec.json.decode(line, type=BuildEvent)
        for text in output.add(event.output):
            print_log_line(text)
    if event.error:
        raise Failure(f"the build of {request.name} failed on {node}: {event.error}", pull_hint(event.error))
    if event.result is None:
        raise Unavailable("the master closed the connection")
    return event.result, event.image


def upload_context(
    cluster: Cluster, request: BuildRequest, context: BuildContext, node: str, paths: ImagePaths
) -> BuildParams:
    """Send the context to the node, and return the parameters of its build, except for the pod."""
    with tempfile.TemporaryFile() as file:
        context.pack(file, request.name)
        size_bytes = file.tell()
        file.seek(0)
        part = Part(digest=f"sha256:{hashlib.file_digest(file, 'sha256').hexdigest()}", size_bytes=size_bytes)
        upload_blobs(cluster, [part], lambda _, offset, size: os.pread(file.fileno(), size, offset), node, paths)
    return BuildParams(
        pod_uid="",
        context=part.digest,
        dockerfile=context.dockerfile,
        args=dict(request.args),
        target=request.target,
        no_cache=request.no_cache,
        secrets=dict(request.secrets),
    )


@contextlib.contextmanager
def _create_build_pod(cluster: Cluster, node: Object) -> Iterator[str]:
    """Yield the UID of an idle pod whose network, limits and pull secrets the build uses."""
    namespace = f"/api/v1/namespaces/{quote(cluster.namespace)}"
    body = build_pod(node, cluster.api.get(f"{namespace}/limitranges")["items"])
    try:
        created = cluster.api.request("POST", f"{namespace}/pods", body).json()["metadata"]
    except Forbidden as error:
        raise Forbidden(f"cannot create the build pod: {error.message}. {BUILD_POD_HINT}") from error
    try:
        yield created["uid"]
    finally:
        cluster.api.close()  # an interrupt may have left a response unread
        with contextlib.suppress(Orchestr8Error):  # the masters delete the pod once it has finished
            cluster.api.request("DELETE", f"{namespace}/pods/{created['name']}")
