"""Garbage-collects unused images and applies the cluster's registry settings.

Only images that this agent pulled (pull_records.py) are removed. They are removed by name and never by force, so the
runtime protects any image that a container uses, even a container that orchestr8 did not create.
"""

from __future__ import annotations

from collections.abc import Sequence

import trio

from orchestr8.api.cluster.image_settings import RegistrySettings
from orchestr8.error_boundary import run_with_restarts
from orchestr8.logs import get_logger
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.images import pull_records, registries
from orchestr8.worker.agent.images.manager import ImageManager
from orchestr8.worker.runtime.base import RuntimeFailed, RuntimeUnavailable

FILE = "images"
CHECK_SECONDS = 60.0
_PAUSE_SECONDS = 5.0


class ImageGarbageCollector:
    """Removes unused images and applies the registry settings."""

    def __init__(self, context: AgentContext, images: ImageManager) -> None:
        self._context = context
        self._images = images
        self._applied_registries: Sequence[RegistrySettings] | None = None
        self._thresholds = context.assignments().settings().spec.images
        self._settings_changed = Wakeup()
        self._listed: set[str] = set()

    async def load_records(self) -> None:
        """Load the pull records that a previous run of the agent saved."""
        self._images.records = pull_records.load(await self._context.host.load(FILE))

    def settings_changed(self) -> None:
        self._settings_changed.set()
        thresholds = self._context.assignments().settings().spec.images
        if thresholds != self._thresholds:
            self._thresholds = thresholds
            self._images.collect_now.set()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        async with trio.open_nursery() as nursery:
            await nursery.start(self._images.shared_pulls.run)
            task_status.started()
            nursery.start_soon(run_with_restarts, "the registry settings", self._apply_registry_settings)
            nursery.start_soon(run_with_restarts, "saving the pull records", self._save_records)
            nursery.start_soon(run_with_restarts, "image garbage collection", self._collect_periodically)

    async def free(self, needed_bytes: int) -> int:
        """Remove ``needed_bytes`` of unused images to relieve disk pressure, regardless of the thresholds.

        Return the size of the removed images. Runtime errors propagate.
        """
        if not self._context.assignments().revision:  # manually loaded images are not known yet
            return 0
        return await self.collect(needed_bytes)

    async def collect(self, needed_bytes: int = 0) -> int:
        """Remove images until the low threshold and ``needed_bytes`` are met. Runtime errors propagate.

        Return the size of the removed images. The change in disk usage is no substitute, because other processes write
        and delete files at the same time.
        """
        context, now = self._context, self._context.clock.now().timestamp()
        images = await context.runtime.images.list()
        changed = self._images.records.after_listing(images, now)
        if changed != self._images.records:
            self._images.records = changed
            self._images.changed.set()
        settings = context.assignments().settings().spec.images
        disk = await context.runtime.images.disk()
        loaded = {name for image in context.assignments().loaded_images() for name in image.spec.normalized_names}
        removable = [image for image in images if loaded.isdisjoint(image.names)]
        unused, missing_bytes = pull_records.images_to_remove(changed, removable, settings, disk, now, needed_bytes)
        removed_bytes = 0
        for victim in unused:
            if self._images.records.wanted_since(victim.names, now):  # a pod has requested it since the listing
                continue
            removed = [await context.runtime.images.remove(name) for name in victim.names]
            if all(removed):
                removed_bytes += victim.size_bytes
                get_logger().info("removed an image", names=victim.names, size_bytes=victim.size_bytes, why=victim.why)
        listed_before = self._listed
        self._listed = {name for image in images for name in image.names}
        if unused or listed_before - self._listed:  # another program may have removed images
            self._images.forget_all()
        if missing_bytes and not needed_bytes:
            percent = 100 * disk.used_bytes // max(1, disk.capacity_bytes)
            why = "the remaining pulled images are in use, were used recently, or were also tagged or loaded by hand"
            if sum(image.id in changed.images for image in images) == len(unused):
                why = "the node has no pulled image to remove"
            message = (
                f"The image file system is {percent} % full (threshold {settings.high_threshold_percent} %); "
                f"{missing_bytes} more bytes must be freed, but {why}: see `orchestr8 status`"
            )
            context.outbox.node_warning(context.settings.node_name, "FreeDiskSpaceFailed", message)
        return removed_bytes

    async def _collect_periodically(self) -> None:
        images, has_failed = self._images, False
        while True:
            try:
                if self._context.assignments().revision:  # the settings and loaded images must be known first
                    await self.collect()
                has_failed = False
            except (RuntimeUnavailable, RuntimeFailed) as error:
                get_logger().warning("image garbage collection failed", why=error.message)
                if not has_failed:  # retry once without the long wait: Podman fails to list images during a removal
                    images.collect_now.set()
                has_failed = True
            await trio.sleep(_PAUSE_SECONDS)
            with trio.move_on_after(CHECK_SECONDS - _PAUSE_SECONDS):
                await images.collect_now.wait()

    async def _apply_registry_settings(self) -> None:
        while True:
            settings = self._context.assignments().settings().spec.registries
            if settings != self._applied_registries:
                try:
                    await self._context.runtime.images.trust(registries.trust(settings))
                    self._applied_registries = settings
                except (RuntimeFailed, RuntimeUnavailable, OSError) as error:
                    get_logger().error("failed to apply the registry settings", why=str(error))
                    self._images.release_pulls(settings)  # most pulls do not depend on the settings
                    await trio.sleep(_PAUSE_SECONDS)
                    continue
            self._images.release_pulls(settings)
            await self._settings_changed.wait()

    async def _save_records(self) -> None:
        images = self._images
        while True:
            await images.changed.wait()
            try:
                await self._context.host.save(FILE, pull_records.dump(images.records))
            except VolumeFailed as error:
                get_logger().error("failed to save the image pull records", why=error.message)
                images.changed.set()
                await trio.sleep(_PAUSE_SECONDS)
