"""Serves the stream ``image.build``, which takes BuildParams and sends BuildEvents. Closing it cancels the build."""

from __future__ import annotations

import codecs
import contextlib
import dataclasses
import datetime as dt
import functools
import itertools
import os
import sys
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.images.builds import BUILD_LABEL, LOCAL_HINT, BuildEvent, BuildParams, BuildResult
from orchestr8.api.images.dockerfile import local_name
from orchestr8.api.machinery import quantity
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import BadRequest, Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.rpc.methods import ReplyStream, TypedStream
from orchestr8.rpc.methods.workers import IMAGE_BUILD, IMAGE_CONTEXT_PUT, BlobProgress, ContextParams
from orchestr8.rpc.service import RpcService
from orchestr8.util.build_queue import BuildQueue, QueuedBuild, QueueLimits
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.images.loaded_blobs import receive_blob
from orchestr8.worker.agent.images.loaded_images import LoadedImages
from orchestr8.worker.agent.images.manager import ImageManager
from orchestr8.worker.agent.node.builds.files import BuildFiles
from orchestr8.worker.agent.node.builds.waiting import CONDITION_REASONS, describe_wait
from orchestr8.worker.agent.pods.container_spec import container_limits
from orchestr8.worker.agent.pods.pod_task import PodTask
from orchestr8.worker.agent.pods.sandbox_spec import HOSTS, RESOLV_CONF, first_user_id
from orchestr8.worker.runtime.base import Mount
from orchestr8.worker.runtime.builder import KILLED, BuilderPod, BuildJob, PodmanBuilder
from orchestr8.worker.runtime.dockerfile_process import DockerfileReader
from orchestr8.worker.runtime.podman_layers import image_layer_digests

_SPACE_HINT = (
    "A build needs several times the size of its new layers. To see what holds the space, run `orchestr8 status`"
)
_POLL_SECONDS = 0.01
_QUEUE_POLL_SECONDS = 1.0
_QUEUE_LIMITS = QueueLimits(limits.BUILDS_AT_ONCE, limits.PREVIEW_BUILDS_AT_ONCE, limits.SIBLING_PREVIEW_BUILDS_AT_ONCE)
_PRUNE_SECONDS = 3600.0
_ROLLOUT_SECONDS = 2.0  # measuring the caches would slow the start of the new image
_MEASURE_SECONDS = 2.0
_MEASURE_SHARE = 10  # measuring a large cache takes at most this fraction of the time


@dataclasses.dataclass(frozen=True, slots=True)
class BuildTools:
    """The parts of a real host that builds need."""

    builder: PodmanBuilder
    files: BuildFiles


class BuildService:
    """Runs this node's builds in the order of a BuildQueue.

    ``make_room`` frees disk space before a build.
    """

    def __init__(
        self,
        context: AgentContext,
        tools: BuildTools,
        images: ImageManager,
        tasks: Mapping[str, PodTask],
        loaded: LoadedImages,
        make_room: Callable[[], Awaitable[None]],
    ) -> None:
        self._context = context
        self._builder, self._files = tools.builder, tools.files
        self._images = images
        self._tasks = tasks
        self._loaded = loaded
        self._make_room = make_room
        self._dockerfiles = DockerfileReader()
        self._build_ended = Wakeup()
        self._queue = BuildQueue(_QUEUE_LIMITS, limits.BUILD_HEAD_START_SECONDS)
        self._running: dict[str, trio.CancelScope] = {}  # by namespace
        self._cleaning = trio.Lock()  # no build starts while the files of idle namespaces are removed
        self._contexts: list[str] = []  # of running and waiting builds, which may share one
        self.service = RpcService(IMAGE_BUILD.streamed_by(self._serve), IMAGE_CONTEXT_PUT.streamed_by(self._receive))

    async def prune_periodically(self) -> None:
        while True:
            started = trio.current_time()
            await self._clean(functools.partial(self._files.prune, limits.BUILD_CACHE_BYTES))
            await trio.sleep((trio.current_time() - started) * _MEASURE_SHARE)
            with trio.move_on_after(_PRUNE_SECONDS):
                await self._build_ended.wait()
                await trio.sleep(_ROLLOUT_SECONDS)

    async def remove_oldest_cache(self) -> bool:
        """Remove the least recently used cache that no build is using, and return whether there was one."""
        return bool(await self._clean(self._files.remove_oldest_cache))

    async def stop_builds(self) -> bool:
        """Stop the running builds for lack of disk space, and return whether there were any."""
        stopped = [each for each in self._running.values() if not each.cancel_called]
        for each in stopped:
            each.cancel()
        with trio.move_on_after(limits.PODMAN_CALL_SECONDS):
            while any(each in stopped for each in self._running.values()):  # noqa: ASYNC110
                await trio.sleep(_POLL_SECONDS)
        return bool(stopped)

    async def _clean(self, prune_caches: Callable[[set[str]], int]) -> int:
        async with self._cleaning:
            building = set(self._running)
            try:
                for namespace in await trio.to_thread.run_sync(self._files.list_workspaces) - building:
                    await self._remove_leftovers(namespace)
                await trio.to_thread.run_sync(self._files.contexts.remove_abandoned, self._contexts)
                return await trio.to_thread.run_sync(prune_caches, building)
            except (OSError, Orchestr8Error) as error:
                get_logger().warning("failed to prune the build caches", why=str(error))
                return 0

    async def _remove_leftovers(self, namespace: str) -> None:
        """Remove a builder and its workspace after the worker was killed during a build."""
        await self._builder.remove_container(namespace)
        await trio.to_thread.run_sync(self._files.remove_workspace, namespace)

    async def _receive(self, request: ContextParams, stream: TypedStream[BlobProgress, bytes]) -> None:
        if not request.offset:
            await trio.to_thread.run_sync(self._files.contexts.remove_abandoned, self._contexts)
        await receive_blob(self._files.contexts.of(request.namespace), request, stream)

    async def _serve(self, request: BuildParams, stream: ReplyStream[BuildEvent]) -> None:
        self._contexts.append(request.context)
        event = None
        try:
            event = BuildEvent(result=await self._build_in_turn(request, stream))
        except Orchestr8Error as error:
            event = BuildEvent(error=error.message)
        except OSError as error:
            event = BuildEvent(error=f"cannot access the build's files: {error}")
        finally:
            self._contexts.remove(request.context)
            with (
                trio.move_on_after(limits.PODMAN_CALL_SECONDS, shield=True),
                contextlib.suppress(Orchestr8Error, OSError),
            ):
                await self._release(request, keep_context=request.keep_context and event is None)
        await stream.send(event)

    async def _release(self, request: BuildParams, *, keep_context: bool) -> None:
        """Remove the context and let the pod finish, because a client that was killed cannot clean up."""
        in_use = {blob.digest for image in self._context.assignments().loaded_images() for blob in image.spec.blobs}
        task = self._tasks.get(request.pod_uid)
        if not keep_context and request.context not in self._contexts:
            if request.namespace:
                await self._files.contexts.of(request.namespace).remove(request.context)
            if not request.is_untrusted and request.context not in in_use:
                await self._context.host.blobs.remove(request.context)
        if task and _is_build_pod(task.pod):
            await self._wait_for_pod(request.pod_uid, lambda task: task.status.phase != "Pending")
            if state := task.observed.latest(task.pod.spec.containers[0].name):
                await self._context.runtime.stop_container(state.id, 1)

    async def _build_in_turn(self, request: BuildParams, stream: ReplyStream[BuildEvent]) -> BuildResult:
        if request.secrets:
            await stream.send(BuildEvent(has_secrets=True))
        task = await self._wait_for_pod(request.pod_uid, lambda _: True)  # it starts while the build is prepared
        if request.is_untrusted and task.pod.spec.host_users is not False:
            raise BadRequest("a build pod needs a user namespace: set hostUsers to false")
        namespace = task.pod.metadata.namespace
        if self._queue.count_waiting(namespace) >= limits.BUILDS_WAITING:
            raise Unavailable(f"{limits.BUILDS_WAITING} builds of this namespace already wait there: try again later")
        with self._queue.join(namespace, request.preview_of, task.pod.metadata.name) as queued:
            try:
                if not queued.has_started:
                    await self._wait_in_queue(queued, request, task, stream)
                task.show_build(("", ""))
                await self._make_room()
                await self._report_lost_rollbacks(namespace, stream)
                return await self._build_within_deadline(request, task, stream)
            finally:
                task.show_build(None)

    async def _report_lost_rollbacks(self, namespace: str, stream: ReplyStream[BuildEvent]) -> None:
        for text in self._loaded.take_lost_rollbacks(namespace):
            await stream.send(BuildEvent(output=f"{text}\n"))

    async def _wait_in_queue(
        self, queued: QueuedBuild, request: BuildParams, task: PodTask, stream: ReplyStream[BuildEvent]
    ) -> None:
        """Wait for the build's turn, and keep its client and its pod's status up to date."""
        context, shown = await self._find_context(request, queued.namespace), None
        while not queued.has_started:
            if task.is_terminating or task.status.has_finished:
                raise Unavailable(f"the build pod was stopped: {task.status.message or 'it was deleted'}")
            if trio.current_time() - queued.queued_at >= limits.BUILD_WAIT_SECONDS:
                raise Unavailable(f"it waited {limits.BUILD_WAIT_SECONDS} s for other builds: see `orchestr8 status`")
            if (found := self._queue.find_blockers(queued)) != shown:
                reason, blockers = shown = found
                age = dt.timedelta(seconds=trio.current_time() - blockers[0].started_at)
                text = describe_wait(reason, blockers, self._context.clock.now() - age)
                task.show_build((CONDITION_REASONS[reason], f"waiting for {text}"))
                await stream.send(BuildEvent(output=f"Waiting for {text}\n", waits_for=text))
            await trio.to_thread.run_sync(os.utime, context)  # uploads expire after an hour
            with trio.move_on_after(_QUEUE_POLL_SECONDS):
                await self._queue.wait_for_start(queued)
        await stream.send(BuildEvent(waits_for=""))

    async def _build_within_deadline(
        self, request: BuildParams, task: PodTask, stream: ReplyStream[BuildEvent]
    ) -> BuildResult:
        namespace, scope = task.pod.metadata.namespace, trio.CancelScope()
        seconds = min(task.pod.spec.active_deadline_seconds or limits.BUILD_SECONDS, limits.BUILD_SECONDS)
        async with self._cleaning:
            if await trio.Path(self._files.workspace("")).exists():  # an earlier release's builder may use any cache
                await self._remove_leftovers("")
            self._running[namespace] = scope
        try:
            with trio.move_on_after(seconds):
                with scope:
                    result = await self._build(request, task, stream)
                await self._report_lost_rollbacks(namespace, stream)
                if scope.cancelled_caught:
                    raise Unavailable(f"the node is running out of disk space. {_SPACE_HINT}")
                return result
            raise Unavailable(f"it exceeded its deadline of {seconds} s: {LOCAL_HINT}")
        finally:
            try:
                with trio.CancelScope(shield=True):
                    await trio.to_thread.run_sync(self._files.remove_workspace, namespace)
            finally:
                del self._running[namespace]
                self._build_ended.set()

    async def _wait_for_pod(self, uid: str, is_ready: Callable[[PodTask], bool]) -> PodTask:
        """Wait until the node has admitted the build pod, and it ``is_ready``."""
        with trio.move_on_after(limits.PODMAN_CALL_SECONDS):
            while True:
                if why := self._context.rejected_pods.get(uid):
                    raise Unavailable(f"{why.removesuffix('.')}. To see the node's problems, run `orchestr8 status`")
                task = self._tasks.get(uid)
                pod = task.pod if task else self._context.assignments().pods().get(uid)
                if pod and not _is_build_pod(pod):
                    raise BadRequest(f"a build pod needs the label {BUILD_LABEL}, limits and its own network")
                if pod and pod.has_finished:
                    raise Unavailable(f"the build pod has stopped: {pod.status.message or pod.status.phase}")
                if task and (is_ready(task) or task.is_terminating):
                    return task
                await trio.sleep(_POLL_SECONDS)
        raise Unavailable("the build pod did not start: see `orchestr8 events -A`")

    async def _wait_for_network(self, uid: str) -> BuilderPod:
        task = await self._wait_for_pod(uid, _has_network)
        if (observed := task.observed).sandbox is None or task.is_terminating:
            raise Unavailable("the build pod was stopped: run the command again")
        return BuilderPod(
            sandbox=observed.sandbox,
            first_user_id=first_user_id(task.pod, observed.ips),
            files=[Mount(source=observed.paths[each], target=each) for each in (HOSTS, RESOLV_CONF)],
        )

    async def _build(self, request: BuildParams, task: PodTask, stream: ReplyStream[BuildEvent]) -> BuildResult:
        pod, architecture = task.pod, self._context.facts.architecture
        dockerfile = await self._dockerfiles.read(pod.metadata.namespace, request, architecture)
        bases = {
            local_name(each): await self._ensure_base(each.exact, pod, request.no_cache, stream)
            for each in dockerfile.outline.base_images
        }
        await self._builder.remove_container(pod.metadata.namespace)
        namespace, assignments = pod.metadata.namespace, self._context.assignments()
        loaded = assignments.loaded_images()
        usable = {blob.digest for each in loaded if each.is_usable_in(namespace) for blob in each.spec.blobs[2:]}
        image_directory = await self._context.runtime.images.directory()
        # A builder with the host's privileges must never read a cache that a confined one could write.
        name = f"{namespace}_{assignments.namespace_uid(namespace)}" if pod.spec.host_users is False else namespace
        cache = await trio.to_thread.run_sync(self._files.open_cache, image_directory, name)
        context = await self._find_context(request, namespace)
        workspace = await trio.to_thread.run_sync(self._files.prepare, namespace, image_directory, context, usable)
        job = BuildJob(
            namespace=namespace,
            wait_for_pod=functools.partial(self._wait_for_network, request.pod_uid),
            workspace=workspace,
            layers=self._files.layers(namespace),
            cache=cache,
            node_store=Path(image_directory),
            dockerfile=dockerfile,
            bases=bases,
            secrets=request.secrets,
            no_cache=request.no_cache,
            podman_version=await self._context.runtime.version(),
            limits=container_limits(pod, pod.spec.containers[0]),
            disk_bytes=_disk_limit(pod, request),
        )
        if code := await self._run_builder(job, stream):
            raise BadRequest(_explain_failure(code, task, job))
        result = await trio.to_thread.run_sync(self._files.store_image, job, job.disk_bytes)
        self._loaded.keep(result.blobs)
        public: set[str] = set()
        for image_id in bases.values():
            public.update(await trio.to_thread.run_sync(image_layer_digests, job.node_store, image_id))
        public -= {blob.digest for each in loaded if each.namespaces is not None for blob in each.private_layers}
        lowest = itertools.takewhile(lambda blob: blob.digest in public, result.blobs[2:])
        return msgspec.structs.replace(result, public_layers=len(list(lowest)))

    async def _find_context(self, request: BuildParams, namespace: str) -> Path:
        """Return the uploaded context. An administrator's command uploads it like an image's blob."""
        shared = [] if request.is_untrusted else [self._files.blobs]
        for store in [self._files.contexts.of(namespace), *shared]:
            if (await store.stat(request.context)).complete:
                return store.path(request.context)
        raise BadRequest("the node does not have the build's files: run the command again")

    async def _run_builder(self, job: BuildJob, stream: ReplyStream[BuildEvent]) -> int:
        """Return the builder's exit code. Raises BadRequest and discards the cache if it uses too much disk space."""
        decode = codecs.getincrementaldecoder("utf-8")("replace").decode
        outcome: int | Exception | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._stop_at_disk_limit, job, nursery.cancel_scope)
            try:
                outcome = await self._builder.build(job, lambda data: stream.send(BuildEvent(output=decode(data))))
            except Exception as error:  # noqa: BLE001 - raised below, without the nursery's group
                outcome = error
            nursery.cancel_scope.cancel()
        if isinstance(outcome, Exception):
            raise outcome
        if outcome is None:
            await trio.to_thread.run_sync(self._files.remove_cache, job.cache)
            raise BadRequest(
                f"it exceeded its disk limit of {job.disk_bytes >> 20} MiB, so its cache was deleted: run the command "
                "again, or raise the `max` of ephemeral-storage in a LimitRange"
            )
        return outcome

    async def _stop_at_disk_limit(self, job: BuildJob, build: trio.CancelScope) -> None:
        seconds = 0.0
        while True:
            await trio.sleep(max(_MEASURE_SECONDS, seconds * _MEASURE_SHARE))
            started = trio.current_time()
            if await trio.to_thread.run_sync(self._files.used_bytes, job, abandon_on_cancel=True) > job.disk_bytes:
                build.cancel()
            seconds = trio.current_time() - started

    async def _ensure_base(self, image: str, pod: Pod, refresh: bool, stream: ReplyStream[BuildEvent]) -> str:
        """Return the ID of a base image, which the build may use only if its pod could run it."""
        assignments = self._context.assignments()
        secrets = assignments.pull_secrets(pod)
        loaded = [each for each in assignments.loaded_images() if image in each.spec.normalized_names]
        policy = "IfNotPresent" if loaded or not refresh else "Always"
        if image.startswith("localhost/") and not loaded:
            policy = "Never"
        self._images.forget(image)  # a prune may have removed it
        is_usable = await self._images.ensure(image, policy, secrets, pod.metadata.namespace, had_it=False) == "here"
        if is_usable and (found := await self._images.find(image)):
            return found.id
        await stream.send(BuildEvent(output=f"Pulling {image}\n"))
        return (await self._images.pull(image, policy, secrets, lambda _: None, pod.metadata.namespace)).image.id


def _has_network(task: PodTask) -> bool:
    """A pod is attached only after its network policies are in place."""
    return bool(task.observed.attached_netns) and RESOLV_CONF in task.observed.paths


def _is_build_pod(pod: Pod) -> bool:
    own = container_limits(pod, pod.spec.containers[0])
    return BUILD_LABEL in pod.metadata.labels and not pod.spec.host_network and all((own.memory_bytes, own.cpu_millis))


def _disk_limit(pod: Pod, request: BuildParams) -> int:
    resources = pod.spec.containers[0].resources
    own = resources.limits.get("ephemeral-storage", "0") if resources else "0"
    return quantity.memory_bytes(own) or (limits.BUILD_DISK_BYTES if request.is_untrusted else sys.maxsize)


def _explain_failure(code: int, task: PodTask, job: BuildJob) -> str:
    if task.is_terminating or task.status.reason:
        return f"the build pod was stopped: {task.status.message or 'it was deleted'}"
    if code == KILLED:
        return (
            f"it was killed, probably at its memory limit of {job.limits.memory_bytes >> 20} MiB: raise the "
            f"namespace's LimitRange or quota if it has one, or {LOCAL_HINT}"
        )
    return f"podman exited with code {code}; the output above shows the failed step"
