"""Build images from this machine's programs, and push them to the lab's registry."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Mapping
from pathlib import Path
from unittest import mock

from tests.cluster.lab import images
from tests.cluster.lab.inside import entered
from tests.cluster.lab.lab import REGISTRY, REGISTRY_HOST, Lab


def with_libraries(*programs: Path) -> dict[str, tuple[bytes, int]]:
    """Return the programs and their shared libraries as image files, at the same paths as on this machine."""
    listed = subprocess.run(["ldd", *programs], capture_output=True, text=True, check=True).stdout
    paths = [*programs, *map(Path, re.findall(r"(/\S+) \(0x", listed))]
    return {str(path).lstrip("/"): (path.read_bytes(), 0o755) for path in paths}


def push_on_busybox(lab: Lab, name: str, files: Mapping[str, tuple[bytes, int]]) -> str:
    """Push busybox with these files as an additional layer, and return the image's name."""
    return push(lab, images.stack(name, "1", images.busybox(), [files]))


def push(lab: Lab, image: images.Image) -> str:
    """Push an image, and return its name."""
    registry = REGISTRY.replace("registry.lab", lab[REGISTRY_HOST].ip)
    with entered(lab.segment), mock.patch.dict(os.environ, no_proxy="*"):
        images.push(image, registry)
    return f"{REGISTRY}/{image.name}:{image.tag}"
