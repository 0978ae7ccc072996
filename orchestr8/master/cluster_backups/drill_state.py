"""Turns a restored state into that of a drill, and lists the addresses that the drill must avoid.

These changes let the applications run on one closed host. They are not what closes it: see outbound/drill.py,
worker/network/drill.py and policy/drill_pods.py.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable, Iterator

from orchestr8.api.admission.webhooks import MutatingWebhookConfiguration, ValidatingWebhookConfiguration
from orchestr8.api.cluster.api_settings import ApiSettings, ApiStatus
from orchestr8.api.cluster.ingress_settings import AcmeSettings
from orchestr8.api.cluster.maintenance_settings import MaintenanceSettings
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.settings import ClusterSettings
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.fields import change
from orchestr8.api.images.names import InvalidImageName, parse
from orchestr8.api.meta import Object, ObjectMeta, controller_of, with_metadata
from orchestr8.api.network import load_balancer
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.network.service import Service
from orchestr8.api.network.sites import nat_address
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.host_directory import CONFINED_TO, HOST_DIRECTORY, host_directory_of
from orchestr8.api.storage.layout import supports_backups
from orchestr8.api.storage.replication import is_replicated_class, read_replication, without_replication
from orchestr8.api.storage.volume import PersistentVolume, PersistentVolumeSpec, StorageClass
from orchestr8.api.well_known import PROXY_LABEL
from orchestr8.api.workloads.jobs import CronJob, Job
from orchestr8.master.cluster_backups.recovery import apply_writes
from orchestr8.master.controllers.workloads.job_status import finished_condition
from orchestr8.master.notifications.channels import channels
from orchestr8.master.policy.drill_pods import drill_obstacle
from orchestr8.master.state.batches import key_of, put
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.state.drill_record import DRILL_KEY
from orchestr8.master.storage.provisioning.new_volumes import placed_on
from orchestr8.master.volume_rules import matching
from orchestr8.master.volume_rules.backup_target import TARGET_KEY, put_settings, read_target
from orchestr8.master.volume_rules.volume_backups import claim_of
from orchestr8.store.command import Delete, Key, Put
from orchestr8.store.state import State
from orchestr8.store.view import View
from orchestr8.util.names import NameGenerator

# Old events would be mistaken for the drill's own, and an attachment would wait for a CSI driver that does not run.
_DROPPED_KINDS = ("Pod", "Node", "Event", "VolumeAttachment")
_FINALIZER = "orchestr8.io/drill"
_NO_NODE = Node(metadata=ObjectMeta(name="not-restored", annotations={storage.VOLUMES_PATH: "/nonexistent"}))


def production_hosts(view: View) -> set[str]:
    """Return the addresses, ranges (FIRST-LAST) and names of everything that the state knows to be production's."""
    spec = cluster_settings(view).spec
    hosts = {*spec.api.hosts}
    for pool in spec.load_balancer.pools:
        hosts.update(f"{first}-{last}" for first, last in load_balancer.ranges(pool))
    for node in view.list(Node):
        hosts.update((nat_address(node), *(each.address for each in node.status.addresses if each.type != "Hostname")))
    for service in view.list(Service):
        hosts.update((*load_balancer.addresses(service), *service.spec.external_ips))
    sources = (
        *(each.spec.nfs for each in view.list(PersistentVolume)),
        *(volume.nfs for pod in view.list(Pod) for volume in pod.spec.volumes),
    )
    hosts.update(each.server.strip("[]") for each in sources if each is not None)
    sites = {rule.host for ingress in view.list(Ingress) for rule in ingress.spec.rules}
    hosts.update(name for each in registries(view) if (name := each.partition(":")[0]) in sites)
    return hosts - {""}


def registries(view: View) -> set[str]:
    """Return each registry and mirror that the pods need, as HOST or HOST:PORT."""
    found = {mirror.partition("/")[0] for each in cluster_settings(view).spec.registries for mirror in each.mirrors}
    for image in {container.image or "" for pod in view.list(Pod) for container in pod.spec.all_containers}:
        try:
            found.add(parse(image).registry)
        except InvalidImageName:
            continue  # production cannot pull it either
    return found


def make_drill(state: State, names: NameGenerator, now: dt.datetime) -> dict[str, str]:
    """Change the state, before its target is adopted. Return why each workload will not run, by its description."""
    # Admission refuses every update of the marker, so its finalizer also prevents its deletion.
    metadata = ObjectMeta(name=DRILL_KEY.name, namespace=DRILL_KEY.namespace, finalizers=(_FINALIZER,))
    marker = ConfigMap(metadata=metadata)
    _apply_each(state, [put_settings(state.view(), marker, names, now), *_storage_writes(state.view())])
    view = state.view()
    untested = {
        _workload_of(view, pod): obstacle
        for pod in view.list(Pod)
        if not pod.has_finished and PROXY_LABEL not in pod.metadata.labels
        if (obstacle := drill_obstacle(pod.spec, pod.metadata.namespace, view))
    }
    _apply_each(state, [*map(Delete, _dropped_keys(view)), *map(put, _closed_objects(view))])
    return untested


def _apply_each(state: State, writes: Iterable[Put | Delete]) -> None:
    for each in writes:
        apply_writes(state, (each,))


def _workload_of(view: View, obj: Object) -> str:
    """Describe the workload of a pod, as in ``deployment shop/web``."""
    for kinds in (("ReplicaSet", "StatefulSet", "DaemonSet", "Job"), ("Deployment",)):
        owner = controller_of(obj)
        if owner and owner.kind in kinds and (stored := view.stored(owner.kind, obj.metadata.namespace, owner.name)):
            obj = stored.obj
    return f"{obj.kind.lower()} {obj.metadata.namespace}/{obj.metadata.name}"


def _dropped_keys(view: View) -> set[Key]:
    """Without the target's Secret, the drill has only the keys that it was given."""
    keys = {each.key for kind in _DROPPED_KINDS for each in view.stored_list(kind)}
    keys.update(Key("Secret", each.namespace, each.name) for each in channels(view))
    if (target := read_target(view)) and (secret := view.get(Secret, TARGET_KEY.namespace, target.secret)):
        keys.add(key_of(secret))
    return keys


def _closed_objects(view: View) -> Iterator[Object]:
    yield from map(_closed_settings, view.list(ClusterSettings))
    for cron_job in view.list(CronJob):
        yield change(cron_job, spec=change(cron_job.spec, suspend=True))
    for job in (each for each in view.list(Job) if finished_condition(each) is None):
        yield change(job, spec=change(job.spec, suspend=True))
    # A webhook outside the cluster is out of reach, so it would refuse every pod.
    for validating in view.list(ValidatingWebhookConfiguration):
        yield change(validating, webhooks=tuple(each for each in validating.webhooks if not each.client_config.url))
    for mutating in view.list(MutatingWebhookConfiguration):
        yield change(mutating, webhooks=tuple(each for each in mutating.webhooks if not each.client_config.url))


def _closed_settings(settings: ClusterSettings) -> ClusterSettings:
    spec = settings.spec
    ingress = change(spec.ingress, node_selector={}, acme=AcmeSettings(), trusted_proxies=(), proxy_protocol=None)
    balancer = change(spec.load_balancer, pools=())
    spec = change(spec, api=ApiSettings(), ingress=ingress, load_balancer=balancer, maintenance=MaintenanceSettings())
    return change(settings, spec=spec, status=change(settings.status, api=ApiStatus()))


def _storage_writes(view: View) -> Iterator[Put | Delete]:
    """Move every volume that has backups to the drill's own disk, as a copy does with its claims."""
    for storage_class in view.list(StorageClass):
        if matching.has_external_provisioner(storage_class) or matching.is_host_class(storage_class):
            yield Delete(key_of(storage_class))
        elif is_replicated_class(storage_class):
            parameters = {key: text for key, text in storage_class.parameters.items() if key == "fsType"}
            yield put(change(storage_class, parameters=parameters))
    for volume in filter(supports_backups, view.list(PersistentVolume)):
        claim, is_own = claim_of(view, volume), storage.is_locally_provisioned(volume) and not host_directory_of(volume)
        if claim is None:  # reclaiming it would delete production's data
            yield Delete(key_of(volume))
        elif is_own and read_replication(volume) is not None:
            yield put(without_replication(volume, storage.node_of(volume)))
        elif not is_own:
            kept = {key: text for key, text in claim.metadata.annotations.items() if key != HOST_DIRECTORY}
            yield put(with_metadata(matching.with_class(claim, storage.LOCAL_CLASS), annotations=kept))
            yield put(_as_local(volume))


def _as_local(volume: PersistentVolume) -> PersistentVolume:
    """Return a directory on a node that is gone. It keeps its UID, by which its backups are found."""
    annotations = {key: text for key, text in volume.metadata.annotations.items() if key != CONFINED_TO}
    annotations |= {storage.PROVISIONED_BY: storage.PROVISIONER, storage.DIRECTORY_CREATED: "yes"}
    spec = PersistentVolumeSpec(
        access_modes=volume.spec.access_modes,
        capacity=volume.spec.capacity,
        claim_ref=volume.spec.claim_ref,
        persistent_volume_reclaim_policy="Delete",
        storage_class_name=storage.LOCAL_CLASS,
        volume_mode=volume.spec.volume_mode,
    )
    finalizers = (storage.PROTECTION, storage.NODE_FINALIZER)
    return placed_on(change(with_metadata(volume, annotations=annotations, finalizers=finalizers), spec=spec), _NO_NODE)
