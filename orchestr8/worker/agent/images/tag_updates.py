"""Resolves the image tags of this node's pods at their registries, if ClusterSettings enable it or the leader asks.

The node makes the requests because it has the pull secrets, the mirrors and network access to the registry. It only
reports the digests. The masters compare them with the running images, and nothing is pulled or restarted.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import chain

import msgspec
import trio

from orchestr8.api.cluster.image_settings import NewestImage, RegistrySettings
from orchestr8.api.core.configuration import Secret
from orchestr8.api.images.names import InvalidImageName, Reference, parse
from orchestr8.api.pods.pod import Pod
from orchestr8.applications.update_labels import LABELS
from orchestr8.error_boundary import raising
from orchestr8.rpc.methods import ReplyStream
from orchestr8.rpc.methods.workers import IMAGES_RESOLVE, TagAnswer, TagLookup
from orchestr8.rpc.service import RpcService
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.images.registries import PullSource, pull_sources, trust
from orchestr8.worker.runtime.image_store import Image, ImagePullFailed, ImageStore

CHECK_SECONDS = 6 * 3600.0
RETRY_SECONDS = 900.0
_TIMEOUT_SECONDS = 90.0
_TAGS_MAX = 200
_ERROR_CHARS, _LABEL_CHARS = 200, 20


class NewestImages:
    """Resolves each tag when a pod first uses it, when the registry settings change, and every six hours.

    The caller sets ``changed`` whenever the assignments change.
    """

    def __init__(
        self, store: ImageStore, assignments: Callable[[], Assignments], on_change: Callable[[], None]
    ) -> None:
        self.changed = Wakeup()
        self.service = RpcService(IMAGES_RESOLVE.streamed_by(self._serve))
        self._store = store
        self._assignments = assignments
        self._on_change = on_change
        self._known: dict[Reference, tuple[float, NewestImage]] = {}  # time of the next check, and the last result

    def report(self, local_images: Sequence[Image]) -> tuple[NewestImage, ...]:
        return tuple(_with_local_digest(each, local_images) for _, each in self._known.values())

    async def _serve(self, request: TagLookup, stream: ReplyStream[TagAnswer]) -> None:
        if pod := self._assignments().pods().get(request.pod_uid):
            newest = await resolve_with(
                self._store, self._assignments(), self._assignments().pull_secrets(pod), request.image
            )
            fields = msgspec.structs.asdict(_with_local_digest(newest, await self._store.list()))
            await stream.send(TagAnswer(**fields, labels=await self._update_labels(pod, request.image)))
        elif request.pull_secrets is not None:
            secrets = [msgspec.json.decode(each, type=Secret) for each in request.pull_secrets]
            newest = await resolve_with(self._store, self._assignments(), secrets, request.image)
            await stream.send(TagAnswer(**msgspec.structs.asdict(_with_local_digest(newest, await self._store.list()))))

    async def _update_labels(self, pod: Pod, tag: str) -> dict[str, str]:
        """Return the labels of the pod's image that control updates. The node may have a mirror's name for it."""
        names = {each.name for each in pod.spec.containers if (each.image or "").partition("@")[0] == tag}
        references = [each.image_id for each in pod.status.container_statuses if each.name in names]
        references += (parse(each.image or "").exact for each in pod.spec.containers if each.name in names)
        for reference in filter(None, references):
            if image := await self._store.find(reference):
                return {name: text[:_LABEL_CHARS] for name, text in image.labels if name in LABELS}
        return {}

    async def run(self) -> None:
        registries: tuple[RegistrySettings, ...] = ()
        while True:
            wanted = tags_to_check(self._assignments())
            if registries != (registries := self._assignments().settings().spec.registries):
                self._known = {reference: (0.0, result) for reference, (_, result) in self._known.items()}
            for gone in self._known.keys() - wanted.keys():
                del self._known[gone]
                self._on_change()
            for reference, sources in wanted.items():
                if reference not in self._known or self._known[reference][0] <= trio.current_time():
                    result = await _resolve(self._store, self._assignments(), reference, sources)
                    due_at = trio.current_time() + (RETRY_SECONDS if result.error else CHECK_SECONDS)
                    self._known[reference] = (due_at, result)
                    self._on_change()
            with trio.move_on_at(min((due_at for due_at, _ in self._known.values()), default=float("inf"))):
                await self.changed.wait()


async def resolve_with(store: ImageStore, known: Assignments, secrets: Sequence[Secret], image: str) -> NewestImage:
    sources = pull_sources(parse(image), secrets, known.settings().spec.registries, known.secret)
    return await _resolve(store, known, parse(image), sources)


async def _resolve(
    store: ImageStore, known: Assignments, reference: Reference, sources: Sequence[PullSource]
) -> NewestImage:
    error = f"timed out after {_TIMEOUT_SECONDS:.0f} s"
    trusted = trust(known.settings().spec.registries)
    with trio.move_on_after(_TIMEOUT_SECONDS):
        for name, login, _ in sources:
            try:
                with raising(ImagePullFailed, "a tag lookup", ImagePullFailed, image=name):
                    digest = await store.tag_digest(f"{name}:{reference.tag}", trusted, login)
                    local = {each for image in await store.list() for each in _digests_of(image)}
                    # An index changes whenever the image of any architecture does.
                    listed = () if digest in local else await store.listed_digests(f"{name}@{digest}", trusted, login)
            except ImagePullFailed as failure:
                error = failure.message
            else:
                return NewestImage(name=reference.exact, digests=(digest, *sorted(local.intersection(listed))))
    return NewestImage(name=reference.exact, error=error[:_ERROR_CHARS])


def _with_local_digest(newest: NewestImage, local_images: Sequence[Image]) -> NewestImage:
    """An image also has the digest of each index that it was pulled through, and a container may report any."""
    same = (digests for digests in map(_digests_of, local_images) if not set(digests).isdisjoint(newest.digests))
    return msgspec.structs.replace(newest, digests=tuple(dict.fromkeys(chain(newest.digests, *same))))


def _digests_of(image: Image) -> list[str]:
    return list(filter(None, (image.digest, *(each.partition("@")[2] for each in image.names))))


def tags_to_check(assignments: Assignments) -> dict[Reference, tuple[PullSource, ...]]:
    """Return the pull sources of each tag that comes from a registry."""
    settings = assignments.settings().spec
    if not settings.images.check_for_newer:
        return {}
    loaded = {name for image in assignments.loaded_images() for name in image.spec.normalized_names}
    tags: dict[Reference, tuple[PullSource, ...]] = {}
    for pod in assignments.pods().values():
        for container in (*pod.spec.init_containers, *pod.spec.containers):
            try:
                reference = parse(container.image or "")
            except InvalidImageName:
                continue
            is_local = (
                reference.registry == "localhost" or reference.exact in loaded or container.image_pull_policy == "Never"
            )
            if not (reference.digest or is_local or len(tags) >= _TAGS_MAX):
                sources = pull_sources(
                    reference, assignments.pull_secrets(pod), settings.registries, assignments.secret
                )
                tags[reference] = tuple(dict.fromkeys((*tags.get(reference, ()), *sources)))
    return tags
