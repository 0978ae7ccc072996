"""The `image` command, which distributes image archives to every node without a registry.

The archive is uploaded to one node in chunks, and the nodes copy its blobs from each other. Repeating an interrupted
load resumes it.
"""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Any

import click

from orchestr8.api.images.loaded_image import PRIVATE_TO
from orchestr8.api.images.names import InvalidImageName, complete
from orchestr8.cli.applications.builds.images import BuildRequest, build_image
from orchestr8.cli.data.image_distribution import (
    LOADED_IMAGES,
    find_image_paths,
    format_size,
    node_reports,
    stored_names,
    upload_image,
    wait_for_nodes,
)
from orchestr8.cli.options.arguments import ignored_yes_option, output_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, duration_seconds
from orchestr8.cli.transport.http import MERGE
from orchestr8.client.image_archive import Archive, Found, unique
from orchestr8.errors import AlreadyExists, BadRequest, NotFound

_DIGEST_CHARS = 12


@click.group(
    epilog="""\b
Examples:
  podman save -o web.tar example/web:1 && orchestr8 image load web.tar
  orchestr8 image load web.tar --name registry.example/web:1  # Load it under another name
  orchestr8 image build . --name web
  orchestr8 image list
  orchestr8 image remove registry.example/web:1
"""
)
def image() -> None:
    """Build, load and remove images without a registry."""


@image.command()
@click.argument("directory", type=click.Path(path_type=Path, exists=True, file_okay=False))
@click.option("--name", required=True, metavar="NAME", help="Name the image localhost/NAMESPACE/NAME:DIGEST.")
@click.option("--no-cache", is_flag=True, help="Pull the base images again and rerun every step.")
@with_cluster
def build(cluster: Cluster, directory: Path, name: str, no_cache: bool) -> None:
    """Build a directory on a node, and print the image's name.

    The image is private to the namespace. It is deleted after about a week unless a workload refers to it.
    """
    echo(build_image(cluster, BuildRequest(name=name, directory=directory, no_cache=no_cache)).name)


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
    deadline = cluster.clock.monotonic_seconds() + duration_seconds(timeout)
    with Archive(file) as archive:
        with printing.ProgressLine() as progress:
            images = archive.images(lambda percent: progress.update(f"read {percent // 5 * 5}% of {file.name}"))
        if names and len(images) != 1:
            raise BadRequest(f"{file} contains {len(images)} images, but --name requires exactly one")
        for each in images:
            full_names = tuple(dict.fromkeys(_full_name(name) for name in names or each.names))
            if not full_names:
                raise BadRequest(f"the image in {file} has no name: specify one with --name NAME:TAG")
            source = upload_image(cluster, archive, each)
            name, before = _create_loaded_image(cluster, each, full_names, source)
            echo(f"{', '.join(full_names)}: {format_size(_total_bytes(each))} sent to {source}")
            if not no_wait:
                _show_nodes(*wait_for_nodes(cluster, name, before, deadline))


@image.command("list")
@output_option
@with_cluster
def list_(cluster: Cluster, output_format: str | None) -> None:
    """List loaded images with their nodes and backups."""
    paths = find_image_paths(cluster)
    response = cluster.api.get(paths.images)
    if output_format:
        printing.show_object(response, output_format)
        return
    ready = set(cluster.api.get(f"{paths.route}/nodes")["nodes"])
    states = cluster.api.get(f"{paths.route}/states")
    rows = []
    for item in response["items"]:
        nodes = item.get("status", {}).get("nodes", ())
        loaded_on = {node["node"] for node in nodes if node["state"] == "Loaded"}
        size = sum(blob["sizeBytes"] for blob in item["spec"]["blobs"])
        state = states.get(item["metadata"]["name"], {})
        problems = [state["problem"]] if state.get("problem") else []
        problems += [f"{node['node']}: {node['message']}" for node in nodes if node.get("message")]
        row = [
            item["metadata"]["name"],
            f"{len(loaded_on & ready)}/{len(ready)}",
            format_size(size),
            "yes" if state.get("hasBackup") else "no",
            item["metadata"].get("annotations", {}).get(PRIVATE_TO, "<all>") or "<none>",
            "; ".join(problems),
        ]
        rows += [[name, *row] for name in item["spec"]["names"]]
    if rows:
        printing.TextTable(["Image", "Name", "Nodes", "Size", "Backup", "Namespaces", "Problems"]).show(rows)
    else:
        echo("No loaded images found. Load one with `orchestr8 image load FILE`.", err=True)


@image.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@ignored_yes_option
@with_cluster
def remove(cluster: Cluster, names: tuple[str, ...]) -> None:
    """Remove a loaded image from every node.

    A node keeps the image until no container uses it.
    """
    paths = find_image_paths(cluster)
    for item in _find_images(cluster.api.get(paths.images)["items"], names):
        cluster.api.request("DELETE", f"{paths.images}/{item['metadata']['name']}")
        echo(f"{', '.join(item['spec']['names'])} removed")


@image.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@with_cluster
def share(cluster: Cluster, names: tuple[str, ...]) -> None:
    """Let every namespace use a built image.

    An administrator's later builds of that name are shared too.
    """
    for item in _find_images(cluster.api.get(LOADED_IMAGES)["items"], names):
        change = {"metadata": {"annotations": {PRIVATE_TO: None}}}
        cluster.api.request("PATCH", f"{LOADED_IMAGES}/{item['metadata']['name']}", change, content_type=MERGE)
        echo(f"{', '.join(item['spec']['names'])} shared")


def _find_images(items: list[dict[str, Any]], names: tuple[str, ...]) -> list[dict[str, Any]]:
    found: dict[str, dict[str, Any]] = {}
    for name in names:
        matching_names = {name}
        with contextlib.suppress(InvalidImageName):  # not an image name, but it may still be the name of a LoadedImage
            matching_names.add(complete(name))
        matching = [item for item in items if {item["metadata"]["name"], *stored_names(item)} & matching_names]
        if not matching:
            raise NotFound(f"loaded image {name} not found: see `orchestr8 image list`")
        found |= {item["metadata"]["name"]: item for item in matching}
    return list(found.values())


def _create_loaded_image(
    cluster: Cluster, image: Found, names: tuple[str, ...], source: str
) -> tuple[str, list[dict[str, Any]]]:
    """Create or update the LoadedImage. Return its name and the nodes' previous reports for it.

    Other objects that use one of its names are deleted last, because nodes discard unreferenced blobs.
    """
    name = f"image-{image.parts[0].digest.partition(':')[2][:_DIGEST_CHARS]}"
    blobs = [{"digest": part.digest, "sizeBytes": part.size_bytes} for part in image.parts]
    before = cluster.api.get(LOADED_IMAGES)["items"]
    spec: dict[str, Any] = {"names": list(names), "blobs": blobs, "source": source}
    obj = {"apiVersion": "orchestr8.io/v1", "kind": "LoadedImage", "metadata": {"name": name}, "spec": spec}
    if any(item["metadata"]["name"] == name for item in before):
        change = {"spec": {"names": list(names), "source": source}}
        cluster.api.request("PATCH", f"{LOADED_IMAGES}/{name}", change, content_type=MERGE)
    else:
        with contextlib.suppress(AlreadyExists):  # an earlier request created it, but the response was lost
            cluster.api.request("POST", LOADED_IMAGES, obj)
    for item in before:
        if item["metadata"]["name"] != name and stored_names(item) & set(names):
            with contextlib.suppress(NotFound):
                cluster.api.request("DELETE", f"{LOADED_IMAGES}/{item['metadata']['name']}")
    return name, next((node_reports(item) for item in before if item["metadata"]["name"] == name), [])


def _show_nodes(reports: list[dict[str, Any]], failed: dict[str, str]) -> None:
    rows = [
        [node["node"], node["state"], format_size(node.get("bytesReceived", 0)), node.get("message", "")]
        for node in reports
    ]
    printing.TextTable(["Node", "State", "Received", "Message"]).show(rows)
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
