"""Uploads blobs to one node, and waits while the other nodes copy a LoadedImage from it."""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any, NamedTuple
from urllib.parse import quote

from orchestr8.api.images.names import normalize
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import TIMED_OUT, Failure
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.client.image_archive import Archive, Found, Part, unique
from orchestr8.errors import Conflict, Forbidden, OutcomeUnknown, Unavailable

IMAGES_PATH = "/orchestr8/v1/images"
LOADED_IMAGES = "/apis/orchestr8.io/v1/loadedimages"
_CHUNK_BYTES = 2 << 20
_MAX_ATTEMPTS = 5
_FIRST_POLL_SECONDS, _LONGEST_POLL_SECONDS = 0.05, 0.5
_NODE_RETRY_SECONDS = 10.0  # a node retries every three seconds
_PIPE_LINE_SECONDS = 15.0  # outside a terminal, each update is a new line

ReadPart = Callable[[Part, int, int], bytes]  # takes an offset and a size
NodeReport = dict[str, Any]


class ImagePaths(NamedTuple):
    """Where a user reaches images and builds: through the cluster's routes, or through those of one namespace."""

    route: str = IMAGES_PATH
    images: str = LOADED_IMAGES
    nodes: str = "/api/v1/nodes"

    @property
    def is_namespaced(self) -> bool:
        return self.route != IMAGES_PATH


ADMIN_PATHS = ImagePaths()


def find_image_paths(cluster: Cluster) -> ImagePaths:
    try:
        cluster.api.get(f"{IMAGES_PATH}/nodes")
    except Forbidden:
        route = f"/orchestr8/v1/builds/{quote(cluster.namespace)}"
        return ImagePaths(route, f"{route}/loadedimages", f"{route}/nodes")
    return ADMIN_PATHS


def upload_image(cluster: Cluster, archive: Archive, image: Found) -> str:
    """Upload all blobs of an image to the first node that accepts them, and return the node's name."""
    problems: list[str] = []
    for node in cluster.api.get(f"{IMAGES_PATH}/nodes")["nodes"]:
        try:
            upload_blobs(cluster, unique(image.parts), archive.piece, node)
            return str(node)
        except Unavailable as error:
            problems.append(f"{node}: {error.message}")
    raise Unavailable(f"no node accepted the image: {'; '.join(problems) or 'no node is ready'}")


def upload_blobs(
    cluster: Cluster, parts: Sequence[Part], read: ReadPart, node: str, paths: ImagePaths = ADMIN_PATHS
) -> None:
    """Upload the data that the node lacks, and show the progress."""
    done, total = 0, sum(part.size_bytes for part in parts)
    step = 1 if sys.stderr.isatty() else 10  # elsewhere, each update is a new line
    with printing.ProgressLine() as progress:
        for part in parts:
            for offset in _upload_blob(cluster, part, read, node, paths):
                percent = 100 * (done + offset) // total // step * step
                progress.update(f"sent {percent}% of {format_size(total)} to {node}")
            done += part.size_bytes


def _upload_blob(cluster: Cluster, part: Part, read: ReadPart, node: str, paths: ImagePaths) -> Iterator[int]:
    """Upload one blob and yield each offset that the node confirms. If a response is lost, query the offset again."""
    base = f"{paths.route}/blobs/{part.digest}?node={quote(node)}&size={part.size_bytes}&offset="
    tries, offset, chunk = 0, 0, b""
    while True:
        try:
            response = cluster.api.request(
                "PUT", f"{base}{offset}", chunk, content_type="application/octet-stream"
            ).json()
            offset, tries = int(response["bytes"]), 0
            yield offset
            if response["complete"]:
                return
            chunk = read(part, offset, _CHUNK_BYTES)
        except (OutcomeUnknown, Conflict):
            tries, offset, chunk = tries + 1, 0, b""
            if tries >= _MAX_ATTEMPTS:
                raise


def wait_for_nodes(
    cluster: Cluster, name: str, before: list[NodeReport], deadline: float, paths: ImagePaths = ADMIN_PATHS
) -> tuple[list[NodeReport], dict[str, str]]:
    """Wait until every ready node has loaded the image or failed. Return the reports, and the errors by node.

    ``before`` holds stale reports from an earlier attempt.
    """
    started = shown_at = cluster.clock.monotonic_seconds()
    pause = _FIRST_POLL_SECONDS
    with printing.ProgressLine() as progress:
        while True:
            ready = set(cluster.api.get(f"{paths.route}/nodes")["nodes"])
            image = cluster.api.get(f"{paths.images}/{name}")
            reports = node_reports(image)
            loaded_on = {node["node"] for node in reports if node["state"] == "Loaded"}
            old = before if cluster.clock.monotonic_seconds() - started < _NODE_RETRY_SECONDS else ()
            failed = {
                node["node"]: node["message"] for node in reports if node["state"] == "Failed" and node not in old
            }
            if ready <= loaded_on | failed.keys():
                return reports, failed
            if cluster.clock.monotonic_seconds() > deadline:
                waiting = ", ".join(sorted(ready - loaded_on))
                hint = "the transfer continues in the background: orchestr8 image list"
                raise Failure(f"timed out waiting for the image on: {waiting}", hint, TIMED_OUT)
            if sys.stderr.isatty() or cluster.clock.monotonic_seconds() - shown_at >= _PIPE_LINE_SECONDS:
                progress.update(describe_progress(image, ready))
                shown_at = cluster.clock.monotonic_seconds()
            cluster.clock.sleep(pause)
            pause = min(1.1 * pause, _LONGEST_POLL_SECONDS)


def describe_progress(image: dict[str, Any], ready: Collection[str]) -> str:
    """Describe each node that lacks the image. The slowest come first, because a terminal truncates the line."""
    total = sum({blob["digest"]: blob["sizeBytes"] for blob in image["spec"]["blobs"]}.values())
    reports = {each["node"]: each for each in node_reports(image)}
    pending = []
    for node in ready:
        report = reports.get(node, {"state": "Waiting"})
        percent = 100 * report.get("bytesReceived", 0) // max(total, 1)
        if report["state"] == "Fetching":
            pending.append((percent, f"{node} {percent}%" if percent < 100 else f"{node} unpacking"))
        elif report["state"] != "Loaded":
            pending.append((0, f"{node} {report['state'].lower()}"))
    return (
        f"loaded on {len(ready) - len(pending)} of {len(ready)} nodes: {', '.join(text for _, text in sorted(pending))}"
    )


def stored_names(item: dict[str, Any]) -> set[str]:
    """Return the normalised names of a loaded image."""
    return set(map(normalize, item["spec"]["names"]))


def node_reports(item: dict[str, Any]) -> list[NodeReport]:
    return list(item.get("status", {}).get("nodes", ()))


def format_size(count: int) -> str:
    return f"{count / 1e6:.1f} MB"
