"""Measures what holds the space of a disk. Blocking."""

from __future__ import annotations

import contextlib
from pathlib import Path

from orchestr8.release.versions import DIRECTORY as VERSIONS
from orchestr8.util.trees import BLOCK_BYTES, disk_bytes
from orchestr8.worker.agent.host.blobs import BLOB_DIRECTORY
from orchestr8.worker.agent.host.volumes.disks.space_guard import RESERVE

IMAGES = "images and containers"
VOLUMES = "volumes"
TRASH = "the volume trash"
OWN_FILES = "orchestr8's own files"


def measure_holders(disk: Path, state: Path, volumes: Path, image_dir: str) -> tuple[str, dict[str, int]]:
    """Return the mount point of ``disk``, and the bytes of each kind of our files on it. Raises OSError."""
    names = {state / BLOB_DIRECTORY: IMAGES, state / "pods": "pods' temporary files", state / "deleted-logs": "logs"}
    places = {each: names.get(each, OWN_FILES) for each in state.iterdir() if each != volumes}
    kinds = {".trash": TRASH, RESERVE: "the reserve for volumes"}
    places |= {each: kinds.get(each.name, VOLUMES) for each in volumes.glob("*")}
    places |= {state.with_name("master"): OWN_FILES, VERSIONS: OWN_FILES, Path("/var/log/pods"): "logs"}
    # Podman bind-mounts its directory of layers, and a walk does not enter mounts.
    places |= dict.fromkeys(Path(image_dir).glob("*") if image_dir else (), IMAGES)
    sizes = dict.fromkeys(places.values(), 0)
    for path, name in places.items():
        with contextlib.suppress(FileNotFoundError):
            if (status := path.stat()).st_dev == disk.stat().st_dev:
                own_bytes = status.st_blocks * BLOCK_BYTES
                sizes[name] += disk_bytes(path, files_max=None, shares_links=True) if path.is_dir() else own_bytes
    disk = disk.resolve()
    return str(next(each for each in (disk, *disk.parents) if each.is_mount())), sizes
