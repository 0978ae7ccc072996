"""Save the loaded images of an application as OCI archives, and load them as private images of its new namespace.

Source: OCI image layout specification 1.0.
"""

from __future__ import annotations

import hashlib
import json
import tarfile
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

from orchestr8.api.images.builds import BUILD_LABEL, DETAILS, REQUESTED_AT
from orchestr8.api.images.loaded_image import PRIVATE_TO, PUBLIC_LAYERS
from orchestr8.api.images.names import InvalidImageName, complete, parse
from orchestr8.applications.build_objects import built_object_name
from orchestr8.applications.objects import Document, annotations_of
from orchestr8.cli.data.image_distribution import (
    IMAGES_PATH,
    LOADED_IMAGES,
    stored_names,
    upload_image,
    wait_for_nodes,
)
from orchestr8.cli.data.volumes.common import IDLE_TIMEOUT_SECONDS
from orchestr8.cli.exports.directory import ExportedImage
from orchestr8.cli.exports.portable import image_fields
from orchestr8.cli.exports.renaming import ImportPlace
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import INVALID_MANIFEST, Failure
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.cli.transport.http import MERGE
from orchestr8.client.image_archive import Archive
from orchestr8.errors import Unavailable
from orchestr8.util.atomic_files import replacing

_MANIFEST = "application/vnd.oci.image.manifest.v1+json"
_REF_NAMES = ("io.containerd.image.name", "org.opencontainers.image.ref.name")
_LOAD_SECONDS = 3_600


def find_loaded(cluster: Cluster, objects: Sequence[Document]) -> Iterator[tuple[ExportedImage, Document]]:
    """Yield each image of the objects that the cluster has built or loaded, with its LoadedImage."""
    usable = [each for each in cluster.api.get(LOADED_IMAGES)["items"] if _is_usable(each, cluster.namespace)]
    for name in sorted({holder[field] for holder, field in image_fields(objects)}):
        with suppress(InvalidImageName):
            for stored in [each for each in usable if _provides(each, name)][:1]:
                notes = {key: text for key, text in annotations_of(stored).items() if key in (DETAILS, PUBLIC_LAYERS)}
                yield ExportedImage(name=name, digest=_digest_of(stored), annotations=notes), stored


def save_image(cluster: Cluster, image: ExportedImage, stored: Document, path: Path) -> None:
    """Raises Unavailable if a blob arrives incomplete."""
    manifest, *others = stored["spec"]["blobs"]
    text = b"".join(_read_blob(cluster, manifest))
    descriptor = {
        "mediaType": json.loads(text).get("mediaType") or _MANIFEST,
        "digest": manifest["digest"],
        "size": len(text),
        "annotations": dict.fromkeys(_REF_NAMES, complete(image.name.partition("@")[0])),
    }
    small = {
        "oci-layout": b'{"imageLayoutVersion":"1.0.0"}',
        "index.json": json.dumps({"schemaVersion": 2, "manifests": [descriptor]}).encode(),
        _blob_name(manifest): text,
    }
    with replacing(path, 0o600) as file:
        for name, data in small.items():
            _write_member(file, name, len(data), iter([data]))
        for blob in {each["digest"]: each for each in others}.values():
            _write_member(file, _blob_name(blob), blob["sizeBytes"], _read_blob(cluster, blob))
        file.write(bytes(2 * tarfile.BLOCKSIZE))


class ImageImport:
    """One image's way into the cluster. Creating this object changes nothing.

    The image gets a private ``name``, because its old one could replace an image that other namespaces run.
    """

    def __init__(self, cluster: Cluster, image: ExportedImage, old: ImportPlace, new: ImportPlace) -> None:
        self._cluster, self._namespace, self.image = cluster, new.namespace, image
        loaded, reference = cluster.api.get(LOADED_IMAGES)["items"], parse(image.name)
        repository = reference.repository.rpartition("/")[2]
        repository = new.name if repository == old.name and not old.project else repository
        name = f"localhost/{new.namespace}/{repository}:{reference.tag or 'latest'}"
        if any(name in stored_names(each) and _digest_of(each) != image.digest for each in loaded):
            name += f"-{image.digest[-12:]}"  # a name never changes its content
        self._stored = next((each for each in loaded if name in stored_names(each)), None)
        self.name = name

    @property
    def needs_file(self) -> bool:
        reports = (self._stored or {}).get("status", {}).get("nodes", ())
        return not any(each["state"] == "Loaded" for each in reports)

    def check(self, path: Path) -> None:
        with Archive(path) as archive:
            if [each.parts[0].digest for each in archive.images()] != [self.image.digest]:
                raise Failure(f"{path} does not have the image {self.image.name}", exit_code=INVALID_MANIFEST)

    def load(self, path: Path) -> None:
        """Wait until the nodes have the image. The namespace must exist."""
        api, stored = self._cluster.api, self._stored
        if stored is not None and not _is_usable(stored, self._namespace):
            owners = ",".join(filter(None, (annotations_of(stored)[PRIVATE_TO], self._namespace)))
            change = {"metadata": {"annotations": {PRIVATE_TO: owners}}}
            api.request("PATCH", f"{LOADED_IMAGES}/{stored['metadata']['name']}", change, content_type=MERGE)
        if not self.needs_file:
            return
        with Archive(path) as archive:
            found = archive.images()[0]
            spec: Document = {"source": upload_image(self._cluster, archive, found)}
        name = stored["metadata"]["name"] if stored else built_object_name(self.name)
        if stored is not None:
            api.request("PATCH", f"{LOADED_IMAGES}/{name}", {"spec": spec}, content_type=MERGE)
        else:
            blobs = [{"digest": each.digest, "sizeBytes": each.size_bytes} for each in found.parts]
            api.request("POST", LOADED_IMAGES, self._document(name, spec | {"names": [self.name], "blobs": blobs}))
        deadline = self._cluster.clock.monotonic_seconds() + _LOAD_SECONDS
        reports, failed = wait_for_nodes(self._cluster, name, [], deadline)
        problems = [f"{node} cannot load {self.name}: {why}" for node, why in failed.items()]
        if problems and not any(each["state"] == "Loaded" for each in reports):
            raise Failure(problems[0])
        printing.print_warnings(problems)

    def _document(self, name: str, spec: Document) -> Document:
        """An image that was loaded for all namespaces has no private layers, which other images could share."""
        notes = {key: text for key, text in self.image.annotations.items() if key in (DETAILS, PUBLIC_LAYERS)}
        annotations = {PUBLIC_LAYERS: str(len(spec["blobs"]) - 2), **notes, PRIVATE_TO: self._namespace}
        annotations[REQUESTED_AT] = self._cluster.clock.now().isoformat()
        metadata = {"name": name, "labels": {BUILD_LABEL: "true"}, "annotations": annotations}
        return {"apiVersion": "orchestr8.io/v1", "kind": "LoadedImage", "metadata": metadata, "spec": spec}


def _provides(stored: Document, name: str) -> bool:
    if (reference := parse(name)).digest:
        return reference.digest == _digest_of(stored)
    return reference.exact in stored_names(stored)


def _is_usable(stored: Document, namespace: str) -> bool:
    owners = annotations_of(stored).get(PRIVATE_TO)
    return owners is None or namespace in map(str.strip, owners.split(","))


def _digest_of(stored: Document) -> str:
    return str(stored["spec"]["blobs"][0]["digest"])


def _blob_name(blob: Document) -> str:
    return f"blobs/{blob['digest'].replace(':', '/')}"


def _read_blob(cluster: Cluster, blob: Document) -> Iterator[bytes]:
    digest, path = hashlib.sha256(), f"{IMAGES_PATH}/blobs/{blob['digest']}"
    for chunk in cluster.api.stream(path, "application/octet-stream", silent_seconds=IDLE_TIMEOUT_SECONDS):
        digest.update(chunk)
        yield chunk
    if f"sha256:{digest.hexdigest()}" != blob["digest"]:
        raise Unavailable(f"no node has sent the whole blob {blob['digest']}: see `orchestr8 image list`")


def _write_member(file: BinaryIO, name: str, size_bytes: int, chunks: Iterator[bytes]) -> None:
    entry = tarfile.TarInfo(name)
    entry.size = size_bytes
    file.write(entry.tobuf(tarfile.PAX_FORMAT))
    file.writelines(chunks)
    file.write(bytes(-size_bytes % tarfile.BLOCKSIZE))
