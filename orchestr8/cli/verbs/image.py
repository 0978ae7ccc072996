"""The `image` command, which distributes image archives to every node without a registry.

The archive is uploaded to one node in chunks, and the nodes copy its blobs from each other. Repeating an interrupted
load resumes it.
"""

from __future__ import annotations

import contextlib
import time
from pathlib import Path
from typing import Any
from urllib.parse import quote

import click

from orchestr8.api.images.names import InvalidImageName, complete, normalize
from orchestr8.cli.cluster import Cluster, duration_seconds, with_cluster
from orchestr8.cli.display import output
from orchestr8.cli.failures import TIMED_OUT, Failure
from orchestr8.cli.transport.http import MERGE
from orchestr8.client.image_archive import Archive, Found, Part, unique
from orchestr8.errors import AlreadyExists, BadRequest, Conflict, NotFound, OutcomeUnknown, Unavailable

_PATH = "/orchestr8/v1/images"
_OBJECTS = "/apis/orchestr8.io/v1/loadedimages"
_CHUNK_BYTES = 2 << 20
_MAX_ATTEMPTS = 5
_POLL_SECONDS = 0.3
_NODE_RETRY_SECONDS = 10.0  # a node retries every three seconds
_DIGEST_CHARS = 12


@click.group(
    epilog="""\b
Examples:
  podman save -o web.tar example/web:1 && orchestr8 image load web.tar
  orchestr8 image load web.tar --name registry.example/web:1  # Load it under another name
  orchestr8 image list
  orchestr8 image remove registry.example/web:1
"""
)
def image() -> None:
    """Load, list and remove images without a registry."""


@image.command()
@click.argument("file", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@click.option("--name", "names", multiple=True, metavar="NAME:TAG", help="Name to use instead of those in the file.")
@click.option("--no-wait", is_flag=True, help="Return once one node has the image; the others copy it from there.")
@click.option("--timeout", default="10m", show_default=True, metavar="TIME", help="How long to wait for the nodes.")
@with_cluster
def load(cluster: Cluster, file: Path, names: tuple[str, ...], no_wait: bool, timeout: str) -> None:
    """Load an image archive onto every node.

    FILE is a docker-archive or an OCI archive. Nodes that are down or join later receive the image when they connect.
    """
    deadline = time.monotonic() + duration_seconds(timeout)
    with Archive(file) as archive:
        images = archive.images()
        if names and len(images) != 1:
            raise BadRequest(f"{file} contains {len(images)} images, but --name requires exactly one")
        for each in images:
            full_names = tuple(dict.fromkeys(_full_name(name) for name in names or each.names))
            if not full_names:
                raise BadRequest(f"the image in {file} has no name: specify one with --name NAME:TAG")
            source = _upload_image(cluster, archive, each)
            name, before = _create_loaded_image(cluster, each, full_names, source)
            click.echo(f"{', '.join(full_names)}: {_size(_total_bytes(each))} sent to {source}")
            if not no_wait:
                _wait_for_nodes(cluster, name, before, deadline)


@image.command("list")
@click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format.")
@with_cluster
def list_(cluster: Cluster, output_format: str | None) -> None:
    """List loaded images and how many nodes have them."""
    response = cluster.api.get(_OBJECTS)
    if output_format:
        output.show_object(response, output_format)
        return
    ready = set(cluster.api.get(f"{_PATH}/nodes")["nodes"])
    rows = []
    for item in response["items"]:
        nodes = item.get("status", {}).get("nodes", ())
        loaded_on = {node["node"] for node in nodes if node["state"] == "Loaded"}
        size = sum(blob["sizeBytes"] for blob in item["spec"]["blobs"])
        problems = [f"{node['node']}: {node['message']}" for node in nodes if node.get("message")]
        row = [item["metadata"]["name"], f"{len(loaded_on)}/{len(ready | loaded_on)}", _size(size), "; ".join(problems)]
        rows += [[name, *row] for name in item["spec"]["names"]]
    if rows:
        output.TextTable(["Image", "Name", "Nodes", "Size", "Problems"]).show(rows)
    else:
        click.echo("No loaded images found. Load one with `orchestr8 image load FILE`.", err=True)


@image.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@with_cluster
def remove(cluster: Cluster, names: tuple[str, ...]) -> None:
    """Remove a loaded image from every node.

    A node keeps the image until no container uses it.
    """
    items = cluster.api.get(_OBJECTS)["items"]
    for name in names:
        matching_names = {name}
        with contextlib.suppress(InvalidImageName):  # not an image name, but it may still be the name of a LoadedImage
            matching_names.add(complete(name))
        matching = [item for item in items if {item["metadata"]["name"], *_stored_names(item)} & matching_names]
        if not matching:
            raise NotFound(f"loaded image {name} not found: see `orchestr8 image list`")
        for item in matching:
            cluster.api.request("DELETE", f"{_OBJECTS}/{item['metadata']['name']}")
            click.echo(f"{', '.join(item['spec']['names'])} removed")


def _upload_image(cluster: Cluster, archive: Archive, image: Found) -> str:
    """Upload all blobs of an image to the first node that accepts them, and return the node's name."""
    nodes = cluster.api.get(f"{_PATH}/nodes")["nodes"]
    problems: list[str] = []
    for node in nodes:
        try:
            done, total = 0, _total_bytes(image)
            with output.ProgressLine() as progress:
                for part in unique(image.parts):
                    progress.update(f"sending {_size(done)} of {_size(total)} to {node}")
                    _upload_blob(cluster, archive, part, node)
                    done += part.size_bytes
            return str(node)
        except (Unavailable, NotFound) as error:  # the node is down or runs an older version
            problems.append(f"{node}: {error.message}")
    raise Unavailable(f"no node accepted the image: {'; '.join(problems) or 'no node is ready'}")


def _upload_blob(cluster: Cluster, archive: Archive, part: Part, node: str) -> None:
    """Upload one blob, resuming from the offset that the node reports.

    If a response is lost, query the offset again.
    """
    base = f"{_PATH}/blobs/{part.digest}?node={quote(node)}&size={part.size_bytes}&offset="
    tries, offset, chunk = 0, 0, b""
    while True:
        try:
            response = cluster.api.request(
                "PUT", f"{base}{offset}", chunk, content_type="application/octet-stream"
            ).json()
            offset, tries = int(response["bytes"]), 0
            if response["complete"]:
                return
            chunk = archive.piece(part, offset, _CHUNK_BYTES)
        except (OutcomeUnknown, Conflict):
            tries, offset, chunk = tries + 1, 0, b""
            if tries >= _MAX_ATTEMPTS:
                raise


def _create_loaded_image(
    cluster: Cluster, image: Found, names: tuple[str, ...], source: str
) -> tuple[str, list[dict[str, Any]]]:
    """Create or update the LoadedImage. Return its name and the nodes' previous reports for it.

    Other objects that use one of its names are deleted last, because nodes discard unreferenced blobs.
    """
    name = f"image-{image.parts[0].digest.partition(':')[2][:_DIGEST_CHARS]}"
    blobs = [{"digest": part.digest, "sizeBytes": part.size_bytes} for part in image.parts]
    before = cluster.api.get(_OBJECTS)["items"]
    # Keep the stored spelling: older nodes would treat a different spelling as a rename and remove the image.
    stored = {normal: spelling for item in before for normal, spelling in _stored_names(item).items()}
    spellings = [stored.get(each, each) for each in names]
    spec: dict[str, Any] = {"names": spellings, "blobs": blobs, "source": source}
    obj = {"apiVersion": "orchestr8.io/v1", "kind": "LoadedImage", "metadata": {"name": name}, "spec": spec}
    if any(item["metadata"]["name"] == name for item in before):
        change = {"spec": {"names": spellings, "source": source}}
        cluster.api.request("PATCH", f"{_OBJECTS}/{name}", change, content_type=MERGE)
    else:
        with contextlib.suppress(AlreadyExists):  # an earlier request created it, but the response was lost
            cluster.api.request("POST", _OBJECTS, obj)
    for item in before:
        if item["metadata"]["name"] != name and _stored_names(item).keys() & set(names):
            with contextlib.suppress(NotFound):
                cluster.api.request("DELETE", f"{_OBJECTS}/{item['metadata']['name']}")
    return name, next((_node_reports(item) for item in before if item["metadata"]["name"] == name), [])


def _stored_names(item: dict[str, Any]) -> dict[str, str]:
    """Return the names of a loaded image, keyed by their normalised form."""
    return {normalize(name): name for name in item["spec"]["names"]}


def _node_reports(item: dict[str, Any]) -> list[dict[str, Any]]:
    return list(item.get("status", {}).get("nodes", ()))


def _wait_for_nodes(cluster: Cluster, name: str, before: list[dict[str, Any]], deadline: float) -> None:
    """Wait until every node has loaded the image or reported a failure.

    ``before`` holds stale reports from an earlier attempt.
    """
    started = time.monotonic()
    with output.ProgressLine() as progress:
        while True:
            ready = set(cluster.api.get(f"{_PATH}/nodes")["nodes"])
            reports = _node_reports(cluster.api.get(f"{_OBJECTS}/{name}"))
            loaded_on = {node["node"] for node in reports if node["state"] == "Loaded"}
            old = before if time.monotonic() - started < _NODE_RETRY_SECONDS else ()
            failed = {
                node["node"]: node["message"] for node in reports if node["state"] == "Failed" and node not in old
            }
            if ready <= loaded_on | failed.keys():
                break
            if time.monotonic() > deadline:
                waiting = ", ".join(sorted(ready - loaded_on))
                hint = "the transfer continues in the background: orchestr8 image list"
                raise Failure(f"timed out waiting for the image on: {waiting}", hint, TIMED_OUT)
            progress.update(f"{len(loaded_on & ready)} of {len(ready)} nodes have the image")
            time.sleep(_POLL_SECONDS)
    rows = [
        [node["node"], node["state"], _size(node.get("bytesReceived", 0)), node.get("message", "")] for node in reports
    ]
    output.TextTable(["Node", "State", "Received", "Message"]).show(rows)
    if failed:
        raise Failure(f"{', '.join(sorted(failed))} cannot load the image: {next(iter(failed.values()))}")


def _full_name(name: str) -> str:
    try:
        full = complete(name)
    except InvalidImageName as error:
        raise BadRequest(error.message) from error
    if "@" in full:
        raise BadRequest(f"{name}: use a tag instead of a digest; the digest comes from the file")
    return full


def _total_bytes(image: Found) -> int:
    return sum(part.size_bytes for part in unique(image.parts))


def _size(count: int) -> str:
    return f"{count / 1e6:.1f} MB"
