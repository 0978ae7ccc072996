"""The files of builds: each namespace has a layer cache, and a workspace while it builds. Blocking."""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections.abc import Collection
from pathlib import Path

from orchestr8 import limits
from orchestr8.api.images.builds import BuildResult, read_details
from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.util.file_systems import fit_to_disk
from orchestr8.util.trees import disk_bytes, remove_tree
from orchestr8.worker.agent.host.blobs import BLOB_DIRECTORY, DirectoryBlobStore
from orchestr8.worker.agent.node.builds.contexts import BuildContexts, unpack_context
from orchestr8.worker.agent.node.builds.output import read_image
from orchestr8.worker.runtime.builder import BUILD_CACHES, BUILD_SCRATCH, BuildJob, name_for

_DELETED = ".deleted"
_WORKSPACE = "workspace"


class BuildFiles:
    """The build directories below the worker's state directory. Methods raise OSError.

    The builder can write to its workspace and to its cache, so nothing in them is trusted once it has started.
    """

    def __init__(self, state: Path) -> None:
        self.contexts = BuildContexts(state / "build-contexts")
        self.blobs = DirectoryBlobStore(state / BLOB_DIRECTORY)
        self._directory = state / "builds"
        self._caches = self._directory / "caches"  # a link, through which pruning needs no running Podman
        self._linking = threading.Lock()

    def workspace(self, namespace: str) -> Path:
        return self._directory / name_for(_WORKSPACE, namespace)

    def layers(self, namespace: str) -> Path:
        return self.workspace(namespace) / "layers"

    def list_workspaces(self) -> set[str]:
        """Return the namespaces that have a workspace."""
        paths = [*self._directory.glob(f"{_WORKSPACE}*"), *self._caches.resolve().parent.glob(f"{BUILD_SCRATCH}*")]
        return {each.name.removeprefix(BUILD_SCRATCH).partition("-")[2] for each in paths}

    def prepare(self, namespace: str, image_directory: str, context: Path, usable_layers: Collection[str]) -> Path:
        """Return the builder's workspace, which is beside the caches and holds the context. Raises BadRequest."""
        self.remove_workspace(namespace)
        private, layers = Path(image_directory, name_for(BUILD_SCRATCH, namespace), "private"), self.layers(namespace)
        for directory in (layers.parent, layers, private.parent, private, private / "work"):
            directory.mkdir(mode=0o700)
        private.parent.chmod(0o711)  # the root user of a user namespace must reach the builder's root in there
        unpack_context(context, private / "work/context")
        self.blobs.link_into(layers, usable_layers)
        return private / "work"

    def open_cache(self, image_directory: str, name: str) -> Path:
        """Return a cache. It is kept with Podman's images, whose file system is known to support layers.

        ``name`` is the namespace, optionally followed by an underscore and more.
        """
        cache = Path(image_directory, BUILD_CACHES, name)
        cache.parent.mkdir(mode=0o700, exist_ok=True)
        cache.mkdir(exist_ok=True)
        self._directory.mkdir(exist_ok=True)
        with self._linking:
            if self._caches.resolve() != cache.parent.resolve():  # other builds may be using the link
                self._caches.unlink(missing_ok=True)
                self._caches.symlink_to(cache.parent)
        return cache

    def used_bytes(self, job: BuildJob) -> int:
        return sum(disk_bytes(each, files_max=None) for each in (job.cache, job.scratch))

    def store_image(self, job: BuildJob, max_bytes: int) -> BuildResult:
        """Add the built image to the node's blobs. Raises BadRequest."""
        blobs, configuration = read_image(job.workspace, job.cache, job.layers, max_bytes)
        for blob in blobs:
            self.blobs.adopt(blob.digest, job.layers / self.blobs.path(blob.digest).name)
        details = read_details(configuration).completed_by(job.dockerfile.outline.details)
        return BuildResult(blobs=blobs, details=details)

    def remove_workspace(self, namespace: str) -> None:
        for cache in self._caches.glob("*"):
            if _namespace_of(cache) == namespace:
                _settle_cache(cache)
        if self._caches.exists():
            remove_tree(self._caches.resolve().with_name(name_for(BUILD_SCRATCH, namespace)))
        remove_tree(self.workspace(namespace))

    def remove_cache(self, cache: Path) -> None:
        remove_tree(cache.rename(cache.with_suffix(_DELETED)))  # a crash must not leave half a cache in use

    def prune(self, keep_bytes: int, building: Collection[str]) -> int:
        """Remove stale caches, and the least recently used ones above ``keep_bytes``. Return the bytes freed.

        The caches of the namespaces in ``building`` are neither touched nor counted.
        """
        idle = []
        freed = 0
        keep_bytes = fit_to_disk(keep_bytes, limits.BUILD_CACHE_PERCENT, self._caches)
        for cache in [each for each in self._caches.glob("*") if _namespace_of(each) not in building]:
            if cache.suffix == _DELETED:
                remove_tree(cache)
            else:
                _settle_cache(cache)
                idle.append(cache)
        for cache in sorted(idle, key=lambda each: each.stat().st_mtime, reverse=True):
            size = disk_bytes(cache, files_max=None)
            if size <= keep_bytes and time.time() - cache.stat().st_mtime < limits.BUILD_CACHE_SECONDS:
                keep_bytes -= size
                continue
            self.remove_cache(cache)
            freed += size
        return freed

    def remove_oldest_cache(self, building: Collection[str]) -> bool:
        idle = [each for each in self._caches.glob("*") if _namespace_of(each) not in building]
        if idle:
            self.remove_cache(min(idle, key=lambda each: each.stat().st_mtime))
        return bool(idle)

    def remove_caches(self) -> None:
        if self._caches.exists():
            for scratch in self._caches.resolve().parent.glob(f"{BUILD_SCRATCH}*"):
                remove_tree(scratch)
            remove_tree(self._caches.resolve())


def _namespace_of(cache: Path) -> str:
    return cache.stem.partition("_")[0]


def _settle_cache(cache: Path) -> None:
    """Undo what a builder must not leave in its cache. The builder must have ended."""
    _remove_secrets(cache)
    if cache.stat().st_mtime > time.time():  # such a cache would never expire
        os.utime(cache)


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
