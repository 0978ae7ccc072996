"""Plan a new volume for a claim, or record why there is none. Each step returns the updated claim. Pure."""

from __future__ import annotations

from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery import quantity
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage import growth
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim, storage_of
from orchestr8.api.storage.nas import NfsExport, class_export
from orchestr8.api.storage.replication import is_replicated_class, with_new_replication
from orchestr8.api.storage.volume import StorageClass, class_of
from orchestr8.master.policy.host_directories import AWAITING_POD, requested_directory
from orchestr8.master.storage.provisioning.binding_plan import BindingPlan
from orchestr8.master.storage.provisioning.bindings import bound_claim, bound_volume
from orchestr8.master.storage.provisioning.new_volumes import (
    choose_node,
    find_provisioning_problem,
    provision_local_volume,
    provision_nfs_volume,
)
from orchestr8.master.storage.provisioning.volume_growth import SizeLimits, with_allocation
from orchestr8.master.storage.snapshots.sources import CLONE_FROM, DataSource, find_data_source
from orchestr8.master.volume_rules import matching as rules
from orchestr8.store.plan import Create

# External provisioners handle only the claims that name them in these annotations. Older ones read the second.
_PROVISIONER_ANNOTATIONS = ("volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner")
_FAILED = ("Warning", "ProvisioningFailed")


def provision(
    plan: BindingPlan, claim: PersistentVolumeClaim, storage_class: StorageClass | None, node: Node | None
) -> PersistentVolumeClaim:
    """Hand the claim to the provisioner of its class. ``node`` is that of its first pod, if the class awaits one."""
    if storage_class is not None and (export := class_export(storage_class)) is not None:
        return _provision_nfs(plan, claim, storage_class, export)
    if storage_class is not None and rules.has_external_provisioner(storage_class):
        return _delegate_provisioning(plan, claim, storage_class, node)
    if not rules.is_local(storage_class) or storage_class is None:
        plan.record_event(claim, *_no_volume_event(claim, storage_class))
        return claim
    if message := find_provisioning_problem(claim):
        plan.record_event(claim, "Warning", "ProvisioningFailed", message)
        return claim
    return _provision_local(plan, claim, storage_class, node)


def provision_copy(
    plan: BindingPlan, claim: PersistentVolumeClaim, storage_class: StorageClass
) -> PersistentVolumeClaim:
    """Provision a volume on the node of the claim's data source. The node is known, so no pod is awaited."""
    source = find_provisioning_problem(claim) or find_data_source(plan.view, claim)
    if isinstance(source, str):
        problem = source
    elif source.size_bytes > growth.allocated_bytes(claim) and _grows_to(plan, claim, storage_class, source):
        sized = with_allocation(claim, source.size_bytes)
        return sized if plan.charge_quotas(claim, sized) else claim
    elif source.size_bytes > growth.allocated_bytes(claim):
        problem = (
            f"the data source has a size of {quantity.format_bytes(source.size_bytes)}, but the claim requests "
            f"{storage_of(claim)}: create the claim again with a larger request"
        )
    else:
        return _provision_local(plan, claim, storage_class, source.node, source.location)
    plan.record_event(claim, "Warning", "ProvisioningFailed", problem)
    return claim


def _grows_to(plan: BindingPlan, claim: PersistentVolumeClaim, storage_class: StorageClass, source: DataSource) -> bool:
    """The size of a growing source keeps changing, so a growing copy starts with it, whatever it requests."""
    fs_type = rules.requested_layout(claim, storage_class).fs_type
    limits = SizeLimits(plan.view, claim, claim, fs_type, (), ())
    return growth.grows(claim) and bool(fs_type) and limits.obstacle(source.size_bytes) is None


def _provision_local(
    plan: BindingPlan,
    claim: PersistentVolumeClaim,
    storage_class: StorageClass,
    node: Node | None,
    clone_from: str = "",
) -> PersistentVolumeClaim:
    chosen = choose_node(claim, storage_class, plan.nodes if node is None else node, plan.volumes.values())
    if isinstance(chosen, str):
        plan.record_event(claim, "Warning", "ProvisioningFailed", chosen)
        return claim
    directory = requested_directory(plan.view, claim) if rules.is_host_class(storage_class) else None
    if isinstance(directory, str):
        is_waiting = directory == AWAITING_POD
        plan.record_event(claim, *(("Normal", "WaitForFirstConsumer") if is_waiting else _FAILED), directory)
        return claim
    volume = bound_volume(provision_local_volume(claim, storage_class, chosen, directory), claim, plan.now)
    if is_replicated_class(storage_class):
        volume = with_new_replication(volume, chosen.metadata.name, plan.view.revision)
    if clone_from:
        # DIRECTORY_CREATED stops the node from creating an empty directory in place of the copy.
        marks = {CLONE_FROM: clone_from, storage.DIRECTORY_CREATED: "yes"}
        volume = with_metadata(volume, annotations={**volume.metadata.annotations, **marks})
        plan.record_event(claim, "Normal", "Provisioning", f"copying the data on node {chosen.metadata.name}")
    else:
        message = f"Successfully provisioned volume {volume.metadata.name}"
        plan.record_event(claim, "Normal", "ProvisioningSucceeded", message)
    plan.create_volume(volume)
    return claim if clone_from else bound_claim(claim, volume)


def _provision_nfs(
    plan: BindingPlan, claim: PersistentVolumeClaim, storage_class: StorageClass, export: NfsExport
) -> PersistentVolumeClaim:
    no_copies = "an NFS class cannot copy a dataSource: restore a file instead (orchestr8 volume backup --help)"
    if problem := no_copies if rules.has_data_source(claim) else find_provisioning_problem(claim):
        plan.record_event(claim, "Warning", "ProvisioningFailed", problem)
    else:
        plan.writes.append(Create(bound_volume(provision_nfs_volume(claim, storage_class, export), claim, plan.now)))
        plan.record_event(claim, "Normal", "Provisioning", f"creating the volume's directory on {export.address}")
    return claim


def _delegate_provisioning(
    plan: BindingPlan, claim: PersistentVolumeClaim, storage_class: StorageClass, node: Node | None
) -> PersistentVolumeClaim:
    """Annotate the claim with its external provisioner and its selected node."""
    message = (
        f"Waiting for a volume to be created either by the external provisioner '{storage_class.provisioner}'"
        " or manually by the system administrator. If volume creation is delayed, please verify that the"
        " provisioner is running and correctly registered."
    )
    plan.record_event(claim, "Normal", "ExternalProvisioning", message)
    annotations = {
        **claim.metadata.annotations,
        **dict.fromkeys(_PROVISIONER_ANNOTATIONS, storage_class.provisioner),
    }
    if node is not None:
        annotations[storage.SELECTED_NODE] = node.metadata.name
    return with_metadata(claim, annotations=annotations)


def _no_volume_event(claim: PersistentVolumeClaim, storage_class: StorageClass | None) -> tuple[str, str, str]:
    name = class_of(claim)
    if not name:
        return "Normal", "FailedBinding", "no persistent volumes available for this claim and no storage class is set"
    if storage_class is None:
        return "Warning", "ProvisioningFailed", f'storageclass.storage.k8s.io "{name}" not found'
    return (
        "Warning",
        "ProvisioningFailed",
        ("no existing volume matches, and the storage class does not provision volumes"),
    )
