"""The files of builds: the workspace of the current build, and a layer cache for each namespace. Blocking."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Collection
from pathlib import Path

from orchestr8 import limits
from orchestr8.api.images.builds import BuildResult, read_details
from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.util.trees import disk_bytes, remove_tree
from orchestr8.worker.agent.host.blobs import BLOB_DIRECTORY, DirectoryBlobStore
from orchestr8.worker.agent.node.builds.contexts import BuildContexts, unpack_context
from orchestr8.worker.agent.node.builds.output import read_image
from orchestr8.worker.runtime.builder import BUILD_CACHES, BUILD_SCRATCH, BuildJob

_DELETED = ".deleted"


class BuildFiles:
    """The build directories below the worker's state directory. Methods raise OSError.

    The builder can write to its workspace and to its cache, so nothing in them is trusted once it has started.
    """

    def __init__(self, state: Path) -> None:
        self.workspace = state / "builds/workspace"
        self.layers = self.workspace / "layers"
        self.contexts = BuildContexts(state / "build-contexts")
        self.blobs = DirectoryBlobStore(state / BLOB_DIRECTORY)
        self._caches = state / "builds/caches"  # a link, through which pruning needs no running Podman

    def prepare(self, image_directory: str, context: Path, usable_layers: Collection[str]) -> Path:
        """Return the builder's workspace, which is beside the caches and holds the context. Raises BadRequest."""
        self.remove_workspace()
        private = Path(image_directory, BUILD_SCRATCH, "private")
        for directory in (self.workspace, self.layers, private.parent, private, private / "work"):
            directory.mkdir(mode=0o700)
        private.parent.chmod(0o711)  # the root user of a user namespace must reach the builder's root in there
        unpack_context(context, private / "work/context")
        self.blobs.link_into(self.layers, usable_layers)
        return private / "work"

    def open_cache(self, image_directory: str, name: str) -> Path:
        """Return a cache. It is kept with Podman's images, whose file system is known to support layers."""
        cache = Path(image_directory, BUILD_CACHES, name)
        cache.parent.mkdir(mode=0o700, exist_ok=True)
        cache.mkdir(exist_ok=True)
        self._caches.parent.mkdir(exist_ok=True)
        self._caches.unlink(missing_ok=True)
        self._caches.symlink_to(cache.parent)
        return cache

    def used_bytes(self, job: BuildJob) -> int:
        return sum(disk_bytes(each, files_max=None) for each in (job.cache, job.scratch))

    def store_image(self, job: BuildJob, max_bytes: int) -> BuildResult:
        """Add the built image to the node's blobs. Raises BadRequest."""
        blobs, configuration = read_image(job.workspace, job.cache, self.layers, max_bytes)
        for blob in blobs:
            self.blobs.adopt(blob.digest, self.layers / self.blobs.path(blob.digest).name)
        details = read_details(configuration).completed_by(job.dockerfile.outline.details)
        return BuildResult(blobs=blobs, details=details)

    def remove_workspace(self) -> None:
        remove_tree(self.workspace)
        if self._caches.exists():
            remove_tree(self._caches.resolve().with_name(BUILD_SCRATCH))
        for cache in self._caches.glob("*"):
            _remove_secrets(cache)
            if cache.stat().st_mtime > time.time():  # such a cache would never expire
                os.utime(cache)

    def remove_cache(self, cache: Path) -> None:
        remove_tree(cache.rename(cache.with_suffix(_DELETED)))  # a crash must not leave half a cache in use

    def prune(self, keep_bytes: int) -> int:
        """Remove stale caches, and the least recently used ones above ``keep_bytes``. Return the bytes freed."""
        self.remove_workspace()
        for leftover in self._caches.glob(f"*{_DELETED}"):
            remove_tree(leftover)
        freed = 0
        for cache in sorted(self._caches.glob("*"), key=lambda each: each.stat().st_mtime, reverse=True):
            size = disk_bytes(cache, files_max=None)
            if size <= keep_bytes and time.time() - cache.stat().st_mtime < limits.BUILD_CACHE_SECONDS:
                keep_bytes -= size
                continue
            self.remove_cache(cache)
            freed += size
        return freed

    def remove_caches(self) -> None:
        if self._caches.exists():
            remove_tree(self._caches.resolve().with_name(BUILD_SCRATCH))
            remove_tree(self._caches.resolve())


def _remove_secrets(cache: Path) -> None:
    """Remove the copies of build secrets that a killed builder has left."""
    with (
        contextlib.suppress(OSError),
        ConfinedDirectory(cache) as top,
        top.subdirectory("store") as store,
        store.subdirectory("overlay-containers") as containers,
    ):
        for name in containers.names():
            with (
                contextlib.suppress(OSError),
                containers.subdirectory(name) as container,
                container.subdirectory("userdata") as data,
            ):
                remove_tree(f"/proc/self/fd/{data.descriptor}/secrets")
