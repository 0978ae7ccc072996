"""Sets up a pod's volumes on the host and resolves each container's mounts.

Volumes generated from API objects are read-only, because their files are replaced when the object changes. Source:
Kubernetes, "Volumes" (subPath, mountPropagation, recursiveReadOnly).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Protocol

import msgspec

from orchestr8.api.images.names import complete
from orchestr8.api.pods.docker_options import container_options
from orchestr8.api.pods.pod import Container, ImageVolumeSource, Pod, VolumeMount
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.api.well_known import FILL_FROM_IMAGE
from orchestr8.rpc.methods.nodes import VolumeDirectoryReport
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.environment import expand
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.host.volumes.base import DEVICE, FsGroupOwnership, VolumeFailed, VolumePending
from orchestr8.worker.agent.outbox import Outbox
from orchestr8.worker.agent.plugins.csi.mounts import CsiMount
from orchestr8.worker.agent.plugins.manager import PluginManager
from orchestr8.worker.agent.volumes import plan
from orchestr8.worker.agent.volumes.content import checked_relative_path, fs_group, is_generated
from orchestr8.worker.runtime.base import Mount, Runtime, Sandbox

PROPAGATION = {"None": "rprivate", "HostToContainer": "rslave", "Bidirectional": "rshared"}


class Credentials(Protocol):
    """Provides the files with which pods authenticate."""

    async def for_pod(self, pod: Pod) -> dict[tuple[str, str], bytes]: ...
    def forget(self, pod_uid: str) -> None: ...


class ResolvedMount(msgspec.Struct, frozen=True, kw_only=True):
    """One mount of a container. ``sub_path`` is relative to the volume's directory, or "" for the whole volume.

    With ``recursive``, submounts are read-only too. ``of_image`` marks an image volume: nothing can be created in it,
    and its files already belong to the sandbox's users.
    """

    directory: str
    sub_path: str
    target: str
    read_only: bool
    recursive: bool = False
    of_image: bool = False
    propagation: str = PROPAGATION["None"]


def image_volumes(pod: Pod, container: Container) -> dict[str, ImageVolumeSource]:
    """Return the source of each image volume that the container mounts."""
    mounted = {mount.name for mount in container.volume_mounts}
    return {volume.name: volume.image for volume in pod.spec.volumes if volume.image and volume.name in mounted}


def mounts_to_fill(pod: Pod, container: Container) -> list[VolumeMount]:
    """Return the mounts whose volumes the pod wants populated from the image when they are empty.

    This does not apply with a user namespace, where the owners of the image's files would be meaningless in a volume.
    """
    requested = pod.metadata.annotations.get(FILL_FROM_IMAGE)
    if not requested or pod.spec.host_users is False:
        return []
    names = {
        volume.name
        for volume in pod.spec.volumes
        if (volume.persistent_volume_claim is not None and not volume.persistent_volume_claim.read_only)
        or (volume.empty_dir is not None and not volume.empty_dir.medium)
    }.intersection(requested.split(","))
    return [
        each for each in container.volume_mounts if each.name in names and not (each.sub_path or each.sub_path_expr)
    ]


def device_mounts(pod: Pod, container: Container) -> list[tuple[VolumeMount, str]]:
    """Return the mounts that the pod's Docker options pass as devices, with their permissions.

    Only the pod's own hostPath volumes qualify, because Pod Security and hostPathPrefixes check those.
    """
    permissions = container_options(pod.metadata, container.name).devices
    on_host = {volume.name for volume in pod.spec.volumes if volume.host_path is not None}
    return [
        (each, permissions[each.mount_path])
        for each in container.volume_mounts
        if each.mount_path in permissions and each.name in on_host and not (each.sub_path or each.sub_path_expr)
    ]


def _as_device(pod: Pod, need: plan.HostNeed) -> plan.HostNeed:
    """Keep a missing device from being created as a directory, which would block the device when it is plugged in."""
    if not isinstance(need, plan.HostPath) or need.kind:
        return need
    devices = {mount.name for each in pod.spec.containers for mount, _ in device_mounts(pod, each)}
    return msgspec.structs.replace(need, kind=DEVICE) if need.name in devices else need


def resolve_mounts(
    pod: Pod, container: Container, paths: Mapping[str, str], environment: Mapping[str, str]
) -> list[ResolvedMount]:
    """Return the container's mounts. ``paths`` maps volume names to host directories. Raises VolumeFailed."""
    read_only = {volume.name for volume in pod.spec.volumes if is_generated(volume)}
    read_only |= {
        volume.name
        for volume in pod.spec.volumes
        if volume.persistent_volume_claim is not None and volume.persistent_volume_claim.read_only
    }
    images = image_volumes(pod, container)
    return [
        _resolve_mount(container, mount, paths, environment, mount.name in read_only, mount.name in images)
        for mount in container.volume_mounts
    ]


def _resolve_mount(
    container: Container,
    mount: VolumeMount,
    paths: Mapping[str, str],
    environment: Mapping[str, str],
    read_only: bool,
    of_image: bool,
) -> ResolvedMount:
    source = paths.get(mount.name)
    if source is None:
        raise VolumeFailed(f"container {container.name!r} mounts volume {mount.name!r}, which the pod does not define")
    sub_path = mount.sub_path or _expand_sub_path(mount, environment)
    if sub_path:
        checked_relative_path(sub_path, f"subPath of volume {mount.name!r}")
    return ResolvedMount(
        directory=source,
        sub_path=sub_path,
        target=mount.mount_path,
        read_only=read_only or of_image or bool(mount.read_only),
        recursive=mount.recursive_read_only in ("Enabled", "IfPossible"),
        of_image=of_image,
        propagation=PROPAGATION.get(mount.mount_propagation or "None", "rprivate"),
    )


def _expand_sub_path(mount: VolumeMount, environment: Mapping[str, str]) -> str:
    """Expand subPathExpr. An unknown variable is an error, because a directory named ``$(POD)`` is never intended."""
    text = expand(mount.sub_path_expr or "", environment)
    if "$(" in text.replace("$$", ""):
        raise VolumeFailed(
            f"subPathExpr {mount.sub_path_expr!r} of volume {mount.name!r} refers to an undefined variable"
        )
    return text


class PodVolumes:
    """Sets up the volumes of all pods. ``allocatable()`` returns the resources that stand in for unset limits."""

    def __init__(
        self,
        host: Host,
        runtime: Runtime,
        outbox: Outbox,
        assignments: Callable[[], Assignments],
        allocatable: Callable[[], Mapping[str, str]],
        tokens: Credentials,
        plugins: PluginManager,
    ) -> None:
        self._host = host
        self._runtime = runtime
        self._outbox = outbox
        self._assignments = assignments
        self._allocatable = allocatable
        self._tokens = tokens
        self._plugins = plugins
        self._remote: dict[str, set[str]] = {}  # by pod uid: the names of its NFS and CSI volumes
        self._csi_mounts: dict[str, list[CsiMount]] = {}  # by pod uid
        self._prepared: set[str] = set()  # uids of the pods whose claims are in use

    async def prepare(self, pod: Pod) -> dict[str, str]:
        """Set up the pod's volumes and return their host paths. Raises ConfigMissing, VolumePending or VolumeFailed."""
        links = self._plugins.links
        await links.add(pod.metadata.uid, {})  # Velero's node agent exits if a running pod has no directory
        tokens = await self._tokens.for_pod(pod)
        needs = plan.plan(pod, self._assignments(), self._allocatable(), self._prepared, tokens)
        if claims_of(pod):  # No await since planning, so only one of two pods can win an exclusive claim.
            self._prepared.add(pod.metadata.uid)
        self._remote[pod.metadata.uid] = {need.name for need in needs if isinstance(need, plan.NfsMount | CsiMount)}
        paths = {}
        for need in needs:
            if isinstance(need, plan.HostPath):
                await self._plugins.start_for_host_path(need.path)
            if not isinstance(need, CsiMount):
                paths[need.name] = await self._set_up_volume(pod, self._follow_link(_as_device(pod, need)))
        await links.add(pod.metadata.uid, plan.volume_links(pod, needs, paths, self._assignments()))
        # These come last, so that a running pod's tokens are renewed while a driver is down.
        if mounts := [need for need in needs if isinstance(need, CsiMount)]:
            self._csi_mounts[pod.metadata.uid] = mounts
            paths |= (await self._plugins.start()).csi.publish(mounts)
        return paths

    def block_devices(self, pod: Pod, container: Container, paths: Mapping[str, str]) -> tuple[list[Mount], list[str]]:
        """Return the container's raw block volumes, as mounts or as devices. Raises VolumeFailed.

        Podman 4 ignores the devices of a privileged container, but such a container may open a mounted device file.
        """
        blocks = {each.name: each for each in self._csi_mounts.get(pod.metadata.uid, ()) if each.is_block}
        mounts = []
        for device in container.volume_devices:
            if device.name not in blocks or ":" in device.device_path:
                raise VolumeFailed(f"volumeDevices: {device.name!r} needs volumeMode Block, and a path without a colon")
            mounts.append(
                Mount(source=paths[device.name], target=device.device_path, read_only=blocks[device.name].read_only)
            )
        if container.security_context is not None and container.security_context.privileged:
            return mounts, []
        return [], [f"{each.source}:{each.target}:{'r' if each.read_only else 'rw'}" for each in mounts]

    def forget(self, pod_uid: str) -> None:
        """Release the claims and tokens of a pod that is gone."""
        self._prepared.discard(pod_uid)
        self._remote.pop(pod_uid, None)
        self._csi_mounts.pop(pod_uid, None)
        self._tokens.forget(pod_uid)

    async def image_paths(self, pod: Pod, container: Container, sandbox: Sandbox) -> dict[str, str]:
        """Mount the container's image volumes and return their host paths. Raises RuntimeFailed."""
        return {
            name: await self._runtime.mount_image(sandbox, name, complete(source.reference or ""))
            for name, source in image_volumes(pod, container).items()
        }

    async def fill_from_image(self, pod: Pod, container: Container, sandbox: Sandbox, paths: Mapping[str, str]) -> None:
        """Populate the empty volumes among ``mounts_to_fill``. Raises RuntimeFailed or VolumeFailed."""
        for mount in (whole := mounts_to_fill(pod, container)):
            if await self._host.volumes.may_fill(paths[mount.name]):
                root = await self._mount_own_image(container, sandbox)
                await self._host.volumes.fill(paths[mount.name], root, mount.mount_path)
        # A VOLUME inside such a volume is mounted again as a sub-path. A later image may have added it.
        nested = {(each.name, each.mount_path.rstrip("/")) for each in whole}
        for mount in container.volume_mounts:
            if mount.sub_path and (mount.name, mount.mount_path.removesuffix(f"/{mount.sub_path}")) in nested:
                root = await self._mount_own_image(container, sandbox)
                await self._host.volumes.fill_sub_path(paths[mount.name], mount.sub_path, root, mount.mount_path)

    async def read_image_file(self, container: Container, sandbox: Sandbox, path: str) -> str:
        """Return the text of a file in the container's image, or "". Raises RuntimeFailed or VolumeFailed."""
        return await self._host.volumes.read_image_file(await self._mount_own_image(container, sandbox), path)

    async def _mount_own_image(self, container: Container, sandbox: Sandbox) -> str:
        name = f"{container.name}.image"  # cannot clash, because volume names contain no dots
        return await self._runtime.mount_image(sandbox, name, complete(container.image or ""))

    async def container_mounts(
        self, pod: Pod, container: Container, paths: Mapping[str, str], environment: Mapping[str, str]
    ) -> list[Mount]:
        """Prepare and return the container's mounts. Raises VolumeFailed."""
        result, volumes, uid = [], self._host.volumes, pod.metadata.uid
        created_here = plan.created_volumes(pod, self._assignments())
        read_only = {each.name for each in self._csi_mounts.get(uid, ()) if each.read_only}  # a driver may ignore it
        for index, resolved in enumerate(resolve_mounts(pod, container, paths, environment)):
            source = resolved.directory
            if container.volume_mounts[index].name in self._remote.get(uid, ()):
                await volumes.check_responsive(source)  # or Podman would hang on it while holding its locks
            if resolved.sub_path:
                mount_name = f"part-{container.name}-{index}"
                source = await volumes.mount_sub_path(
                    uid, mount_name, source, resolved.sub_path, make=not resolved.of_image
                )
            if resolved.recursive:
                source = await volumes.mount_read_only_copy(uid, f"frozen-{container.name}-{index}", source)
            result.append(
                Mount(
                    source=source,
                    target=resolved.target,
                    read_only=resolved.read_only or container.volume_mounts[index].name in read_only,
                    propagation=resolved.propagation,
                    idmapped=pod.spec.host_users is False and not resolved.of_image,
                    # Labels cannot be written through the read-only copy of a recursive mount.
                    relabel=container.volume_mounts[index].name in created_here and not resolved.recursive,
                )
            )
        return result

    def _follow_link(self, need: plan.HostNeed) -> plan.HostNeed:
        """Replace a host path that names another pod's volume with that volume's directory. Raises VolumeFailed."""
        if not isinstance(need, plan.HostPath) or (target := self._plugins.links.resolve(need.path)) is None:
            return need
        return plan.linked_host_path(need, target, self._assignments().settings().spec.nodes.host_path_prefixes)

    async def _set_up_volume(self, pod: Pod, need: plan.HostNeed) -> str:
        host, uid = self._host, pod.metadata.uid
        match need:
            case plan.HostPath(prefix=prefix) if prefix:
                return await host.volumes.host_path(uid, need.name, prefix, need.path, need.kind)
            case plan.HostPath():
                await host.host_path(need.path, need.kind)
                return need.path
            case plan.GeneratedFiles():
                return await host.write_files(uid, need.name, need.files, need.secret)
            case plan.NfsMount():
                return await host.volumes.mount(uid, need.name, need.share)
            case plan.EmptyDir():
                path = await host.empty_dir(uid, need.name, need.in_memory, need.size_bytes)
                await self._apply_fs_group(pod, need.name, path, read_only=False, outlives=False)
            case plan.ProvisionedDirectory():
                if need.is_replicated and not (await host.volumes.replicas.observe(need.volume)).is_mounted:
                    raise VolumePending(f"waiting for this node to become the primary of volume {need.name!r}")
                path = await host.volumes.ensure_directory(need.volume, make=not need.made, layout=need.layout)
                if not need.made:
                    self._outbox.volume(VolumeDirectoryReport(need.volume, need.uid, "made"))
                if (chosen := need.layout.host_directory) is not None and path == chosen.path:
                    as_path = plan.HostPath(name=need.name, path=path, kind="", prefix=chosen.prefix)
                    return await self._set_up_volume(pod, as_path)
                await self._apply_fs_group(pod, need.name, path, read_only=need.read_only, outlives=True)
            case plan.LocalVolumeDirectory():
                path = need.path
                await host.volumes.check_local(path)
                await self._apply_fs_group(pod, need.name, path, read_only=need.read_only, outlives=True)
        return path

    async def _apply_fs_group(self, pod: Pod, volume: str, path: str, *, read_only: bool, outlives: bool) -> None:
        """Apply the pod's fsGroup to a directory.

        If the volume ``outlives`` the pod, fsGroupChangePolicy applies. Otherwise checking its root directory is
        enough.
        """
        gid, context = fs_group(pod), pod.spec.security_context
        if gid is None or context is None:
            return
        on_root_mismatch = not outlives or context.fs_group_change_policy == "OnRootMismatch"
        ownership = FsGroupOwnership(gid=gid, read_only=read_only, on_root_mismatch=on_root_mismatch)
        await self._host.volumes.apply_fs_group(pod.metadata.uid, volume, path, ownership)
