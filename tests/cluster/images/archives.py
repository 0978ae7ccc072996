"""Write the lab's images in the two `podman save` formats that `orchestr8 image load` reads."""

from __future__ import annotations

import gzip
import io
import json
import tarfile
from pathlib import Path

from tests.cluster.lab.images import Image


def oci(path: Path, image: Image, name: str) -> int:
    """Write an OCI archive, and return the total size of its blobs in bytes."""
    descriptor = {
        "mediaType": json.loads(image.manifest)["mediaType"],
        "digest": image.digest,
        "size": len(image.manifest),
        "annotations": {"org.opencontainers.image.ref.name": name},
    }
    files = {f"blobs/{digest.replace(':', '/')}": blob for digest, blob in image.blobs.items()}
    files[f"blobs/{image.digest.replace(':', '/')}"] = image.manifest
    blob_bytes = sum(map(len, files.values()))
    files["oci-layout"] = b'{"imageLayoutVersion":"1.0.0"}'
    files["index.json"] = json.dumps({"schemaVersion": 2, "manifests": [descriptor]}).encode()
    _write(path, files)
    return blob_bytes


def docker(path: Path, image: Image, name: str) -> None:
    manifest = json.loads(image.manifest)
    layers = {
        f"{i}/layer.tar": gzip.decompress(image.blobs[layer["digest"]]) for i, layer in enumerate(manifest["layers"])
    }
    listed = [{"Config": "config.json", "RepoTags": [name], "Layers": list(layers)}]
    config = image.blobs[manifest["config"]["digest"]]
    _write(path, {**layers, "config.json": config, "manifest.json": json.dumps(listed).encode()})


def _write(path: Path, files: dict[str, bytes]) -> None:
    with tarfile.open(path, "w") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
