"""Says which data of a workload no backup holds, and why. Every report of that asks here. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import partial

from msgspec.structs import replace

from orchestr8.api.encoding import codec
from orchestr8.api.meta import Object, controller_of
from orchestr8.api.pods.host_paths import covering_prefix
from orchestr8.api.pods.pod import Pod, PodSpec, Volume
from orchestr8.api.storage.backup_policy import is_opted_out
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.csi_volume import is_read_only
from orchestr8.api.storage.host_directory import is_system_path
from orchestr8.api.storage.layout import supports_backups
from orchestr8.api.storage.unprotected_data import (
    EXCLUDED,
    FILES_CHANGED,
    NO_BACKUP_YET,
    NO_TARGET,
    TARGET_UNREACHABLE,
    TEMPORARY,
    UNSUPPORTED,
    UnprotectedData,
)
from orchestr8.api.storage.volume import PersistentVolume, node_of
from orchestr8.api.well_known import HOSTNAME_LABEL
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.jobs import CronJob, Job
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.api.workloads.replication_controller import ReplicationController
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.applications.boundary import APPLICATION, Ref
from orchestr8.applications.followers import FOLLOWS
from orchestr8.applications.image_volumes import EPHEMERAL_PATHS, ephemeral_paths
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.master.state.boundaries import BOUNDARY_KINDS, boundaries_in
from orchestr8.master.volume_rules.backup_target import read_outage, read_target
from orchestr8.master.volume_rules.volume_backups import status_in
from orchestr8.store.view import View

_TEMPLATED = (Deployment, StatefulSet, DaemonSet, Job, ReplicaSet, ReplicationController)
_WORKLOAD_KINDS = frozenset(each.__name__ for each in (*_TEMPLATED, CronJob, Pod))
_READ_KINDS = _WORKLOAD_KINDS | BOUNDARY_KINDS | {"PersistentVolume"}
_NOT_FILES = ("Socket", "CharDevice", "BlockDevice")
_PLUGIN_PATHS = ("/etc/cni", "/opt/cni", "/etc/cdi", "/var/log/pods", "/var/log/containers")


def unprotected_data(view: View, workload: Object) -> list[UnprotectedData]:
    """Return the data of a workload or pod that no backup holds. Any other object has none."""
    if (spec := _pod_spec(workload)) is None:
        return []
    meta = workload.metadata
    title = f"{type(workload).__name__.lower()}/{meta.name}"
    own = partial(UnprotectedData, namespace=meta.namespace, workload=title)
    reason = EXCLUDED if is_opted_out(meta.annotations) else UNSUPPORTED
    written, found = _written_paths(spec), []
    for volume in spec.volumes:
        if source := volume.persistent_volume_claim:
            claim = view.get(PersistentVolumeClaim, meta.namespace, source.claim_name)
            if data := claim and _of_claim(view, claim, is_written=volume.name in written):
                found.append(data)
        elif volume.name not in written:
            continue
        elif path := _host_data_path(volume):
            pinned = tuple(filter(None, [spec.node_name or spec.node_selector.get(HOSTNAME_LABEL)]))
            found.append(own(place=f"host path {path}", reason=reason, is_on_host=True, nodes=pinned))
        elif volume.nfs is not None:
            found.append(own(place=f"NFS share {volume.nfs.server}:{volume.nfs.path}", reason=reason))
        elif volume.csi is not None:
            found.append(own(place=f"CSI volume {written[volume.name]}", reason=reason))
        elif volume.empty_dir is not None and not volume.empty_dir.medium and _is_compose_service(workload):
            found.append(own(place=f"anonymous volume {written[volume.name]}", reason=TEMPORARY))
    if EPHEMERAL_PATHS in meta.annotations and isinstance(workload, Deployment):
        found += (own(place=f"path {each}", reason=TEMPORARY) for each in ephemeral_paths(codec.to_builtins(workload)))
    return list(dict.fromkeys(found))


def unprotected_among(view: View, workloads: Iterable[Object]) -> list[UnprotectedData]:
    """Return the unprotected data of several workloads, with its applications. A shared claim is listed once."""
    merged: dict[tuple[str, str], UnprotectedData] = {}
    for workload in workloads:
        for each in unprotected_data(view, workload):
            known = merged.get(key := (each.namespace, each.name), each)
            users = boundaries_in(view, each.namespace).users_of(Ref(type(workload).__name__, workload.metadata.name))
            applications = {*known.applications, *(user.name for user in users if user.kind == APPLICATION)}
            merged[key] = replace(each, applications=tuple(sorted(applications)))
    return list(merged.values())


def all_unprotected(view: View) -> tuple[UnprotectedData, ...]:
    """Return the unprotected data of the cluster, including claims that nothing mounts. Exclusions come last."""
    return view.derived(_READ_KINDS, _list_unprotected)


def host_data(view: View, pod: Pod) -> list[UnprotectedData]:
    """Return the data that the pod would lack on another node, although nothing would keep it from starting there."""
    return [each for each in unprotected_data(view, pod) if each.is_on_host]


def _list_unprotected(view: View) -> tuple[UnprotectedData, ...]:
    workloads = list(_top_workloads(view))
    found = unprotected_among(view, workloads)
    mounted = {(each.metadata.namespace, name) for each in workloads for name in _claim_names(each)}
    bound = set()
    for claim in view.list(PersistentVolumeClaim):
        key = claim.metadata.namespace, claim.metadata.name
        is_scratch = any(each.kind in (claim.kind, "Pod") for each in claim.metadata.owner_references)
        if claim.status.phase == "Bound" and not is_scratch:
            bound.add(key)
            if key not in mounted and (data := _of_claim(view, claim, is_written=True)):
                found.append(data)
    nodes = _nodes_by_place(view, {each.namespace for each in found if each.is_on_host})
    located = (
        replace(each, nodes=each.nodes or tuple(sorted(nodes.get((each.namespace, each.place), ()))))
        for each in found
        if not each.claim or (each.namespace, each.claim) in bound
    )
    return tuple(sorted(located, key=lambda each: (each.reason in (EXCLUDED, TEMPORARY), each.namespace, each.name)))


def _of_claim(view: View, claim: PersistentVolumeClaim, *, is_written: bool) -> UnprotectedData | None:
    """A volume that orchestr8 could back up is data however it is mounted."""
    meta, volume = claim.metadata, view.get(PersistentVolume, "", claim.spec.volume_name or "")
    data = partial(UnprotectedData, namespace=meta.namespace, place=f"claim {meta.name}", claim=meta.name)
    if volume is not None and not supports_backups(volume):
        if not is_written or is_read_only(volume):
            return None
        return data(
            reason=EXCLUDED if is_opted_out(meta.annotations) else UNSUPPORTED,
            is_on_host=volume.spec.host_path is not None or volume.spec.local is not None,
            nodes=tuple(filter(None, [node_of(volume)])),
        )
    if is_opted_out(meta.annotations):
        return data(reason=EXCLUDED)
    if (target := read_target(view)) is None:
        return data(reason=NO_TARGET)
    if volume is None or (last := status_in(target, volume).last) is None:
        return data(reason=NO_BACKUP_YET)
    if read_outage(view) is not None:
        return data(reason=TARGET_UNREACHABLE)
    return data(reason=FILES_CHANGED) if last.may_be_inconsistent else None


def _written_paths(spec: PodSpec) -> dict[str, str]:
    """Return the mount path of each volume that a container can write to. A storage driver only propagates mounts."""
    read_only = {
        each.name
        for each in spec.volumes
        if (each.persistent_volume_claim and each.persistent_volume_claim.read_only)
        or (each.nfs and each.nfs.read_only)
        or (each.csi and each.csi.get("readOnly"))
    }
    return {
        mount.name: mount.mount_path
        for container in spec.init_and_main_containers
        for mount in container.volume_mounts
        if not (mount.read_only or mount.name in read_only or mount.mount_propagation == "Bidirectional")
    }


def _host_data_path(volume: Volume) -> str:
    source = volume.host_path
    if source is None or source.type in _NOT_FILES:
        return ""
    return "" if is_system_path(source.path) or covering_prefix(source.path, _PLUGIN_PATHS) else source.path


def _is_compose_service(workload: Object) -> bool:
    return PROJECT_LABEL in workload.metadata.labels and FOLLOWS not in workload.metadata.labels


def _pod_spec(workload: Object) -> PodSpec | None:
    if isinstance(workload, Pod):
        return workload.spec
    if isinstance(workload, CronJob):
        return workload.spec.job_template.spec.template.spec
    return workload.spec.template.spec if isinstance(workload, _TEMPLATED) and workload.spec.template else None


def _claim_names(workload: Object) -> Iterator[str]:
    volumes = spec.volumes if (spec := _pod_spec(workload)) else ()
    return (each.persistent_volume_claim.claim_name for each in volumes if each.persistent_volume_claim)


def _top_workloads(view: View) -> Iterator[Object]:
    """Yield the workloads and pods that no other workload controls."""
    for kind in sorted(_WORKLOAD_KINDS):
        for each in (stored.obj for stored in view.stored_list(kind)):
            owner = controller_of(each)
            if not (owner and owner.kind in _WORKLOAD_KINDS) and not (isinstance(each, Pod) and each.has_finished):
                yield each


def _nodes_by_place(view: View, namespaces: Iterable[str]) -> dict[tuple[str, str], set[str]]:
    nodes = defaultdict(set)
    for pod in (pod for namespace in namespaces for pod in view.list(Pod, namespace)):
        for each in host_data(view, pod) if pod.spec.node_name else ():
            nodes[each.namespace, each.place].add(pod.spec.node_name or "")
    return nodes
