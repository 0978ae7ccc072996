"""Put images from files onto every node without a registry, for `orchestr8 image`.

The file is sent to one node in pieces, and the nodes pass its parts on to each other. A load that was interrupted
continues when the same command is given again.
"""

from __future__ import annotations

import contextlib
import time
from pathlib import Path
from typing import Any
from urllib.parse import quote

import click

from orchestr8.api.images.names import InvalidImageName, complete, normalize
from orchestr8.cli import output
from orchestr8.cli.cluster import Cluster, duration_seconds, with_cluster
from orchestr8.cli.failures import TIMED_OUT, Failure
from orchestr8.cli.http import MERGE
from orchestr8.client.image_archive import Archive, Found, Part, unique
from orchestr8.errors import AlreadyExists, BadRequest, Conflict, NotFound, OutcomeUnknown, Unavailable

_PATH = "/orchestr8/v1/images"
_OBJECTS = "/apis/orchestr8.io/v1/loadedimages"
_PIECE_BYTES = 2 << 20
_TRIES = 5
_LOOK_SECONDS = 0.3
_TRIED_AGAIN_SECONDS = 10.0  # a node tries again every three seconds
_DIGEST_CHARS = 12


@click.group(
    epilog="""\b
Examples:
  podman save -o web.tar example/web:1 && orchestr8 image load web.tar
  orchestr8 image load web.tar --name registry.example/web:1    under another name
  orchestr8 image list
  orchestr8 image remove registry.example/web:1
"""
)
def image() -> None:
    """Load images from files onto every node; list and remove them."""


@image.command()
@click.argument("file", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@click.option("--name", "names", multiple=True, metavar="NAME:TAG", help="Name to use instead of those in the file.")
@click.option("--no-wait", is_flag=True, help="Return when one node has the image; the others fetch it from there.")
@click.option("--timeout", default="10m", show_default=True, metavar="TIME", help="How long to wait for the nodes.")
@with_cluster
def load(cluster: Cluster, file: Path, names: tuple[str, ...], no_wait: bool, timeout: str) -> None:
    """Load the image in FILE (docker-archive or OCI archive) onto every node.

    Nodes that are down or join later get it then.
    """
    deadline = time.monotonic() + duration_seconds(timeout)
    with Archive(file) as archive:
        images = archive.images()
        if names and len(images) != 1:
            raise BadRequest(f"{file} holds {len(images)} images: --name is for a file with one")
        for each in images:
            full_names = tuple(dict.fromkeys(_complete(name) for name in names or each.names))
            if not full_names:
                raise BadRequest(f"{file} has no name for its image: give one with --name NAME:TAG")
            source = _send(cluster, archive, each)
            name, before = _create_loaded_image(cluster, each, full_names, source)
            click.echo(f"{', '.join(full_names)}: {_size(_bytes(each))} sent to {source}")
            if not no_wait:
                _wait(cluster, name, before, deadline)


@image.command("list")
@click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format.")
@with_cluster
def list_(cluster: Cluster, output_format: str | None) -> None:
    """List the loaded images, and how many nodes have them."""
    answer = cluster.api.get(_OBJECTS)
    if output_format:
        output.show_object(answer, output_format)
        return
    ready = set(cluster.api.get(f"{_PATH}/nodes")["nodes"])
    rows = []
    for item in answer["items"]:
        nodes = item.get("status", {}).get("nodes", ())
        on = {node["node"] for node in nodes if node["state"] == "Loaded"}
        size = sum(blob["sizeBytes"] for blob in item["spec"]["blobs"])
        problems = [f"{node['node']}: {node['message']}" for node in nodes if node.get("message")]
        row = [item["metadata"]["name"], f"{len(on)}/{len(ready | on)}", _size(size), "; ".join(problems)]
        rows += [[name, *row] for name in item["spec"]["names"]]
    if rows:
        output.TextTable(["Image", "Name", "Nodes", "Size", "Problems"]).show(rows)
    else:
        click.echo("No image was loaded: orchestr8 image load FILE", err=True)


@image.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@with_cluster
def remove(cluster: Cluster, names: tuple[str, ...]) -> None:
    """Remove a loaded image from every node, or as soon as no container uses it."""
    items = cluster.api.get(_OBJECTS)["items"]
    for name in names:
        matching_names = {name}
        with contextlib.suppress(InvalidImageName):  # such a word can only be the name of the object
            matching_names.add(complete(name))
        matching = [item for item in items if {item["metadata"]["name"], *_stored_names(item)} & matching_names]
        if not matching:
            raise NotFound(f"no image {name} was loaded: orchestr8 image list shows those that were")
        for item in matching:
            cluster.api.request("DELETE", f"{_OBJECTS}/{item['metadata']['name']}")
            click.echo(f"{', '.join(item['spec']['names'])} removed")


def _send(cluster: Cluster, archive: Archive, image: Found) -> str:
    """Send all parts of an image to the first node that takes them, and return its name."""
    nodes = cluster.api.get(f"{_PATH}/nodes")["nodes"]
    problems: list[str] = []
    for node in nodes:
        try:
            done, total = 0, _bytes(image)
            with output.ProgressLine() as progress:
                for part in unique(image.parts):
                    progress.update(f"sending {_size(done)} of {_size(total)} to {node}")
                    _send_part(cluster, archive, part, node)
                    done += part.size_bytes
            return str(node)
        except (Unavailable, NotFound) as error:  # the node has gone, or has an older version
            problems.append(f"{node}: {error.message}")
    raise Unavailable(f"no node takes the image: {'; '.join(problems) or 'none is ready'}")


def _send_part(cluster: Cluster, archive: Archive, part: Part, node: str) -> None:
    """Send one part, from the offset that the node has reached.

    After a lost answer it is asked for that offset again.
    """
    base = f"{_PATH}/blobs/{part.digest}?node={quote(node)}&size={part.size_bytes}&offset="
    tries, offset, piece = 0, 0, b""
    while True:
        try:
            answer = cluster.api.request(
                "PUT", f"{base}{offset}", piece, content_type="application/octet-stream"
            ).json()
            offset, tries = int(answer["bytes"]), 0
            if answer["complete"]:
                return
            piece = archive.piece(part, offset, _PIECE_BYTES)
        except (OutcomeUnknown, Conflict):
            tries, offset, piece = tries + 1, 0, b""
            if tries >= _TRIES:
                raise


def _create_loaded_image(
    cluster: Cluster, image: Found, names: tuple[str, ...], source: str
) -> tuple[str, list[dict[str, Any]]]:
    """Create or change the LoadedImage. Return its name, and what nodes had reported about it before.

    Other objects with one of its names are deleted last, because nodes drop parts that no object needs.
    """
    name = f"image-{image.parts[0].digest.partition(':')[2][:_DIGEST_CHARS]}"
    blobs = [{"digest": part.digest, "sizeBytes": part.size_bytes} for part in image.parts]
    before = cluster.api.get(_OBJECTS)["items"]
    # Keep a stored spelling: nodes of earlier releases would take another one for a rename and remove the image.
    stored = {normal: spelling for item in before for normal, spelling in _stored_names(item).items()}
    spellings = [stored.get(each, each) for each in names]
    spec: dict[str, Any] = {"names": spellings, "blobs": blobs, "source": source}
    obj = {"apiVersion": "orchestr8.io/v1", "kind": "LoadedImage", "metadata": {"name": name}, "spec": spec}
    if any(item["metadata"]["name"] == name for item in before):
        change = {"spec": {"names": spellings, "source": source}}
        cluster.api.request("PATCH", f"{_OBJECTS}/{name}", change, content_type=MERGE)
    else:
        with contextlib.suppress(AlreadyExists):  # an earlier request created it, and its answer was lost
            cluster.api.request("POST", _OBJECTS, obj)
    for item in before:
        if item["metadata"]["name"] != name and _stored_names(item).keys() & set(names):
            with contextlib.suppress(NotFound):
                cluster.api.request("DELETE", f"{_OBJECTS}/{item['metadata']['name']}")
    return name, next((_node_reports(item) for item in before if item["metadata"]["name"] == name), [])


def _stored_names(item: dict[str, Any]) -> dict[str, str]:
    """Return the names of a loaded image, each under its normalized spelling."""
    return {normalize(name): name for name in item["spec"]["names"]}


def _node_reports(item: dict[str, Any]) -> list[dict[str, Any]]:
    """Return what the nodes report about a loaded image."""
    return list(item.get("status", {}).get("nodes", ()))


def _wait(cluster: Cluster, name: str, before: list[dict[str, Any]], deadline: float) -> None:
    """Wait until each node has the image or says why it cannot.

    ``before`` are reports that an earlier try may have left.
    """
    began = time.monotonic()
    with output.ProgressLine() as progress:
        while True:
            ready = set(cluster.api.get(f"{_PATH}/nodes")["nodes"])
            reports = _node_reports(cluster.api.get(f"{_OBJECTS}/{name}"))
            on = {node["node"] for node in reports if node["state"] == "Loaded"}
            old = before if time.monotonic() - began < _TRIED_AGAIN_SECONDS else ()
            failed = {
                node["node"]: node["message"] for node in reports if node["state"] == "Failed" and node not in old
            }
            if ready <= on | failed.keys():
                break
            if time.monotonic() > deadline:
                waiting = ", ".join(sorted(ready - on))
                hint = "they continue by themselves: orchestr8 image list"
                raise Failure(f"still missing on: {waiting}", hint, TIMED_OUT)
            progress.update(f"{len(on & ready)} of {len(ready)} nodes have it")
            time.sleep(_LOOK_SECONDS)
    rows = [
        [node["node"], node["state"], _size(node.get("bytesReceived", 0)), node.get("message", "")] for node in reports
    ]
    output.TextTable(["Node", "State", "Received", "Message"]).show(rows)
    if failed:
        raise Failure(f"{', '.join(sorted(failed))} cannot load it: {next(iter(failed.values()))}")


def _complete(name: str) -> str:
    try:
        full = complete(name)
    except InvalidImageName as error:
        raise BadRequest(error.message) from error
    if "@" in full:
        raise BadRequest(f"{name}: give a name with a tag; the digest comes from the file")
    return full


def _bytes(image: Found) -> int:
    return sum(part.size_bytes for part in unique(image.parts))


def _size(count: int) -> str:
    return f"{count / 1e6:.1f} MB"
