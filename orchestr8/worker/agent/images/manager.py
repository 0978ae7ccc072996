"""Pulls images for all pods on the node.

Pods that need the same image with the same pull secrets share one pull, which is cancelled only when no pod is waiting
for it. This module only reports failures; backoff is per pod (pods/backoff.py). A pull has no overall timeout, but is
aborted after ``pullProgressDeadlineSeconds`` without progress. Namespaces take turns for the ``parallelPulls``.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Iterator, Sequence
from shlex import quote
from typing import Literal

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.cluster.image_settings import RegistrySettings
from orchestr8.api.core.configuration import Secret
from orchestr8.api.images.names import Reference, complete, parse
from orchestr8.error_boundary import raising
from orchestr8.errors import Orchestr8Error
from orchestr8.util.clock import Clock
from orchestr8.util.fair_limiter import FairLimiter
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.images import pull_records, registries
from orchestr8.worker.agent.images.private_images import ForeignImages
from orchestr8.worker.agent.images.registries import PullSource
from orchestr8.worker.runtime.base import RuntimeFailed
from orchestr8.worker.runtime.image_store import (
    Image,
    ImagePullFailed,
    ImageStore,
    OnPullProgress,
    PullCredentials,
    PullProgress,
)

_TAG_CHARS = 12
_CHUNK_BYTES = 256 * 1024
_POLL_SECONDS = 0.5
OVERFLOW_SECONDS = 60.0  # the longest that other namespaces' slow registries can delay a namespace's first pull

# Returns the archive of an image that nodes build locally, or None for any other image.
MakeOwnImage = Callable[[str], Awaitable[bytes | None]]


class ImageNeverPulled(Orchestr8Error):
    """Raised when the image is not present and the pull policy is Never. Shown as ErrImageNeverPull."""

    code = "ImageNeverPulled"


class ImageManager:
    """Makes images available on the node.

    ``assignments()`` supplies the settings and the Secrets that they refer to. ``own(image)`` returns the archive of an
    image that the host builds locally.
    """

    def __init__(
        self, store: ImageStore, assignments: Callable[[], Assignments], clock: Clock, own: MakeOwnImage
    ) -> None:
        self.records = pull_records.PullRecords()
        self.changed = Wakeup()  # set when the records change; garbage_collection.py saves them
        self.collect_now = Wakeup()  # set when a pull runs out of space, to trigger garbage collection
        self.shared_pulls = SharedPulls()
        self.private_names: set[str] = set()  # of the private images on this node; loaded_images.py maintains it
        self.on_missing: Callable[[str], None] = lambda _: None  # lets loaded_images.py restore a pruned image
        self._store = store
        self._assignments = assignments
        self._clock = clock
        self._build_archive = own
        self._cached: dict[str, Image] = {}
        self._unrecorded: set[str] = set()
        self._locks: dict[str, trio.Lock] = {}
        self._building = trio.Lock()
        self._limiter = FairLimiter(1, OVERFLOW_SECONDS)
        self._released_for: Sequence[RegistrySettings] | None = None
        self._released = trio.Event()

    async def ensure(
        self, image: str, policy: str, secrets: Sequence[Secret], namespace: str, *, had_it: bool
    ) -> Literal["here", "missing"]:
        """Return whether a pod with these pull secrets can use the local image or must pull it.

        ``had_it`` means that the pod has already run the image on this node. It then needs no secret, which matters
        after a reboot without masters. Raises InvalidImageName, ImageNeverPulled, ImagePullFailed and runtime errors.
        """
        reference = parse(image)
        if policy == "Always":
            return "missing"
        found = await self.find(image)
        if found is not None and (had_it or self._is_usable(found, reference, secrets)):
            if not had_it:
                await self._check_privacy(reference, namespace, found)
            self._update_records(self.records.touched(reference.exact, self._now()))
            return "here"
        if policy == "Never":
            if found is None and await self._load_own_image(image):
                return "here"
            raise ImageNeverPulled(f'Container image "{image}" is not present with pull policy of Never')
        return "missing"

    async def pull(
        self, image: str, policy: str, secrets: Sequence[Secret], on_progress: OnPullProgress, namespace: str
    ) -> PullResult:
        """Pull an image with the pod's pull secrets. Raises InvalidImageName or ImagePullFailed."""
        reference = parse(image)
        await self._check_privacy(reference, namespace)
        sources = self._pull_sources(reference, secrets)

        async def work(on_progress: OnPullProgress) -> PullResult:
            with raising(ImagePullFailed, "an image pull", image=image):
                return await self._pull_when_free(reference, policy, secrets, sources, on_progress, namespace)

        result = await self.shared_pulls.join((reference.exact, policy == "Always", sources), work, on_progress)
        await self._check_privacy(reference, namespace, result.image)
        return result

    async def find(self, image: str) -> Image | None:
        """Return the local image that this name currently resolves to."""
        reference, cached = complete(image), self._cached
        local = cached.get(reference) or await self._store.find(reference)
        if local is not None:
            cached[reference] = local  # no effect if the cache was replaced during the lookup
        else:
            self.on_missing(reference)
        return local

    def forget(self, image: str) -> None:
        """Drop an image from the cache after the runtime has reported it missing."""
        self._cached = {name: cached for name, cached in self._cached.items() if name != complete(image)}

    def forget_all(self) -> None:
        """Clear the cache after images were removed or replaced."""
        self._cached = {}

    def release_pulls(self, settings: Sequence[RegistrySettings]) -> None:
        """Let pulls start, because garbage_collection.py has applied these registry settings or has tried to."""
        self._released_for = settings
        self._released.set()
        self._released = trio.Event()

    # -- helpers --------------------------------------------------------------------------------------

    async def _check_privacy(self, reference: Reference, namespace: str, image: Image | None = None) -> None:
        """Raise ImagePullFailed if the name, or the image that it resolves to, belongs to other namespaces."""
        foreign = ForeignImages(self._assignments().loaded_images(), self.private_names, namespace)
        if reference.exact in foreign.names or (image is not None and foreign.hides(image, reference)):
            raise ImagePullFailed(
                f"image {reference.exact} is private to another namespace: build it in this one, or ask an "
                f"administrator to run `orchestr8 image share {quote(reference.exact)}`"
            )
        if image is None or not foreign.layers or self._is_loaded(reference):
            return
        # Podman does not download a layer that it has, so a registry need not have the layers that it names.
        if not foreign.layers.isdisjoint(await self._store.manifest_digests(image.id)):
            if not (reference.digest and foreign.is_loaded(image)):  # that would remove the private image itself
                with contextlib.suppress(RuntimeFailed):
                    await self._store.remove(reference.exact)
                self.forget_all()
            raise ImagePullFailed(f"image {reference.exact} has a layer that is private to another namespace")

    async def _wait_for_registry_settings(self) -> None:
        """Wait until the runtime has the current settings. A pull that started earlier could fail and back off."""
        while self._released_for != self._assignments().settings().spec.registries:
            await self._released.wait()

    async def _load_own_image(self, image: str) -> bool:
        """Build and load the image if nodes build it locally. Return whether it is now present."""
        async with self._building:  # a workload's replicas all arrive at once and share one build
            return await self.find(image) is not None or await self._build_own_image(image)

    async def _build_own_image(self, image: str) -> bool:
        try:
            archive = await self._build_archive(complete(image))
        except VolumeFailed as error:
            raise ImageNeverPulled(error.message) from error
        if archive is None:
            return False

        async def chunks() -> AsyncIterator[bytes]:
            for at in range(0, len(archive), _CHUNK_BYTES):
                yield archive[at : at + _CHUNK_BYTES]

        await self._store.load(chunks())
        return await self.find(image) is not None

    def _is_usable(self, image: Image, reference: Reference, secrets: Sequence[Secret]) -> bool:
        """Return whether a pod with these pull secrets may use a local image without contacting its registry."""
        if reference.exact in self._unrecorded:
            return False
        admitted = self.records.admits(image, reference.name, [registries.secret_id(each) for each in secrets])
        return admitted or self._is_loaded(reference)

    def _is_loaded(self, reference: Reference) -> bool:
        return any(reference.exact in image.spec.normalized_names for image in self._assignments().loaded_images())

    def _pull_sources(self, reference: Reference, secrets: Sequence[Secret]) -> tuple[PullSource, ...]:
        assignments = self._assignments()
        return registries.pull_sources(reference, secrets, assignments.settings().spec.registries, assignments.secret)

    async def _pull_when_free(
        self,
        reference: Reference,
        policy: str,
        secrets: Sequence[Secret],
        sources: Sequence[PullSource],
        on_progress: OnPullProgress,
        namespace: str,
    ) -> PullResult:
        if policy != "Always" and (image := await self._wait_for_loaded_image(reference)) is not None:
            return PullResult(image=image, seconds=0.0)
        lock = self._locks.setdefault(reference.exact, trio.Lock())
        self._limiter.resize(self._assignments().settings().spec.images.parallel_pulls)
        try:
            async with lock, self._limiter.slot(namespace):
                await self._wait_for_registry_settings()
                image = await self._store.find(reference.exact)
                started_at = self._clock.monotonic_seconds()
                if image is None or policy == "Always" or not self._is_usable(image, reference, secrets):
                    with self._until_recorded(reference) if image is None else contextlib.nullcontext():
                        image = await self._pull_from_sources(reference, sources, image, on_progress)
                self._cached[reference.exact] = image
                return PullResult(image=image, seconds=self._clock.monotonic_seconds() - started_at)
        except ImagePullFailed as error:
            if "no space left" in error.message:
                self.collect_now.set()
            raise
        finally:
            if not lock.locked():
                self._locks.pop(reference.exact, None)

    @contextlib.contextmanager
    def _until_recorded(self, reference: Reference) -> Iterator[None]:
        """Withhold the image from other pods during the block: the runtime has it before its owner is recorded."""
        self._unrecorded.add(reference.exact)
        try:
            yield
        finally:
            self._unrecorded.discard(reference.exact)

    async def _wait_for_loaded_image(self, reference: Reference) -> Image | None:
        """Wait for a manually loaded image that is being replicated (loaded_images.py) and may be in no registry.

        Return None if it is not such an image or does not arrive in time.
        """
        assignments = self._assignments()
        if not self._is_loaded(reference):
            return None
        with trio.move_on_after(assignments.settings().spec.images.pull_progress_deadline_seconds):
            while (loaded := await self._store.find(reference.exact)) is None:  # noqa: ASYNC110 - nothing to wait on
                await trio.sleep(_POLL_SECONDS)
            self._cached[reference.exact] = loaded
            return loaded
        return None

    async def _pull_from_sources(
        self, reference: Reference, sources: Sequence[PullSource], known: Image | None, on_progress: OnPullProgress
    ) -> Image:
        """Try each source in order. ``known`` is the local image that currently has this name."""
        before = {image.id for image in await self._store.list()}
        problems: list[str] = []
        for name, login, secrets in sources:
            pull_name = f"{name}@{reference.digest}" if reference.digest else f"{name}:{reference.tag}"
            try:
                pulled = await self._pull_once(pull_name, login, on_progress)
            except ImagePullFailed as error:
                problems.append(error.message)
                continue
            # An image that all pods could use stays public, even if a pod pulls it again with a secret.
            if known is None or known.id != pulled.id or not self.records.admits(known, reference.name, ()):
                self._update_records(self.records.opened_by(pulled, reference.name, secrets, self._now()))
            own = await self._retag_mirrored(reference, name, pull_name)
            self._update_records(self.records.with_pulled(pulled, own, before, self._now()))
            return await self._store.find(reference.exact) or pulled
        raise ImagePullFailed("; ".join(dict.fromkeys(problems)))

    async def _pull_once(self, pull_name: str, login: PullCredentials | None, on_progress: OnPullProgress) -> Image:
        timeout = self._assignments().settings().spec.images.pull_progress_deadline_seconds
        last = PullProgress()
        unpack_timeout = max(timeout, limits.IMAGE_UNPACK_SECONDS)

        def extend_deadline(progress: PullProgress) -> None:
            nonlocal last
            last = progress
            # Unpacking can go a long time without reporting progress, which is not the registry's fault.
            scope.deadline = trio.current_time() + (timeout if progress.downloading else unpack_timeout)
            on_progress(progress)

        with trio.CancelScope(deadline=trio.current_time() + timeout) as scope:
            return await self._store.pull(pull_name, login=login, on_progress=extend_deadline)
        if not last.downloading:
            raise ImagePullFailed(
                f"cannot pull {pull_name}: this node did not unpack it within {unpack_timeout} s. Check its disk, or "
                "raise spec.images.pullProgressDeadlineSeconds in the cluster settings above that"
            )
        downloaded = f" after {last.text()}" if last.text() else ""
        raise ImagePullFailed(f"cannot pull {pull_name}: the registry sent nothing for {timeout} s{downloaded}")

    async def _retag_mirrored(self, reference: Reference, name: str, pull_name: str) -> str:
        """Retag an image that came from a mirror with its original registry's name, and return its local name."""
        if name == reference.name:
            return reference.exact
        tag = reference.tag if not reference.digest else f"sha256-{reference.digest.partition(':')[2][:_TAG_CHARS]}"
        try:
            await self._store.tag(pull_name, reference.name, tag)
            await self._store.remove(pull_name)
        except RuntimeFailed as error:
            raise ImagePullFailed(f"cannot tag the image pulled from {name}: {error.message}") from error
        return f"{reference.name}:{tag}"

    def _update_records(self, changed: pull_records.PullRecords) -> None:
        if changed != self.records:
            self.records = changed
            self.changed.set()

    def _now(self) -> float:
        return self._clock.now().timestamp()


class PullResult(msgspec.Struct, frozen=True, kw_only=True):
    """A pulled image. ``seconds`` is the duration of the pull, excluding time spent queued."""

    image: Image
    seconds: float


Work = Callable[[OnPullProgress], Awaitable[PullResult]]


class SharedPulls:
    """Deduplicates concurrent pulls. Pulls make progress only while ``run`` is running."""

    def __init__(self) -> None:
        self._pulls: dict[Hashable, _SharedPull] = {}
        self._nursery: trio.Nursery | None = None

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            task_status.started()
            await trio.sleep_forever()

    async def join(self, key: Hashable, work: Work, on_progress: OnPullProgress) -> PullResult:
        """Return the result of ``work``, starting it unless a pull with this key is in progress. Errors propagate."""
        assert self._nursery is not None  # the agent starts ``run`` before any pod
        shared = self._pulls.get(key)
        if shared is None:
            shared = self._pulls[key] = _SharedPull()
            self._nursery.start_soon(self._run_pull, key, shared, work)
        shared.listeners.append(on_progress)
        on_progress(shared.progress)
        try:
            await shared.finished.wait()
        finally:
            shared.listeners.remove(on_progress)
            if not shared.listeners and not shared.finished.is_set():
                shared.scope.cancel()
                self._pulls.pop(key, None)
        if shared.error is not None:
            raise type(shared.error)(shared.error.message)
        assert shared.outcome is not None
        return shared.outcome

    async def _run_pull(self, key: Hashable, shared: _SharedPull, work: Work) -> None:
        with shared.scope:
            try:
                shared.outcome = await work(shared.record)
            except Orchestr8Error as error:
                shared.error = error
            shared.finished.set()
            if self._pulls.get(key) is shared:
                del self._pulls[key]


class _SharedPull:
    def __init__(self) -> None:
        self.scope = trio.CancelScope()
        self.finished = trio.Event()
        self.listeners: list[OnPullProgress] = []
        self.progress = PullProgress()
        self.outcome: PullResult | None = None
        self.error: Orchestr8Error | None = None

    def record(self, progress: PullProgress) -> None:
        self.progress = progress
        for listener in self.listeners:
            listener(progress)
