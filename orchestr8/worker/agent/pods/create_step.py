"""Executes the steps that create a container: pulling its images, then creating it in the runtime.

During a pull, the container's waiting message shows the progress, and events report it at increasing intervals.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import msgspec

from orchestr8.api.cluster.security_settings import container_defaults
from orchestr8.api.core.configuration import Secret
from orchestr8.api.images import inspection
from orchestr8.api.images.names import InvalidImageName, complete, parse
from orchestr8.api.pods.docker_options import container_options, docker_options
from orchestr8.api.pods.pod import Container, EphemeralContainer, Pod, PodSecurityContext
from orchestr8.api.well_known import INSPECT_IMAGES
from orchestr8.util.clock import Clock
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.environment import ConfigMissing, environment, service_links
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.images.manager import ImageManager, ImageNeverPulled
from orchestr8.worker.agent.images.tag_updates import resolve_with
from orchestr8.worker.agent.outbox import RecordPodEvent
from orchestr8.worker.agent.pods import backoff, container_order, container_steps, decision, docker_compatibility
from orchestr8.worker.agent.pods.container_devices import prepare_devices
from orchestr8.worker.agent.pods.container_spec import container_spec
from orchestr8.worker.agent.pods.kept_files import fill_from_kept
from orchestr8.worker.agent.pods.node_resources import NodeResources
from orchestr8.worker.agent.pods.observed import ObservedChange, ObservedPod
from orchestr8.worker.agent.pods.proxy_mounts import proxy_mounts
from orchestr8.worker.agent.pods.sandbox_spec import HOSTS, RESOLV_CONF
from orchestr8.worker.agent.pods.security_context import NodeSecurity
from orchestr8.worker.agent.volumes.pod_volumes import image_volumes
from orchestr8.worker.runtime.base import (
    LABEL_IMAGE,
    LABEL_IMAGE_ID,
    ContainerPhase,
    ContainerSpec,
    Mount,
    RuntimeContainer,
    RuntimeFailed,
    RuntimeUnavailable,
    Sandbox,
)
from orchestr8.worker.runtime.image_store import Image, ImagePullFailed, ImageStore, PullProgress

PROGRESS_SECONDS = 2.0  # minimum interval between progress updates in the pod status
_HEALTH_CHECK_BYTES = 8192
_REPORTED_MAX = 64  # IDs and volumes in an image report, which is part of the pod status
_FIRST_EVENT_SECONDS = 10.0  # delay before the first progress event; the interval then grows exponentially


class CreateStep:
    """Creates the next attempt of a container."""

    def __init__(self, context: AgentContext, node: NodeResources, record_event: RecordPodEvent) -> None:
        self._context = context
        self._node = node
        self._record_event = record_event

    async def create(self, pod: Pod, step: decision.CreateContainer, observed: ObservedPod) -> ObservedChange:
        container, sandbox = container_order.step_container(pod, step.container), observed.sandbox
        assert sandbox is not None  # sync.py never creates a container without a sandbox
        if refusal := self._node.volume_refusal(pod):
            return self._record_problem(pod, container.name, "VolumeNotReady", refusal)
        try:
            paths = {**observed.paths, **await self._node.volumes.image_paths(pod, container, sandbox)}
            await fill_from_kept(self._context, pod, container, paths)
            await self._node.volumes.fill_from_image(pod, container, sandbox, paths)
            pod, container = await self._resolve_names(pod, container, sandbox)
        except RuntimeFailed as error:
            return await self._create_failed(pod, container, sandbox, error)
        except (ConfigMissing, VolumeFailed) as error:
            return self._record_problem(pod, container.name, "CreateContainerConfigError", error.message)
        try:
            variables = environment(
                pod,
                container,
                self._context.assignments(),
                pod_ips=observed.ips,
                node_ips=self._node.node_ips(),
                allocatable=self._node.allocatable(),
                links=service_links(pod, self._context.assignments().services()),
            )
            mounts = [
                *await self._node.volumes.container_mounts(pod, container, paths, variables),
                *_pod_files(container, observed),
                *await container_steps.message_mount(self._context.host, pod, container, step.attempt),
                *await proxy_mounts(self._context.host, self._context.facts.authorities, pod, container),
            ]
            mounts, host_devices = docker_compatibility.split_devices(pod, container, mounts)
            block_mounts, block_devices = self._node.volumes.block_devices(pod, container, paths)
            image = await self._node.images.find(container.image or "")
            edits = await prepare_devices(self._context, self._node, pod, container, observed)
            targets = {each.target for each in mounts}
            settings = self._context.assignments().settings().spec
            spec = container_spec(
                _with_groups(pod, edits.groups),
                container,
                devices=(*edits.devices, *host_devices, *block_devices),
                labels={LABEL_IMAGE: container.image or "", **edits.labels},
                process_namespace=_target_container_id(container, observed),
                attempt=step.attempt,
                image=complete(container.image or ""),
                environment={**edits.environment, **variables},
                mounts=[*mounts, *block_mounts, *(each for each in edits.mounts if each.target not in targets)],
                image_user=image.user if image is not None else "",
                node_security=NodeSecurity(
                    seccomp_dir=self._context.settings.seccomp_dir,
                    app_armor=self._context.facts.app_armor,
                    defaults=container_defaults(settings.security, settings.nodes),
                ),
                node_memory_bytes=self._context.facts.memory_bytes,
                nodes=settings.nodes,
            )
        except (ConfigMissing, VolumeFailed) as error:
            return self._record_problem(pod, container.name, "CreateContainerConfigError", error.message)
        spec = _with_image_details(spec, container, image)
        try:
            container_id = await self._context.runtime.create_container(sandbox, spec)
        except RuntimeFailed as error:
            return await self._create_failed(pod, container, sandbox, error)
        self._record_event(pod, "Normal", "Created", f"Created container: {container.name}", container.name)
        before = observed.latest(container.name)
        state = RuntimeContainer(
            id=container_id,
            name=container.name,
            attempt=step.attempt,
            phase=ContainerPhase.CREATED,
            image=spec.image,
            labels=spec.labels,
            process_namespace=spec.process_namespace,
            created_at=self._context.clock.now(),
        )

        def change(now: ObservedPod) -> ObservedPod:
            delays = dict(now.backoff_seconds)
            if before is not None:
                delays[container.name] = backoff.backoff_after(now, before)
            images = now.images - {container.name} if container.image_pull_policy == "Always" else now.images
            now = msgspec.structs.replace(now, backoff_seconds=delays, images=images)
            now = now.with_resources(container_id, container, pod)
            return now.with_problem(container.name, None).with_state(state)

        return change

    async def _resolve_names(self, pod: Pod, container: Container, sandbox: Sandbox) -> tuple[Pod, Container]:
        """Look up the user and groups that the Docker options name. Raises ConfigMissing and volume errors."""
        if (pod_options := docker_options(pod.metadata)) is not None and pod_options.error:
            raise ConfigMissing(pod_options.error)
        options = container_options(pod.metadata, container.name)
        if not (options.user or options.group or options.groups):
            return pod, container
        passwd = await self._node.volumes.read_image_file(container, sandbox, docker_compatibility.PASSWD)
        group = await self._node.volumes.read_image_file(container, sandbox, docker_compatibility.GROUP)
        return docker_compatibility.with_numeric_ids(pod, container, options, passwd, group)

    async def _create_failed(
        self, pod: Pod, container: Container, sandbox: Sandbox, error: RuntimeFailed
    ) -> ObservedChange:
        """Record a create error and check the images and the sandbox, because they may have been removed."""
        for image in (container.image, *(source.reference for source in image_volumes(pod, container).values())):
            self._node.images.forget(image or "")
        with contextlib.suppress(RuntimeFailed, RuntimeUnavailable):  # the create error is the one to report
            if all(each.id != sandbox.id for each in await self._context.runtime.list_sandboxes()):
                return lambda now: now.without_sandbox(sandbox.id).without_image(container.name)
        problem = self._record_problem(pod, container.name, "CreateContainerError", error.message)
        return lambda now: problem(now.without_image(container.name))

    def _record_problem(self, pod: Pod, name: str, reason: str, message: str) -> ObservedChange:
        self._record_event(pod, "Warning", "Failed", f"Error: {message}", name)
        seconds = self._context.clock.monotonic_seconds()
        return lambda now: now.with_problem(name, backoff.retry(now.problems.get(name), reason, message, seconds))


def _target_container_id(container: Container, observed: ObservedPod) -> str:
    """Return the ID of an ephemeral container's target, or "". Raises ConfigMissing if it is not running."""
    name = container.target_container_name if isinstance(container, EphemeralContainer) else None
    if not name:
        return ""
    state = observed.latest(name)
    if state is None or state.phase is not ContainerPhase.RUNNING:
        raise ConfigMissing(f"the target container {name!r} is not running")
    return state.id


def _with_groups(pod: Pod, groups: tuple[int, ...]) -> Pod:
    if not groups:
        return pod
    security = pod.spec.security_context or PodSecurityContext()
    security = msgspec.structs.replace(security, supplemental_groups=(*security.supplemental_groups, *groups))
    return msgspec.structs.replace(pod, spec=msgspec.structs.replace(pod.spec, security_context=security))


def _with_image_details(spec: ContainerSpec, container: Container, image: Image | None) -> ContainerSpec:
    """Add the names of the image's environment variables, and a label with the image's name and digest."""
    if image is None:
        return spec
    identity = {LABEL_IMAGE_ID: f"{parse(container.image or '').name}@{image.digest}"} if image.digest else {}
    return msgspec.structs.replace(spec, image_variables=image.variables, labels={**spec.labels, **identity})


def _pod_files(container: Container, observed: ObservedPod) -> list[Mount]:
    """Return the mounts of /etc/hosts and /etc/resolv.conf, unless the container has its own mount there."""
    taken = {mount.mount_path for mount in container.volume_mounts}
    return [
        Mount(source=observed.paths[target], target=target, relabel=True)
        for target in (HOSTS, RESOLV_CONF)
        if target in observed.paths and target not in taken
    ]


ShowProgress = Callable[[str, str], None]  # sets (container, text) as the container's waiting message


@dataclass(frozen=True, eq=False)
class ImageStep:
    """Ensures that a container's images are on the node."""

    images: ImageManager
    store: ImageStore
    assignments: Callable[[], Assignments]
    clock: Clock
    record_event: RecordPodEvent
    show: ShowProgress

    async def ensure(self, pod: Pod, step: decision.EnsureImage, observed: ObservedPod) -> ObservedChange:
        name = step.container
        if container_order.only_inspects(pod, observed):
            return await self._inspect(pod, step)
        before = observed.latest(name)
        had_it = before is not None and before.labels.get(LABEL_IMAGE) == step.image
        for image, policy in ((step.image, step.policy), *step.volumes):
            if (problem := await self._ensure(pod, name, image, policy, had_it)) is not None:
                return problem
        return lambda now: msgspec.structs.replace(
            now.with_problem(name, None), images=now.images | {name}, pulls=_without(now.pulls, name)
        )

    async def _inspect(self, pod: Pod, step: decision.EnsureImage) -> ObservedChange:
        """Ensure an inspection pod's image, and record its report (api/images/inspection.py)."""
        name, report = step.container, inspection.ImageReport()
        is_optional = pod.metadata.annotations[INSPECT_IMAGES] == inspection.IF_PRESENT
        if not is_optional or await self._is_present(step.image):
            if (problem := await self._ensure(pod, name, step.image, step.policy, had_it=False)) is not None:
                return problem
            if (image := await self.images.find(step.image)) is not None:
                digests = (each.partition("@")[2] for each in image.names)
                ids = tuple(dict.fromkeys(filter(None, (image.id, image.digest, *digests))))
                check = await self.store.health_check(image)
                is_ambiguous = step.policy == "Always" and len(ids) > 2 and "@" not in step.image  # multi-architecture
                known = self.assignments()
                newest = is_ambiguous and await resolve_with(self.store, known, known.pull_secrets(pod), step.image)
                report = inspection.ImageReport(
                    ids=ids[:_REPORTED_MAX],
                    volumes=image.volumes[:_REPORTED_MAX],
                    digest=next((each for each in newest.digests[:1] if each in ids), "") if newest else "",
                    health_check=check if len(msgspec.json.encode(check)) <= _HEALTH_CHECK_BYTES else None,
                )
        text = msgspec.json.encode(report).decode()
        return lambda now: msgspec.structs.replace(
            now.with_problem(name, None), images=now.images | {name}, reports={**now.reports, name: text}
        )

    async def _is_present(self, image: str) -> bool:
        try:
            return await self.images.find(image) is not None
        except InvalidImageName:
            return False

    async def _ensure(self, pod: Pod, name: str, image: str, policy: str, had_it: bool) -> ObservedChange | None:
        """Ensure that one image is present. Return the problem, or None on success."""
        try:
            secrets = self.assignments().pull_secrets(pod)
            if await self.images.ensure(image, policy, secrets, pod.metadata.namespace, had_it=had_it) == "here":
                message = f'Container image "{image}" already present on machine'
            else:
                message = await self._pull(pod, name, image, policy)
        except InvalidImageName as error:
            self.record_event(pod, "Warning", "InspectFailed", error.message, name)
            return self._record_problem(name, image, "InvalidImageName", error.message)
        except ImageNeverPulled as error:
            self.record_event(pod, "Warning", "ErrImageNeverPull", error.message, name)
            return self._record_problem(name, image, "ErrImageNeverPull", error.message)
        except ImagePullFailed as error:
            self.record_event(pod, "Warning", "Failed", f'Failed to pull image "{image}": {error.message}', name)
            self.record_event(pod, "Warning", "Failed", "Error: ErrImagePull", name)
            return self._record_problem(name, image, "ErrImagePull", error.message)
        self.record_event(pod, "Normal", "Pulled", message, name)
        return None

    async def _pull(self, pod: Pod, name: str, image: str, policy: str) -> str:
        """Pull an image and return the message for the Pulled event."""
        clock = self.clock
        self.record_event(pod, "Normal", "Pulling", f'Pulling image "{image}"', name)
        started_at = clock.monotonic_seconds()
        shown = started_at - PROGRESS_SECONDS / 2
        next_event_at = started_at + _FIRST_EVENT_SECONDS

        def on_progress(progress: PullProgress) -> None:
            nonlocal shown, next_event_at
            now, text = clock.monotonic_seconds(), progress.text()
            if not text or now - shown < PROGRESS_SECONDS:
                return
            shown = now
            self.show(name, f"Pulling {image}: {text}")
            if now >= next_event_at:
                next_event_at = now + 2 * (now - started_at)
                self.record_event(pod, "Normal", "Pulling", f'Pulling image "{image}": {text}', name)

        secrets = self.assignments().pull_secrets(pod)
        self._warn_missing_secrets(pod, name, secrets)
        pulled = await self.images.pull(image, policy, secrets, on_progress, pod.metadata.namespace)
        took = clock.monotonic_seconds() - started_at
        return (
            f'Successfully pulled image "{image}" in {pulled.seconds:.3f}s ({took:.3f}s including waiting).'
            f" Image size: {pulled.image.size_bytes} bytes."
        )

    def _warn_missing_secrets(self, pod: Pod, container: str, secrets: Sequence[Secret]) -> None:
        found = {secret.metadata.name for secret in secrets}
        missing = [each.name for each in pod.spec.image_pull_secrets if each.name and each.name not in found]
        if missing:
            message = (
                f"Unable to retrieve some image pull secrets ({', '.join(missing)});"
                " attempting to pull the image may not succeed."
            )
            self.record_event(pod, "Warning", "FailedToRetrieveImagePullSecret", message, container)

    def _record_problem(self, name: str, image: str, reason: str, message: str) -> ObservedChange:
        seconds = self.clock.monotonic_seconds()

        def change(now: ObservedPod) -> ObservedPod:
            problem = backoff.retry(now.problems.get(name), reason, message, seconds)
            now = now.with_problem(name, msgspec.structs.replace(problem, image=image))
            return msgspec.structs.replace(now, pulls=_without(now.pulls, name))

        return change


def _without(pulls: Mapping[str, str], name: str) -> Mapping[str, str]:
    return {key: value for key, value in pulls.items() if key != name}
