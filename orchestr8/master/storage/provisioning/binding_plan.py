"""The writes and events that one pass over all claims collects. Pure."""

from __future__ import annotations

from datetime import datetime

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.events import Event, EventReport, EventSubject
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume, StorageClass
from orchestr8.master.policy.namespace_limits.quota_enforcement import QuotaCharges
from orchestr8.master.state.events import event_name
from orchestr8.store.plan import Create, PlannedEvent, Update, UpdateQuota, Write
from orchestr8.store.view import View

CONTROLLER_NAME = "persistentvolume-controller"


class BindingPlan:
    """``volumes`` includes the planned changes, so that no two claims get the same volume or disk space."""

    def __init__(self, view: View, now: datetime) -> None:
        self.view = view
        self.now = now
        self.classes = {each.metadata.name: each for each in view.list(StorageClass)}
        self.volumes = {each.metadata.name: each for each in view.list(PersistentVolume)}
        self.nodes = view.list(Node)
        self.writes: list[Write] = []
        self.events: list[PlannedEvent] = []
        self._charged_namespaces: set[str] = set()
        self._volume_writes: dict[str, int] = {}  # by name, the position in ``writes``

    def charge_quotas(self, old: PersistentVolumeClaim, new: PersistentVolumeClaim) -> bool:
        """Charge a new class or size, and return whether the change may be written.

        Decisions read the stored quotas, so a namespace gets one charge per plan. Its write triggers the next plan.
        """
        charges = QuotaCharges(self.view)
        namespace = new.metadata.namespace
        if namespace in self._charged_namespaces:
            return False
        if problem := charges.charge(old, new):
            self.record_event(old, "Warning", "ProvisioningFailed", problem)
            return False
        for quota in charges.charged_quotas:
            self._charged_namespaces.add(namespace)
            self.writes.append(UpdateQuota(quota))
        return True

    def record_event(self, claim: PersistentVolumeClaim, type_: str, reason: str, message: str) -> None:
        """Record an event unless it already exists, because every change to any claim reconciles all claims."""
        meta = claim.metadata
        report = EventReport(EventSubject(claim.kind, meta.name, meta.namespace, meta.uid), type_, reason, message)
        if self.view.get(Event, meta.namespace, event_name(report, CONTROLLER_NAME, "")) is None:
            self.events.append(PlannedEvent(claim, type_, reason, message))

    def create_volume(self, volume: PersistentVolume) -> None:
        self.volumes[volume.metadata.name] = volume
        self._volume_writes[volume.metadata.name] = len(self.writes)
        self.writes.append(Create(volume))

    def update_volume(self, volume: PersistentVolume) -> None:
        """Plan a change, as part of the volume's earlier write if it has one."""
        name = volume.metadata.name
        if volume == self.volumes[name]:
            return
        self.volumes[name] = volume
        if (position := self._volume_writes.get(name)) is None:
            self._volume_writes[name] = len(self.writes)
            self.writes.append(Update(volume))
        else:
            self.writes[position] = Create(volume) if isinstance(self.writes[position], Create) else Update(volume)
