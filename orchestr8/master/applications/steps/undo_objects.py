"""The undo steps that put objects back as they were, without discarding what other clients have changed."""

from __future__ import annotations

import abc
from collections.abc import Collection, Container, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Generic

from msgspec.structs import replace

from orchestr8.api.apply.last_applied import last_applied
from orchestr8.api.encoding import codec
from orchestr8.api.meta import K, Object
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.network.service import Service
from orchestr8.api.workloads.jobs import Job
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.revision_list import RELEASE_OUTCOME
from orchestr8.applications.boundary import Ref
from orchestr8.applications.hosts import HostChange, reverted_ingress
from orchestr8.applications.plan import ObjectKey, Removal
from orchestr8.applications.update import added_port_name
from orchestr8.manifests.export import as_manifest
from orchestr8.master.applications.applying import apply_object
from orchestr8.master.applications.last_served import mark_revision
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.state import UndoStep
from orchestr8.master.applications.steps.migration import with_replicas_of
from orchestr8.master.applications.typed import as_type, with_spec
from orchestr8.master.applications.writing import remove_objects


@dataclass(frozen=True)
class StartPrevious(UndoStep):
    previous: Deployment

    def describe(self) -> str:
        return f"start {_name_of(self.previous)}"

    async def run(self, session: ReleaseSession) -> None:
        await session.edit(Deployment, self.previous.metadata.name, partial(with_replicas_of, self.previous))


@dataclass(frozen=True)
class RemoveCreated(UndoStep):
    """An object with one of the ``earlier_uids`` stays, because the release has not replaced it yet."""

    keys: Sequence[ObjectKey]
    earlier_uids: Collection[str]

    def describe(self) -> str:
        return f"delete {', '.join(str(Ref(*key)) for key in self.keys)}"

    async def run(self, session: ReleaseSession) -> None:
        found = [Removal.of(live) for key in self.keys if (live := await session.find(*key))]
        await remove_objects(session, [each for each in found if each.uid not in self.earlier_uids])


@dataclass(frozen=True)
class CreateAgain(UndoStep):
    """Bring back an object if the release has deleted it. A finished Job must not run again."""

    previous: Object

    def describe(self) -> str:
        return f"create {_name_of(self.previous)} again"

    async def run(self, session: ReleaseSession) -> None:
        previous, document = self.previous, codec.to_builtins(self.previous)
        live = await session.get(type(previous), previous.metadata.name)
        if live is not None and not live.metadata.deletion_timestamp:
            return
        await remove_objects(session, [Removal.of(document)])
        if not isinstance(previous, Job):
            await apply_object(session, as_manifest(document), None, dry_run=False)
        elif previous.status.active:
            await apply_object(session, last_applied(document) or as_manifest(document), None, dry_run=False)


@dataclass(frozen=True)
class _Revert(UndoStep, Generic[K]):
    """Change the live object, unless another one has taken its name."""

    previous: K

    @abc.abstractmethod
    def revert(self, session: ReleaseSession, live: K) -> K: ...

    async def run(self, session: ReleaseSession) -> None:
        meta = self.previous.metadata
        await session.edit(
            type(self.previous),
            meta.name,
            lambda live: self.revert(session, live) if live.metadata.uid == meta.uid else live,
        )


@dataclass(frozen=True)
class RestoreObject(_Revert[K]):
    """Restore the content and the annotations, except for the ``kept_annotations``."""

    kept_annotations: Collection[str]

    def describe(self) -> str:
        return f"restore {_name_of(self.previous)}"

    def revert(self, session: ReleaseSession, live: K) -> K:
        kept = {key: text for key, text in live.metadata.annotations.items() if key in self.kept_annotations}
        earlier = {
            key: text for key, text in self.previous.metadata.annotations.items() if key not in self.kept_annotations
        }
        changes: dict[str, Any] = {"status": live.status} if hasattr(live, "status") else {}
        return replace(self.previous, metadata=replace(live.metadata, annotations=kept | earlier), **changes)


@dataclass(frozen=True)
class RestoreDeployment(RestoreObject[Deployment]):
    """``own_replicas`` has the numbers that the release may have set. Any other is a user's choice, and stays.

    If the release gave it ``new_pods``, their revision is marked as failed or cancelled.
    """

    own_replicas: Container[int]
    new_pods: bool

    def revert(self, session: ReleaseSession, live: Deployment) -> Deployment:
        restored = super().revert(session, live)
        is_own = (live.spec.replicas or 0) in self.own_replicas
        return restored if is_own else with_spec(restored, replicas=live.spec.replicas)

    async def run(self, session: ReleaseSession) -> None:
        released = await session.get(Deployment, self.previous.metadata.name)
        await super().run(session)
        if self.new_pods and released is not None and released.spec.template != self.previous.spec.template:
            outcome = ":cancelled" if session.run.operation.spec.cancel else ":failed"
            await mark_revision(session, released, RELEASE_OUTCOME, outcome)


class RemoveAddedPorts(_Revert[Service]):
    """The release only adds a port to this Service, so any other difference is the work of another client."""

    def describe(self) -> str:
        return f"remove the added ports of {_name_of(self.previous)}"

    def revert(self, session: ReleaseSession, live: Service) -> Service:
        earlier = {each.port for each in self.previous.spec.ports}
        kept = tuple(
            each for each in live.spec.ports if each.port in earlier or each.name != added_port_name(each.port)
        )
        return replace(live, spec=replace(live.spec, ports=kept)) if kept else live


@dataclass(frozen=True)
class RestoreHosts(_Revert[Ingress]):
    change: HostChange

    def describe(self) -> str:
        return f"restore the host names of {_name_of(self.previous)}"

    def revert(self, session: ReleaseSession, live: Ingress) -> Ingress:
        reverted = reverted_ingress(codec.to_builtins(live), codec.to_builtins(self.previous), self.change)
        if reverted is None:
            session.warn(f"the host names were not restored, because another client has changed {_name_of(live)}")
            return live
        return as_type(Ingress, reverted)


def _name_of(obj: Object) -> str:
    return str(Ref(obj.kind, obj.metadata.name))
