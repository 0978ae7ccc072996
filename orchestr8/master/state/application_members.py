"""The stored objects that make up an application. Pure.

They have labels but no owner reference, so adoption does not touch them, and no garbage collector deletes them.
"""

from __future__ import annotations

from functools import cached_property
from typing import Any, TypeVar

from orchestr8.api.application import STORED_KIND, Application
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.encoding import codec
from orchestr8.api.meta import Object, controller_of
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.network.policy import NetworkPolicy
from orchestr8.api.network.service import Service
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.jobs import CronJob, Job
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.boundary import application_of
from orchestr8.applications.clone import ISSUED_MARKS
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.followers import FOLLOWS
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.applications.objects import APPLICATION_LABEL
from orchestr8.applications.variables import variable_references
from orchestr8.compose.objects import SERVICE_LABEL, ingress_name
from orchestr8.store.view import View

T = TypeVar("T", bound=Object)
Workload = Deployment | DaemonSet | Job


def find_application(view: View, namespace: str, name: str) -> Application | None:
    stored = view.stored(STORED_KIND, namespace, name)
    return Application.of(stored.obj) if stored is not None and isinstance(stored.obj, CustomObject) else None


class ApplicationMembers:
    """``deployment`` is that of a single container. It hides a Compose project with the same name."""

    def __init__(self, view: View, namespace: str, name: str) -> None:
        self.view, self.namespace, self.name = view, namespace, name
        found = view.get(Deployment, namespace, name)
        self.deployment = found if found and found.metadata.labels.get(APPLICATION_LABEL) == name else None

    def labelled(self, cls: type[T]) -> list[T]:
        return [
            each
            for each in self.view.list(cls, self.namespace)
            if application_of(labels := each.metadata.labels) == self.name
            and not (FOLLOWS in labels or controller_of(each) or (self.deployment and PROJECT_LABEL in labels))
        ]

    @cached_property
    def workloads(self) -> list[Workload]:
        """Return the workloads without their followers, starting with the one behind the host names."""
        if self.deployment is not None:
            return [self.deployment]
        found: list[Workload] = [*self.labelled(Deployment), *self.labelled(DaemonSet), *self.labelled(Job)]
        service = self.view.get(Service, self.namespace, ingress_name(self.name))
        main = (service.spec.selector or {}).get(SERVICE_LABEL) if service else None
        own = (each for each in found if PROJECT_LABEL in each.metadata.labels)
        return sorted(own, key=lambda each: each.metadata.labels.get(SERVICE_LABEL) != main)

    @property
    def project(self) -> str:
        return self.workloads[0].metadata.labels.get(PROJECT_LABEL, "") if self.workloads else ""

    @cached_property
    def followers(self) -> list[Deployment | CronJob]:
        deployments = self.view.list(Deployment, self.namespace)
        names = {each.metadata.name for each in self.workloads}
        names |= {self.name} - {each.metadata.name for each in deployments}
        found: list[Deployment | CronJob] = [*deployments, *self.view.list(CronJob, self.namespace)]
        return [each for each in found if each.metadata.labels.get(FOLLOWS) in names]

    @cached_property
    def databases(self) -> list[Deployment]:
        templates = (codec.to_builtins(each)["spec"]["template"] for each in self.workloads)
        secrets = {name for each in templates for kind, name, _ in variable_references(each) if kind == "Secret"}
        found = (self.view.get(Deployment, self.namespace, name) for name in sorted(secrets))
        return [each for each in found if each and DATABASE_LABEL in each.metadata.labels]

    @cached_property
    def claims(self) -> list[PersistentVolumeClaim]:
        """Return the claims that the workloads and their databases mount."""
        users: list[Workload] = [*self.workloads, *self.databases]
        sources = (volume.persistent_volume_claim for each in users for volume in each.spec.template.spec.volumes)
        names = dict.fromkeys(each.claim_name for each in sources if each)
        return [claim for name in names if (claim := self.view.get(PersistentVolumeClaim, self.namespace, name))]

    def removable(self) -> list[Any]:
        """Return what is deleted with the application. Secret variables stay, as the data may be encrypted with one."""
        ingresses = self.labelled(Ingress)
        others = (each for each in self.view.list(Ingress, self.namespace) if each not in ingresses)
        own, shared = ({tls.secret_name for each in group for tls in each.spec.tls} for group in (ingresses, others))
        certificates = (
            each
            for each in self.view.list(Secret, self.namespace)
            if each.metadata.name in own - shared and not ISSUED_MARKS.isdisjoint(each.metadata.annotations)
        )
        files = (e for e in (*self.labelled(Secret), *self.labelled(ConfigMap)) if PROJECT_LABEL in e.metadata.labels)
        network = (*self.labelled(Service), *self.labelled(NetworkPolicy))
        # The Deployment is last, because without it a project with the same name would count as this application.
        return [*ingresses, *certificates, *network, *files, *self.followers, *self.workloads]
