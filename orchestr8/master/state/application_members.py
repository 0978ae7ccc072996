"""The stored objects within an application's boundary, by their types. Pure.

They have labels but no owner reference, so adoption does not touch them, and no garbage collector deletes them.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property
from typing import Any, TypeVar

from orchestr8.api.application import STORED_KIND, Application
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.meta import Object, controller_of
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.network.policy import NetworkPolicy
from orchestr8.api.network.service import Service
from orchestr8.api.pods.pod import PodSpec
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.jobs import CronJob, Job
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.boundary import APPLICATION, DATABASE, Ref, Scope
from orchestr8.applications.clone import ISSUED_MARKS
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.followers import FOLLOWS
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.applications.objects import APPLICATION_LABEL, DATABASE_URL
from orchestr8.compose.objects import SERVICE_LABEL, ingress_name
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.store.view import View

T = TypeVar("T", bound=Object)
Workload = Deployment | DaemonSet | Job


def find_application(view: View, namespace: str, name: str) -> Application | None:
    stored = view.stored(STORED_KIND, namespace, name)
    return Application.of(stored.obj) if stored is not None and isinstance(stored.obj, CustomObject) else None


def all_applications(view: View) -> list[Application]:
    return view.derived(frozenset({STORED_KIND}), _applications)


def _applications(view: View) -> list[Application]:
    return [Application.of(each.obj) for each in view.stored_list(STORED_KIND) if isinstance(each.obj, CustomObject)]


def used_databases(view: View, namespace: str, pods: Iterable[PodSpec]) -> list[str]:
    """Return the managed databases whose URL the pods get, including those that were deleted with their Secret."""
    sources = (each.value_from for pod in pods for container in pod.containers for each in container.env)
    keys = (each.secret_key_ref for each in sources if each is not None)
    names = sorted({each.name or "" for each in keys if each and each.key == DATABASE_URL and not each.optional})
    secrets = {name: view.stored("Secret", namespace, name) for name in names}
    return [name for name, each in secrets.items() if each is None or DATABASE_LABEL in each.obj.metadata.labels]


class ApplicationMembers:
    """``deployment`` is that of a single container."""

    def __init__(self, view: View, namespace: str, name: str) -> None:
        self.view, self.namespace, self.name = view, namespace, name
        self._boundaries = boundaries_in(view, namespace)
        self.boundary = self._boundaries.of(Scope(APPLICATION, name))
        found = view.get(Deployment, namespace, name) if Ref("Deployment", name) in self.boundary.own else None
        self.deployment = found if found and found.metadata.labels.get(APPLICATION_LABEL) == name else None

    def labelled(self, cls: type[T]) -> list[T]:
        """Return the application's own objects, except for followers and objects that a controller manages."""
        found = self._stored(cls, self.boundary.own)
        return [each for each in found if FOLLOWS not in each.metadata.labels and not controller_of(each)]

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
        own = self.boundary.own
        found: list[Deployment | CronJob] = [*self._stored(Deployment, own), *self._stored(CronJob, own)]
        return [each for each in found if FOLLOWS in each.metadata.labels]

    @cached_property
    def databases(self) -> list[Deployment]:
        return self._stored(Deployment, (Ref("Deployment", name) for name in self.boundary.databases))

    @property
    def unshared_databases(self) -> list[Deployment]:
        """Return the databases that the application may change without asking."""
        return [each for each in self.databases if ref_of(each) not in self.boundary.shared]

    @cached_property
    def claims(self) -> list[PersistentVolumeClaim]:
        """Return the claims that the workloads, their followers and their databases mount."""
        return self._stored(PersistentVolumeClaim, self.boundary.members)

    def other_users(self, obj: Object) -> list[Scope]:
        """Return the neighbours that need the object. A database is not a user of its own objects."""
        users = self._boundaries.other_users(ref_of(obj), self.boundary.scope)
        return [each for each in users if each != Scope(DATABASE, obj.metadata.labels.get(DATABASE_LABEL, ""))]

    def removable(self) -> list[Any]:
        """Return what is deleted with the application. Secret variables stay, as the data may be encrypted with one."""
        network = (*self.labelled(Service), *self.labelled(NetworkPolicy))
        files = (each for each in self.files() if not self.other_users(each))
        # The Deployment is last, because without it a project with the same name would count as this application.
        return [*self.labelled(Ingress), *files, *network, *self.followers, *self.workloads]

    def files(self) -> list[Secret | ConfigMap]:
        """Return the issued certificates and a project's files, which are deleted unless a neighbour uses them."""
        names = (Ref("Secret", tls.secret_name or "") for each in self.labelled(Ingress) for tls in each.spec.tls)
        secrets = self._stored(Secret, self.boundary.contents.intersection(names))
        own: list[Secret | ConfigMap] = [*self.labelled(Secret), *self.labelled(ConfigMap)]
        return [
            *(each for each in secrets if not ISSUED_MARKS.isdisjoint(each.metadata.annotations)),
            *(each for each in own if PROJECT_LABEL in each.metadata.labels),
        ]

    def _stored(self, cls: type[T], refs: Iterable[Ref]) -> list[T]:
        names = sorted(each.name for each in refs if each.kind == cls.__name__)
        return [found for name in names if (found := self.view.get(cls, self.namespace, name)) is not None]


def ref_of(obj: Object) -> Ref:
    return Ref(type(obj).__name__, obj.metadata.name)
