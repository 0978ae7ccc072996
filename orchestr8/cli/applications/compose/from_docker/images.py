"""Copies images from Docker to the nodes, and records them for the leader."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping

import msgspec

from orchestr8.api.images.loaded_image import LOADED, PRIVATE_TO, PUBLIC_LAYERS
from orchestr8.applications.build_objects import short_digest
from orchestr8.cli.applications.compose.from_docker.engine import EngineClient
from orchestr8.cli.data.image_distribution import LOADED_IMAGES, node_reports, upload_blobs, wait_for_nodes
from orchestr8.cli.objects.workloads.compose_project import ProjectObjects
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.cli.transport.http import MERGE
from orchestr8.client.image_archive import Archive, unique
from orchestr8.compose.from_docker.containers import DockerImage
from orchestr8.compose.from_docker.images import DOCKER_STOPPED, ImportedImage, imports_name
from orchestr8.compose.objects import Object, new_object
from orchestr8.config import STATE_DIR
from orchestr8.errors import NotFound
from orchestr8.limits import BUILD_SECONDS
from orchestr8.util.trees import temporary_directory


def copy_image(cluster: Cluster, docker: EngineClient, name: str, image: DockerImage, node: str) -> None:
    """Load an image for the current namespace, unless an earlier attempt has, and wait until the nodes have it."""
    object_name, reports = f"docker-{short_digest(name)}", []
    with contextlib.suppress(NotFound):
        stored = cluster.api.get(f"{LOADED_IMAGES}/{object_name}")
        owners = stored["metadata"].get("annotations", {}).get(PRIVATE_TO, cluster.namespace).split(",")
        reports = node_reports(stored) if cluster.namespace in owners else []
        if not any(each["state"] == LOADED for each in reports):
            cluster.api.request("DELETE", f"{LOADED_IMAGES}/{object_name}")
    if not any(each["state"] == LOADED for each in reports):
        _upload(cluster, docker, object_name, name, image, node)
    _, failed = wait_for_nodes(cluster, object_name, reports, time.monotonic() + BUILD_SECONDS)
    if node in failed:
        raise Failure(f"{node} cannot load the image {name}: {failed[node]}")
    printing.print_warnings(f"{other} cannot load the image {name}: {why}" for other, why in failed.items())
    echo(f"image {name} copied")


def record_images(objects: ProjectObjects, project: str, images: Mapping[str, ImportedImage]) -> None:
    """Keep the services on these images until the user changes, pulls or builds them."""
    data = {name: msgspec.json.encode(image).decode() for name, image in images.items()}
    if (stored := objects.get("ConfigMap", imports_name(project))) is not None:
        _patch_record(objects, project, {"data": dict.fromkeys(stored.get("data", ())) | data})
    else:
        path = objects.resource("ConfigMap").path(objects.cluster.namespace)
        objects.cluster.api.request("POST", path, new_object("ConfigMap", imports_name(project), {}, data=data))


def allow_start(objects: ProjectObjects, project: str, is_allowed: bool) -> None:
    """Record whether the leader may begin the move's release."""
    with contextlib.suppress(NotFound):  # without the record, it may not
        _patch_record(objects, project, {"metadata": {"annotations": {DOCKER_STOPPED: "true" if is_allowed else None}}})


def _patch_record(objects: ProjectObjects, project: str, patch: Object) -> None:
    path = objects.cluster.path(objects.ref("ConfigMap", imports_name(project)))
    objects.cluster.api.request("PATCH", path, patch, content_type=MERGE)


def _upload(cluster: Cluster, docker: EngineClient, object_name: str, name: str, image: DockerImage, node: str) -> None:
    with temporary_directory("docker-image-", STATE_DIR) as directory:  # /tmp may be in memory
        docker.save_image(image.id, directory / "image.tar")
        with Archive(directory / "image.tar") as archive:
            parts = archive.images()[0].parts
            upload_blobs(cluster, unique(parts), archive.piece, node)
    # If a layer of a public base image counted as private, other namespaces could not pull that base.
    annotations = {PRIVATE_TO: cluster.namespace, PUBLIC_LAYERS: str(len(parts[2:]))}
    blobs = [{"digest": each.digest, "sizeBytes": each.size_bytes} for each in parts]
    document = {
        "apiVersion": "orchestr8.io/v1",
        "kind": "LoadedImage",
        "metadata": {"name": object_name, "annotations": annotations},
        "spec": {"names": [name], "blobs": blobs, "source": node},
    }
    cluster.api.request("POST", LOADED_IMAGES, document)
