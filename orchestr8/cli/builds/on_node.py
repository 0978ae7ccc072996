"""Builds on a node: creates the build pod, uploads the context and shows the output."""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import tempfile
import textwrap
from collections.abc import Iterator
from urllib.parse import quote

import click
import msgspec

from orchestr8 import limits
from orchestr8.api.images.builds import BUILD_LABEL, LOCAL_HINT, PAUSE_IMAGE, BuildEvent, BuildParams, BuildResult
from orchestr8.cli.builds import placement
from orchestr8.cli.builds.context import BuildContext
from orchestr8.cli.builds.distribution import IMAGES_PATH, upload_blobs
from orchestr8.cli.builds.request import BuildRequest
from orchestr8.cli.cluster import Cluster, split_lines
from orchestr8.cli.display.wrapping import terminal_width
from orchestr8.cli.failures import Failure
from orchestr8.client.image_archive import Part
from orchestr8.compose.objects import Object
from orchestr8.errors import Forbidden, NotFound, Orchestr8Error, Unavailable
from orchestr8.util.terminal_text import sanitized

_IMAGE_ID = re.compile(r"^(--> Using cache [0-9a-f]{12})[0-9a-f]{52}$")
_PENDING_CHARS = 4096  # of output without a newline, such as a progress bar
_SMALL_REQUESTS = {"cpu": "0", "memory": "0"}  # a build must also be possible on a node that is fully reserved
_RESTRICTED = {
    "runAsNonRoot": True,
    "runAsUser": 65534,
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}


def build_on_node(cluster: Cluster, request: BuildRequest, context: BuildContext, node: Object) -> BuildResult:
    """Build the image, whose blobs stay on the node. Raises Failure."""
    name = node["metadata"]["name"]
    with _create_build_pod(cluster, node) as pod_uid:  # it starts while the context is uploaded
        params = BuildParams(
            pod_uid=pod_uid,
            context=_upload_context(cluster, context, name),
            dockerfile=context.dockerfile,
            args=dict(request.args),
            target=request.target,
            no_cache=request.no_cache,
            secrets=dict(request.secrets),
        )
        try:
            return _follow_build(cluster, request, params, name)
        except NotFound as error:
            raise placement.upgrade_needed("the master runs") from error
        except Unavailable as error:
            raise Failure(f"the build on {name} was interrupted: {error.message}", "run the command again") from error


def _follow_build(cluster: Cluster, request: BuildRequest, params: BuildParams, node: str) -> BuildResult:
    path, body = f"{IMAGES_PATH}/builds?node={quote(node)}", msgspec.json.encode(params)
    chunks = cluster.api.stream(path, method="POST", body=body, silent_seconds=6 * limits.BUILD_HEARTBEAT_SECONDS)
    event, pending = BuildEvent(), ""
    is_confirmed = not params.secrets
    for line in split_lines(chunks):
        event = msgspec.json.decode(line, type=BuildEvent)
        is_confirmed |= event.has_secrets
        if not is_confirmed and (event.output or event.result):
            raise placement.upgrade_needed("a master runs", "use build secrets")
        *complete, pending = (pending + event.output).split("\n")
        if pending and (not event.output or len(pending) > _PENDING_CHARS):
            complete, pending = [*complete, pending], ""
        for text in complete:
            _print_output(text)
    if event.error:
        raise Failure(f"the build of {request.name} failed on {node}: {event.error}")
    if event.result is None:
        raise Unavailable("the master closed the connection")
    return event.result


def _print_output(text: str) -> None:
    """Print a line of the build. A long line is wrapped rather than cut, because an error ends with its cause."""
    width = terminal_width(err=True)
    for line in _IMAGE_ID.sub(r"\1", sanitized(click.unstyle(text.rstrip("\r")))).split("\n"):
        click.echo(textwrap.fill(line, width, break_on_hyphens=False) if width else line, err=True)


def _upload_context(cluster: Cluster, context: BuildContext, node: str) -> str:
    with tempfile.TemporaryFile() as file:
        context.pack(file)
        size_bytes = file.tell()
        file.seek(0)
        part = Part(digest=f"sha256:{hashlib.file_digest(file, 'sha256').hexdigest()}", size_bytes=size_bytes)
        upload_blobs(cluster, [part], lambda _, offset, size: os.pread(file.fileno(), size, offset), node)
    return part.digest


@contextlib.contextmanager
def _create_build_pod(cluster: Cluster, node: Object) -> Iterator[str]:
    """Yield the UID of an idle pod whose network, limits and pull secrets the build uses."""
    namespace = f"/api/v1/namespaces/{quote(cluster.namespace)}"
    ranges = [each for item in cluster.api.get(f"{namespace}/limitranges")["items"] for each in item["spec"]["limits"]]
    ceilings, requests = placement.default_limits(node), dict(_SMALL_REQUESTS)
    for each in (each for each in ranges if each["type"] in ("Container", "Pod")):
        ceilings |= each.get("max", {})
        requests |= each.get("min", {}) | {
            name: ceilings[name] for name in each.get("maxLimitRequestRatio", {}).keys() & ceilings.keys()
        }
    container = {
        "name": "build",
        "image": PAUSE_IMAGE,
        "imagePullPolicy": "Never",
        "securityContext": _RESTRICTED,
        "resources": {"limits": ceilings, "requests": requests},
    }
    spec = {
        "nodeName": node["metadata"]["name"],
        "containers": [container],
        "restartPolicy": "Never",
        "automountServiceAccountToken": False,
        "terminationGracePeriodSeconds": 0,
        "activeDeadlineSeconds": limits.BUILD_SECONDS,
    }
    metadata = {"generateName": "build-", "labels": {BUILD_LABEL: "true"}}
    body = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    try:
        created = cluster.api.request("POST", f"{namespace}/pods", body).json()["metadata"]
    except Forbidden as error:
        hint = f"To lower its limits, set `max` in a LimitRange, or {LOCAL_HINT}"
        raise Forbidden(f"cannot create the build pod: {error.message}. {hint}") from error
    try:
        yield created["uid"]
    finally:
        cluster.api.close()  # an interrupt may have left a response unread
        with contextlib.suppress(Orchestr8Error):  # the masters delete the pod once it has finished
            cluster.api.request("DELETE", f"{namespace}/pods/{created['name']}")
