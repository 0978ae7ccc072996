"""Brings images to the node, for all its pods.

Pods that want the same image with the same pull secrets share one pull, which ends early only when the last of them is
gone. Back-off belongs to the pod (pods/backoff.py); here a failure is only reported. A pull has no deadline of its own
but must get on: when nothing comes for ``pullProgressDeadlineSeconds`` it is given up.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Iterator, Sequence
from typing import Literal

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.config import Secret
from orchestr8.api.images.names import Reference, complete, parse
from orchestr8.clock import Clock
from orchestr8.errors import Orchestr8Error
from orchestr8.wakeup import Wakeup
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.images import pull_records, registries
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
_PIECE_BYTES = 256 * 1024
_LOOK_SECONDS = 0.5

MakeOwnImage = Callable[
    [str], Awaitable[bytes | None]
]  # the archive of an image that nodes make themselves; None: not one


class ImageNeverPulled(Orchestr8Error):
    """Raised when the policy forbids to pull and the image is not here; shown as ErrImageNeverPull."""

    code = "ImageNeverPulled"


class ImageManager:
    """Brings images to the node. ``assignments()``: as accepted last, for the settings and the secrets that they name.
    ``own(image)``: the archive of an image that the host makes itself."""

    def __init__(
        self, store: ImageStore, assignments: Callable[[], Assignments], clock: Clock, own: MakeOwnImage
    ) -> None:
        self.records = pull_records.PullRecords()
        self.changed = Wakeup()  # set when the records change; garbage_collection.py saves them
        self.look_now = Wakeup()  # set when a pull found no space; garbage_collection.py collects at once
        self.shared_pulls = SharedPulls()
        self._store = store
        self._assignments = assignments
        self._clock = clock
        self._make_own = own
        self._cached: dict[str, Image] = {}
        self._unrecorded: set[str] = set()
        self._locks: dict[str, trio.Lock] = {}
        self._building = trio.Lock()
        self._limiter = trio.CapacityLimiter(1)

    async def ensure(
        self, image: str, policy: str, secrets: Sequence[Secret], *, had_it: bool
    ) -> Literal["here", "missing"]:
        """Return whether the image is here for a pod with these pull secrets, or ``missing`` and must be pulled.

        ``had_it``: the pod has run the image on this node, and needs no secret to go on, as after a boot without
        masters. Raises InvalidImageName, ImageNeverPulled, and what ``find`` raises.
        """
        reference = parse(image)
        if policy == "Always":
            return "missing"
        found = await self.look(image)
        if found is not None and (had_it or self._admits(found, reference, secrets)):
            self._keep_records(self.records.touched(reference.exact, self._now()))
            return "here"
        if policy == "Never":
            if found is None and await self._load_own_image(image):
                return "here"
            raise ImageNeverPulled(f'Container image "{image}" is not present with pull policy of Never')
        return "missing"

    async def pull(self, image: str, policy: str, secrets: Sequence[Secret], tell: OnPullProgress) -> PullResult:
        """Pull an image. ``secrets``: the pod's pull secrets. Raises InvalidImageName, ImagePullFailed."""
        reference = parse(image)
        asks = self._pull_sources(reference, secrets)

        async def work(tell: OnPullProgress) -> PullResult:
            return await self._pull_in_turn(reference, policy, secrets, asks, tell)

        return await self.shared_pulls.join((reference.exact, policy == "Always", asks), work, tell)

    async def look(self, image: str) -> Image | None:
        """Return what a container of this image would be made of now."""
        reference, cached = complete(image), self._cached
        image_here = cached.get(reference) or await self._store.find(reference)
        if image_here is not None:
            cached[reference] = image_here  # has no effect if the cache was replaced meanwhile
        return image_here

    def forget(self, image: str) -> None:
        """Look for the image again next time, since the runtime says that it is not here after all."""
        self._cached = {name: cached for name, cached in self._cached.items() if name != complete(image)}

    def forget_all(self) -> None:
        """Look for every image again, since images have been removed or replaced."""
        self._cached = {}

    # -- inside ---------------------------------------------------------------------------------------

    async def _load_own_image(self, image: str) -> bool:
        """Make an image that nodes make themselves. Return whether it is one, and is here now."""
        async with self._building:  # the replicas of a workload all ask at once, and one build serves them all
            return await self.look(image) is not None or await self._build_own_image(image)

    async def _build_own_image(self, image: str) -> bool:
        try:
            archive = await self._make_own(complete(image))
        except VolumeFailed as error:
            raise ImageNeverPulled(error.message) from error
        if archive is None:
            return False

        async def pieces() -> AsyncIterator[bytes]:
            for at in range(0, len(archive), _PIECE_BYTES):
                yield archive[at : at + _PIECE_BYTES]

        await self._store.load(pieces())
        return await self.look(image) is not None

    def _admits(self, image: Image, reference: Reference, secrets: Sequence[Secret]) -> bool:
        """Return whether a pod with these pull secrets may use an image that is here without asking its registry."""
        if reference.exact in self._unrecorded:
            return False
        admitted = self.records.admits(image, reference.name, [registries.secret_id(each) for each in secrets])
        return admitted or self._is_loaded(reference)

    def _is_loaded(self, reference: Reference) -> bool:
        return any(reference.exact in image.spec.normalized_names for image in self._assignments().loaded_images())

    def _pull_sources(self, reference: Reference, secrets: Sequence[Secret]) -> tuple[PullSource, ...]:
        assignments = self._assignments()
        return registries.pull_sources(reference, secrets, assignments.settings().spec.registries, assignments.secret)

    async def _pull_in_turn(
        self,
        reference: Reference,
        policy: str,
        secrets: Sequence[Secret],
        asks: Sequence[PullSource],
        tell: OnPullProgress,
    ) -> PullResult:
        if policy != "Always" and (image := await self._from_other_nodes(reference)) is not None:
            return PullResult(image=image, seconds=0.0)
        lock = self._locks.setdefault(reference.exact, trio.Lock())
        self._limiter.total_tokens = self._assignments().settings().spec.images.parallel_pulls
        try:
            async with lock, self._limiter:
                image = await self._store.find(reference.exact)
                began = self._clock.monotonic_seconds()
                if image is None or policy == "Always" or not self._admits(image, reference, secrets):
                    with self._until_recorded(reference) if image is None else contextlib.nullcontext():
                        image = await self._pull_anywhere(reference, asks, image, tell)
                self._cached[reference.exact] = image
                return PullResult(image=image, seconds=self._clock.monotonic_seconds() - began)
        except ImagePullFailed as error:
            if "no space left" in error.message:
                self.look_now.set()
            raise
        finally:
            if not lock.locked():
                self._locks.pop(reference.exact, None)

    @contextlib.contextmanager
    def _until_recorded(self, reference: Reference) -> Iterator[None]:
        """Give the image to no other pod in this block: the runtime has it before we know whose it is."""
        self._unrecorded.add(reference.exact)
        try:
            yield
        finally:
            self._unrecorded.discard(reference.exact)

    async def _from_other_nodes(self, reference: Reference) -> Image | None:
        """Wait for an image that was loaded by hand and is on its way (loaded_images.py): no registry may know it.
        Return None when it is no such image, or does not come."""
        assignments = self._assignments()
        if not self._is_loaded(reference):
            return None
        with trio.move_on_after(assignments.settings().spec.images.pull_progress_deadline_seconds):
            while (loaded := await self._store.find(reference.exact)) is None:  # noqa: ASYNC110 - Podman tells nobody
                await trio.sleep(_LOOK_SECONDS)
            self._cached[reference.exact] = loaded
            return loaded
        return None

    async def _pull_anywhere(
        self, reference: Reference, asks: Sequence[PullSource], known: Image | None, tell: OnPullProgress
    ) -> Image:
        """Ask one source after the other. ``known``: the image that has this name on the node now."""
        before = {image.id for image in await self._store.list()}
        problems: list[str] = []
        for name, login, secrets in asks:
            pull_name = f"{name}@{reference.digest}" if reference.digest else f"{name}:{reference.tag}"
            try:
                pulled = await self._pull_once(pull_name, login, tell)
            except ImagePullFailed as error:
                problems.append(error.message)
                continue
            # What every pod could use before stays so, whoever pulls it again.
            if known is None or known.id != pulled.id or not self.records.admits(known, reference.name, ()):
                self._keep_records(self.records.opened_by(pulled, reference.name, secrets, self._now()))
            own = await self._under_own_name(reference, name, pull_name)
            self._keep_records(self.records.with_pulled(pulled, own, before, self._now()))
            return await self._store.find(reference.exact) or pulled
        raise ImagePullFailed("; ".join(dict.fromkeys(problems)))

    async def _pull_once(self, pull_name: str, login: PullCredentials | None, tell: OnPullProgress) -> Image:
        patience = self._assignments().settings().spec.images.pull_progress_deadline_seconds
        last = PullProgress()

        def heard(progress: PullProgress) -> None:
            nonlocal last
            last = progress
            # Unpacking reports no progress for long, and no registry is to blame for that.
            scope.deadline = trio.current_time() + (patience if progress.downloading else limits.IMAGE_UNPACK_SECONDS)
            tell(progress)

        with trio.CancelScope(deadline=trio.current_time() + patience) as scope:
            return await self._store.pull(pull_name, login=login, tell=heard)
        got = f", got {last.text()}" if last.text() else ""
        raise ImagePullFailed(f"cannot pull {pull_name}: the registry sent nothing for {patience} s{got}")

    async def _under_own_name(self, reference: Reference, name: str, pull_name: str) -> str:
        """Return the name by which the image is here now. What a mirror brought is named as if its own registry had."""
        if name == reference.name:
            return reference.exact
        tag = reference.tag if not reference.digest else f"sha256-{reference.digest.partition(':')[2][:_TAG_CHARS]}"
        try:
            await self._store.tag(pull_name, reference.name, tag)
            await self._store.remove(pull_name)
        except RuntimeFailed as error:
            raise ImagePullFailed(f"cannot name what {name} has sent: {error.message}") from error
        return f"{reference.name}:{tag}"

    def _keep_records(self, changed: pull_records.PullRecords) -> None:
        if changed != self.records:
            self.records = changed
            self.changed.set()

    def _now(self) -> float:
        return self._clock.now().timestamp()


class PullResult(msgspec.Struct, frozen=True, kw_only=True):
    """Holds a pulled image. ``seconds`` is how long the pull itself took, without waiting for its turn."""

    image: Image
    seconds: float


Work = Callable[[OnPullProgress], Awaitable[PullResult]]


class SharedPulls:
    """Shares each pull that is under way among those who want it. ``run`` must run for any pull to go on."""

    def __init__(self) -> None:
        self._pulls: dict[Hashable, _SharedPull] = {}
        self._nursery: trio.Nursery | None = None

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            task_status.started()
            await trio.sleep_forever()

    async def join(self, key: Hashable, work: Work, tell: OnPullProgress) -> PullResult:
        """Return the result of ``work``, which is begun unless a pull with this key is under way. Raises what it
        raises."""
        assert self._nursery is not None  # the agent starts ``run`` before any pod
        shared = self._pulls.get(key)
        if shared is None:
            shared = self._pulls[key] = _SharedPull()
            self._nursery.start_soon(self._run_pull, key, shared, work)
        shared.listeners.append(tell)
        tell(shared.progress)
        try:
            await shared.finished.wait()
        finally:
            shared.listeners.remove(tell)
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
