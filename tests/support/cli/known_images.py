"""Images that a master can release although it has no node to inspect them."""

from __future__ import annotations

import json

from orchestr8.api.images.builds import DETAILS
from orchestr8.api.images.loaded_image import GROUP
from tests.support.cli.fixtures import Cli


def record_images(cli: Cli, *names: str) -> None:
    """Record the images as a build does, without a port or a VOLUME."""
    blobs = [{"digest": f"sha256:{each * 64}", "sizeBytes": 1} for each in "abc"]
    metadata = {"name": "known", "annotations": {DETAILS: json.dumps({"architecture": ""})}}
    spec = {"names": [f"docker.io/library/{each}" for each in names], "blobs": blobs, "source": "w1"}
    image = {"apiVersion": f"{GROUP}/v1", "kind": "LoadedImage", "metadata": metadata, "spec": spec}
    (file := cli.home / "images.json").write_text(json.dumps(image))
    cli.ok(f"apply -f {file}")
