"""Create the objects that every cluster starts with, and re-create them if they are deleted. Pure.

Each class is one controller, listed in master/controller_registry.py.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import timedelta

import msgspec

from orchestr8.api.cluster.priority import SYSTEM_CLASSES, PriorityClass
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.token_volume import ROOT_CA, ROOT_CA_ENTRY
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.host_directory import HOST_CLASS
from orchestr8.api.storage.replication import COPIES_PARAMETER, REPLICATED_CLASS
from orchestr8.api.storage.volume import StorageClass
from orchestr8.master.access import trust_record
from orchestr8.master.controllers import Moment
from orchestr8.master.policy.namespace_limits.quota_enforcement import limit_violation
from orchestr8.pki.trust import Trust
from orchestr8.store import shares
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, Update, Write
from orchestr8.store.view import Change, View

NAMESPACES = ("default", "kube-node-lease", "kube-public", "kube-system")
_ALL_NAMESPACES = Key("Namespace", "", "")
_REJECTED_RETRY = timedelta(seconds=10)
_STORAGE_CLASSES: dict[str, tuple[str, dict[str, str]]] = {  # name -> provisioner and parameters
    storage.LOCAL_CLASS: (storage.PROVISIONER, {}),
    storage.DISK_CLASS: (storage.DISK_PROVISIONER, {}),
    REPLICATED_CLASS: (storage.DISK_PROVISIONER, {COPIES_PARAMETER: "2"}),
    HOST_CLASS: (storage.HOST_PROVISIONER, {}),
}


class InitialObjects:
    """Controller for the initial namespaces, each namespace's default ServiceAccount and the system PriorityClasses.

    It also records which namespaces exceed their share of the store when a cluster first runs a version with shares.

    Source: Kubernetes, "Namespaces" (initial namespaces) and "Service Accounts".
    """

    @staticmethod
    def decide(view: View, key: Key, now: Moment) -> Plan:
        """Reconcile all of these objects at once; ``key`` is constant."""
        writes: list[Write] = []
        for name in NAMESPACES:
            if view.get(Namespace, "", name) is None:
                writes.append(Create(apply_defaults(Namespace(metadata=ObjectMeta(name=name)))))
        if not shares.are_enforced(view):
            writes.append(Create(shares.new_baselines(view)))
        retry_at = None
        for namespace in view.list(Namespace):
            name = namespace.metadata.name
            if namespace.metadata.deletion_timestamp is None and view.get(ServiceAccount, name, "default") is None:
                account = ServiceAccount(metadata=ObjectMeta(name="default", namespace=name))
                if limit_violation(view, account):  # a rejected write would block those for other namespaces
                    retry_at = now.wall + _REJECTED_RETRY
                else:
                    writes.append(Create(account))
        missing = [each for each in SYSTEM_CLASSES if view.get(PriorityClass, "", each.metadata.name) is None]
        return Plan((*writes, *(Create(each) for each in missing)), wake_at=retry_at)

    @staticmethod
    def affected(change: Change, view: View) -> Iterator[Key]:
        if change.key.kind in ("Namespace", "PriorityClass") or (change.key.name == "default" and change.after is None):
            yield _ALL_NAMESPACES

    @staticmethod
    def all_keys(view: View) -> Iterable[Key]:
        return (_ALL_NAMESPACES,)


class RootCertificate:
    """Controller that publishes the cluster's CA certificates in every namespace, so that pods can verify the API.

    Source: Kubernetes, "Projected Volumes" and "Managing Service Accounts" (kube-root-ca.crt).
    """

    @staticmethod
    def decide(view: View, key: Key, now: Moment, trust: Trust | None) -> Plan:
        """Reconcile the ConfigMap of one namespace."""
        namespace = view.get(Namespace, "", key.name)
        if trust is None or namespace is None or namespace.metadata.deletion_timestamp is not None:
            return NOTHING
        stored, data = view.get(ConfigMap, key.name, ROOT_CA), {ROOT_CA_ENTRY: trust.authorities.bundle_pem.decode()}
        if stored is None:
            return Plan((Create(ConfigMap(metadata=ObjectMeta(name=ROOT_CA, namespace=key.name), data=data)),))
        return NOTHING if stored.data == data else Plan((Update(msgspec.structs.replace(stored, data=data)),))

    @staticmethod
    def affected(change: Change, view: View) -> Iterator[Key]:
        if change.key.kind == "Namespace":
            yield change.key
        elif change.key == trust_record.KEY:
            yield from RootCertificate.all_keys(view)
        elif change.key.name == ROOT_CA:
            yield Key("Namespace", "", change.key.namespace)

    @staticmethod
    def all_keys(view: View) -> Iterator[Key]:
        for stored in view.stored_list("Namespace"):
            yield stored.key


class LocalStorageClass:
    """Controller for the StorageClasses on the nodes' own disks: ``local``, ``disk`` and ``replicated``.

    These classes always exist, and an existing class of the same name is never changed. ``local`` starts as the
    default; to choose another default, remove its annotation. A volume is provisioned when the claim's first pod is
    scheduled, because it is usable only on the nodes that hold it.
    """

    @staticmethod
    def decide(view: View, key: Key, now: Moment) -> Plan:
        """Reconcile one built-in StorageClass."""
        if view.get(StorageClass, "", key.name) is not None:
            return NOTHING
        annotations = {storage.DEFAULT_CLASS: "true"} if key.name == storage.LOCAL_CLASS else {}
        provisioner, parameters = _STORAGE_CLASSES[key.name]
        storage_class = StorageClass(
            metadata=ObjectMeta(name=key.name, annotations=annotations),
            provisioner=provisioner,
            parameters=parameters,
            volume_binding_mode="WaitForFirstConsumer",
            allow_volume_expansion=True,
        )
        return Plan((Create(apply_defaults(storage_class)),))

    @staticmethod
    def affected(change: Change, view: View) -> Iterator[Key]:
        if change.key.name in _STORAGE_CLASSES and change.after is None:
            yield change.key

    @staticmethod
    def all_keys(view: View) -> Iterable[Key]:
        return [Key("StorageClass", "", name) for name in _STORAGE_CLASSES]
