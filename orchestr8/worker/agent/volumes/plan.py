"""Decides what each of a pod's volumes needs on the host. Pure.

A volume is a host directory: an empty one for the pod, an existing path, generated files, an NFS share, a CSI mount,
or the directory of the PersistentVolume that the pod's claim is bound to. Generated files are kept in memory, except in
a plain ConfigMap volume. Source: Kubernetes, "Volumes", "Persistent Volumes", "Ephemeral Volumes".
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from types import MappingProxyType
from typing import Protocol

import msgspec

from orchestr8.api.access.trust_bundles import ClusterTrustBundle
from orchestr8.api.cluster.settings import ClusterSettings
from orchestr8.api.machinery import quantity
from orchestr8.api.pods import host_paths
from orchestr8.api.pods.pod import HostPathVolumeSource, NFSVolumeSource, Pod, Volume
from orchestr8.api.pods.volume_claims import ClaimUse, claims_of, is_created_for, is_mount_pod, uses_claim
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.csi_volume import csi_source, is_read_only
from orchestr8.api.storage.layout import VolumeLayout, layout_of
from orchestr8.api.storage.replication import read_replication, read_status
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.worker.agent.environment import ConfigMissing, Lookup
from orchestr8.worker.agent.host.base import VolumeFile
from orchestr8.worker.agent.host.volumes.base import PLAIN_DIRECTORY, NfsShare, VolumeFailed, VolumePending
from orchestr8.worker.agent.plugins.csi.mounts import CsiMount, inline_mount
from orchestr8.worker.agent.plugins.volume_links import CLAIM_LINKS, VOLUME_LINKS, VolumeLink
from orchestr8.worker.agent.volumes.content import FileContext, generated_files, is_generated


class VolumeSourceMissing(ConfigMissing):
    """Raised when an object that the files of ``volume`` are generated from does not exist."""

    def __init__(self, volume: str, message: str) -> None:
        super().__init__(message)
        self.volume = volume


class VolumeLookup(Lookup, Protocol):
    """Looks up the objects that volumes depend on."""

    def claim(self, namespace: str, name: str) -> PersistentVolumeClaim | None: ...
    def volume(self, name: str) -> PersistentVolume | None: ...
    def pods(self) -> Mapping[str, Pod]: ...
    def trust_bundles(self) -> Iterable[ClusterTrustBundle]: ...
    def settings(self) -> ClusterSettings: ...


class EmptyDir(msgspec.Struct, frozen=True, kw_only=True):
    name: str
    in_memory: bool
    size_bytes: int


class HostPath(msgspec.Struct, frozen=True, kw_only=True):
    """A path on the host. ``prefix`` is the directory that it must stay within, or "" for no restriction."""

    name: str
    path: str
    kind: str
    prefix: str = ""


class GeneratedFiles(msgspec.Struct, frozen=True, kw_only=True):
    """Generated files. With ``secret``, they are kept only in memory."""

    name: str
    files: Mapping[str, VolumeFile]
    secret: bool


class NfsMount(msgspec.Struct, frozen=True, kw_only=True):
    """An NFS share."""

    name: str
    share: NfsShare


class ProvisionedDirectory(msgspec.Struct, frozen=True, kw_only=True):
    """A directory managed by the built-in provisioner.

    ``made`` means that it has already been created, so a missing directory indicates data loss. A volume that
    ``is_replicated`` is created and mounted by its own task (replication/), not for the pod.
    """

    name: str
    volume: str
    uid: str
    made: bool
    read_only: bool
    layout: VolumeLayout = PLAIN_DIRECTORY
    is_replicated: bool = False


class LocalVolumeDirectory(msgspec.Struct, frozen=True, kw_only=True):
    """An existing directory that an operator published as a local volume."""

    name: str
    path: str
    read_only: bool


HostNeed = EmptyDir | HostPath | GeneratedFiles | NfsMount | ProvisionedDirectory | LocalVolumeDirectory
VolumeNeed = HostNeed | CsiMount


def plan(
    pod: Pod,
    assignments: VolumeLookup,
    allocatable: Mapping[str, str],
    prepared: Collection[str] = (),
    tokens: Mapping[tuple[str, str], bytes] = MappingProxyType({}),
) -> list[VolumeNeed]:
    """Return the needs of each volume, except image volumes, which are mounted when a container is created.

    ``prepared`` holds the UIDs of the pods whose volumes are set up. ``tokens`` is keyed by volume and path. Raises
    ConfigMissing, VolumePending, or VolumeFailed for a volume that this node cannot mount.
    """
    named = {use.volume: use for use in claims_of(pod)}
    prefixes = assignments.settings().spec.nodes.host_path_prefixes
    context = FileContext(
        pod=pod, lookup=assignments, allocatable=allocatable, tokens=tokens, trust_bundles=assignments.trust_bundles
    )
    needs = [
        _plan_claim(pod, named[volume.name], assignments, prepared)
        if volume.name in named
        else _plan_inline_volume(volume, context, prefixes)
        for volume in pod.spec.volumes
        if volume.image is None
    ]
    _check_volume_modes(pod, {need.name for need in needs if isinstance(need, CsiMount) and need.is_block})
    return needs


def _check_volume_modes(pod: Pod, block_volumes: Collection[str]) -> None:
    for container in pod.spec.init_and_main_containers:
        for mount in container.volume_mounts:
            if mount.name in block_volumes:
                raise VolumeFailed(f"volume {mount.name!r} has volumeMode Block: list it in volumeDevices")
        for device in container.volume_devices:
            if device.name not in block_volumes:
                raise VolumeFailed(f"volume {device.name!r} does not have volumeMode Block: list it in volumeMounts")


def created_volumes(pod: Pod, assignments: VolumeLookup) -> set[str]:
    """Return the names of the pod's volumes whose directories this node creates.

    Only these may be relabelled for SELinux: the host's own programs could no longer use a relabelled hostPath.
    """
    claimed = {use.volume: assignments.claim(pod.metadata.namespace, use.claim) for use in claims_of(pod)}

    def is_created(volume: Volume) -> bool:
        if volume.name not in claimed:
            return volume.host_path is None and volume.nfs is None and volume.image is None and volume.csi is None
        claim = claimed[volume.name]
        bound = assignments.volume(claim.spec.volume_name or "") if claim is not None else None
        if bound is None or bound.spec.local is None:
            return False
        return storage.is_locally_provisioned(bound) and layout_of(bound).host_directory is None

    return {volume.name for volume in pod.spec.volumes if is_created(volume)}


def volume_links(
    pod: Pod, needs: Iterable[VolumeNeed], paths: Mapping[str, str], assignments: VolumeLookup
) -> dict[VolumeLink, str]:
    """Return the links to the volumes that hold the pod's data, under the names that Velero looks for.

    A CSI driver mounts its volumes in the kubelet directory itself, and Velero skips hostPath volumes.
    """
    claims = {use.volume: assignments.claim(pod.metadata.namespace, use.claim) for use in claims_of(pod) if not use.own}
    links = {}
    for need in needs:
        if not isinstance(need, EmptyDir | NfsMount | ProvisionedDirectory | LocalVolumeDirectory):
            continue
        if need.name not in claims:
            links[VolumeLink(VOLUME_LINKS, need.name)] = paths[need.name]
        elif (claim := claims[need.name]) is not None and claim.spec.volume_name:
            links[VolumeLink(CLAIM_LINKS, claim.spec.volume_name)] = paths[need.name]
    return links


def linked_host_path(need: HostPath, target: str, prefixes: tuple[str, ...]) -> HostPath:
    """Return the needs of a hostPath volume whose path is a link to ``target``. Raises VolumeFailed.

    Allowing the kubelet directory, as drivers require, must not also allow the data of every claim.
    """
    prefix = need.prefix and host_paths.covering_prefix(target, prefixes)
    if need.prefix and not prefix:
        raise VolumeFailed(f"hostPath {need.path} is a link to {target}: add a parent of that to hostPathPrefixes")
    return HostPath(name=need.name, path=target, kind="Directory", prefix=prefix)


def follows_configuration(pod: Pod) -> bool:
    """Return whether any volume depends on objects that can change while the pod runs."""
    return any(map(is_generated, pod.spec.volumes))


def _plan_inline_volume(volume: Volume, context: FileContext, prefixes: tuple[str, ...]) -> VolumeNeed:
    if volume.empty_dir is not None:
        in_memory = volume.empty_dir.medium == "Memory"
        size = quantity.memory_bytes(volume.empty_dir.size_limit) if volume.empty_dir.size_limit else 0
        return EmptyDir(
            name=volume.name, in_memory=in_memory, size_bytes=_memory_volume_size(size, context) if in_memory else size
        )
    if volume.host_path is not None:
        return _host_path(volume.name, volume.host_path, context.pod, prefixes)
    if volume.nfs is not None:
        return NfsMount(name=volume.name, share=_share(volume.nfs, ()))
    if volume.csi is not None:
        if (source := csi_source(volume.csi)) is None:
            raise VolumeFailed(f"volume {volume.name!r} needs a valid csi.driver, and only strings in volumeAttributes")
        return inline_mount(context.pod, volume.name, source)
    if is_generated(volume):
        try:
            files = generated_files(volume, context)
        except ConfigMissing as error:
            raise VolumeSourceMissing(volume.name, error.message) from error
        return GeneratedFiles(name=volume.name, files=files, secret=volume.config_map is None)
    if all(getattr(volume, name) is None for name in volume.__struct_fields__ if name != "name"):
        return EmptyDir(name=volume.name, in_memory=False, size_bytes=0)  # as in Kubernetes
    raise VolumeFailed(f"volume {volume.name!r} has an unsupported volume source")


def _host_path(name: str, source: HostPathVolumeSource, pod: Pod, prefixes: tuple[str, ...]) -> HostPath:
    """Return the needs of a hostPath volume.

    The path is unconfined if the pod predates the prefix setting, or if it uses bidirectional mount propagation. The
    latter requires a privileged container, which can reach the host without a symlink.
    """
    prefix = host_paths.covering_prefix(source.path, prefixes)
    bidirectional = any(
        mount.name == name and mount.mount_propagation == "Bidirectional"
        for container in pod.spec.init_and_main_containers
        for mount in container.volume_mounts
    )
    if not prefix or prefix == "/" or bidirectional:
        return HostPath(name=name, path=source.path, kind=source.type or "")
    return HostPath(name=name, path=host_paths.normalized(source.path), kind=source.type or "", prefix=prefix)


def _memory_volume_size(size_bytes: int, context: FileContext) -> int:
    """Return the size of a memory-backed emptyDir, capped by the pod's limits and the node's allocatable memory."""
    containers = context.pod.spec.containers
    limits = [each.resources.limits.get("memory") if each.resources is not None else None for each in containers]
    bounds = [size_bytes] if size_bytes else []
    if all(limits):
        bounds.append(sum(quantity.memory_bytes(limit) for limit in limits if limit))
    if node := context.allocatable.get("memory"):
        bounds.append(quantity.memory_bytes(node))
    return min(bounds, default=0)


def _share(source: NFSVolumeSource, options: tuple[str, ...]) -> NfsShare:
    return NfsShare(server=source.server, path=source.path, options=options, read_only=bool(source.read_only))


def _plan_claim(pod: Pod, use: ClaimUse, assignments: VolumeLookup, prepared: Collection[str]) -> VolumeNeed:
    namespace, name = pod.metadata.namespace, use.claim
    claim = assignments.claim(namespace, name)
    if claim is None:
        raise VolumePending(f'persistentvolumeclaim "{name}" not found')
    if use.own and not is_created_for(claim, pod):
        raise VolumeFailed(f'persistentvolumeclaim "{name}" was not created for the pod')
    if claim.status.phase != "Bound" or not claim.spec.volume_name:
        raise VolumePending(f'persistentvolumeclaim "{name}" is not bound to a volume yet')
    volume = assignments.volume(claim.spec.volume_name)
    if volume is None:
        raise VolumePending(f'persistentvolume "{claim.spec.volume_name}" is not known to this node yet')
    reference = volume.spec.claim_ref
    if reference is None or reference.uid != claim.metadata.uid:
        raise VolumePending(f'persistentvolume "{volume.metadata.name}" is not bound to claim "{name}"')
    is_empty = storage.AWAITS_RESTORE in claim.metadata.annotations and not is_mount_pod(pod)
    if is_empty or {storage.BUSY, storage.RESTORE_PENDING} & volume.metadata.annotations.keys():
        raise VolumePending(f'the data of persistentvolumeclaim "{name}" is being moved or restored')
    if (record := read_replication(volume)) is not None and record.stage != "Active":
        status = read_status(volume)
        why = f": {status.message}" if status is not None and status.message else ""
        raise VolumePending(f'the replicated volume of persistentvolumeclaim "{name}" is not ready{why}')
    if "ReadWriteOncePod" in claim.spec.access_modes and (other := _competing_pod(pod, name, assignments, prepared)):
        raise VolumeFailed(
            f'volume uses the ReadWriteOncePod access mode and is already in use by another pod: "{other}"'
        )
    if (source := csi_source(volume.spec.csi)) is not None:
        read_only = use.read_only or is_read_only(volume)
        return CsiMount(name=use.volume, pod=pod, source=source, volume=volume, read_only=read_only)
    return _plan_persistent_volume(use, volume)


def _plan_persistent_volume(use: ClaimUse, volume: PersistentVolume) -> VolumeNeed:
    spec = volume.spec
    if spec.volume_mode == "Block":
        raise VolumeFailed(f'persistentvolume "{volume.metadata.name}" has volumeMode Block, which needs a CSI driver')
    if spec.nfs is not None:
        share = _share(spec.nfs, spec.mount_options)
        return NfsMount(
            name=use.volume, share=msgspec.structs.replace(share, read_only=share.read_only or use.read_only)
        )
    if spec.host_path is not None:
        return HostPath(name=use.volume, path=spec.host_path.path, kind=spec.host_path.type or "")
    if spec.local is None:
        raise VolumeFailed(f'persistentvolume "{volume.metadata.name}" has an unsupported volume source')
    if storage.is_locally_provisioned(volume):
        made = storage.DIRECTORY_CREATED in volume.metadata.annotations
        name, uid, layout = volume.metadata.name, volume.metadata.uid, layout_of(volume)
        return ProvisionedDirectory(
            name=use.volume,
            volume=name,
            uid=uid,
            made=made,
            read_only=use.read_only,
            layout=layout if layout.fs_type or layout.host_directory else PLAIN_DIRECTORY,
            is_replicated=read_replication(volume) is not None,
        )
    return LocalVolumeDirectory(name=use.volume, path=host_paths.normalized(spec.local.path), read_only=use.read_only)


def _competing_pod(pod: Pod, claim: str, assignments: VolumeLookup, prepared: Collection[str]) -> str:
    """Return the name of another pod on this node that takes precedence for the claim, or "".

    Precedence goes to a pod whose volumes are already set up, then to a running pod, then to the older pod.
    """

    def rank(one: Pod) -> tuple[bool, bool, float, str]:
        meta = one.metadata
        return meta.uid not in prepared, one.status.phase != "Running", meta.created_seconds, meta.uid

    rivals = [
        other
        for other in assignments.pods().values()
        if other.metadata.namespace == pod.metadata.namespace
        and other.metadata.uid != pod.metadata.uid
        and not other.has_finished
        and uses_claim(other, claim)
        and rank(other) < rank(pod)
    ]
    return rivals[0].metadata.name if rivals else ""
