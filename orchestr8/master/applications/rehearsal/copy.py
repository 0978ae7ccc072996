"""Create the copy for a rehearsal, and write to it. master/clones/removal.py deletes it."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

import trio

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.operation import SUCCEEDED
from orchestr8.applications.clone import CloneOptions, confine_released, plan_clone
from orchestr8.applications.clone_selection import CopiedPart
from orchestr8.applications.objects import Document
from orchestr8.applications.plan import ObjectKey, Removal, object_key
from orchestr8.applications.update import CLAIM
from orchestr8.manifests.export import with_assigned
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.writing import remove_objects
from orchestr8.master.clones.calls import describe_missing_calls
from orchestr8.master.clones.record import all_copies, find_copy
from orchestr8.master.clones.removal import SYSTEM_USER, delete_copy
from orchestr8.master.clones.request import CLONE, CloneParameters
from orchestr8.master.operations.objects import find_operation
from orchestr8.master.operations.output import restricted_line
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.operations.route import operation_spec, start_child

_START_SECONDS, _REMOVAL_SECONDS = 60.0, 60.0


class CopySession(ReleaseSession):
    """A release's session in its copy. Each attempt has a new copy, because an earlier one may have been migrated."""

    def __init__(self, production: ReleaseSession, part: CopiedPart) -> None:
        super().__init__(production.run)
        self.part = part
        self._source = production.namespace
        self._prefix = f"{production.namespace[:40]}-rehearsal-"
        self.namespace = self._prefix + self.deps.names.suffix()
        self.request = production.request
        self.skip_automatic_snapshots()

    async def create(self, images: dict[str, str]) -> None:
        release = self.run.operation.name
        for each in all_copies(self.view):
            if (each.source, each.rehearsal) == (self._source, release):
                await delete_copy(self.deps, each.name, each.uid, purge_for=SYSTEM_USER.user)
        with trio.move_on_after(_REMOVAL_SECONDS):  # there may be room for only one
            while any(
                each.metadata.deletion_timestamp and each.metadata.name.startswith(self._prefix)
                for each in self.view.list(Namespace)
            ):
                await self.pause("waiting for the removal of an earlier copy")
        parameters = CloneParameters(
            copy=self.namespace, part=self.part, rehearsal=release, images=images, wait_seconds=_START_SECONDS
        )
        name = await start_child(self.run, operation_spec(CLONE, f"namespace/{self.namespace}", parameters))
        await self.deps.store.read_barrier()
        while (clone := find_operation(self.view, self._source, name)) is not None and not clone.is_finished:
            await self.pause(clone.status.step or "copying the application")
        if clone is None or clone.status.phase != SUCCEEDED:
            raise OperationFailed(clone.status.message if clone else f"operation {name} was deleted")

    def confine(self, documents: list[Document]) -> list[Document]:
        """Return the copies of production's objects. Raises BadRequest if one could affect production."""
        options = CloneOptions(
            source=self._source, copy=self.namespace, removed_host_paths=self.part.removed_host_paths
        )
        record = find_copy(self.view, self.namespace)
        urls = record.urls if record is not None else {}
        return confine_released(plan_clone(documents, options).objects, self._source, self.namespace, {}, urls)

    def describe_missing_calls(self) -> str:
        if find_copy(self.view, self.namespace) is None:
            return ""
        return describe_missing_calls(self.view, self._source, self.namespace, self.name, self.part.calls)

    async def put(self, documents: list[Document]) -> None:
        for each in self.confine(documents):
            if await self.find(*object_key(each)) is None:
                await self.write(each)
            elif each["kind"] != CLAIM:
                await self.change(*object_key(each), partial(_replacing, each))

    async def remove(self, keys: Iterable[ObjectKey]) -> None:
        await remove_objects(self, [Removal.of(live) for key in keys if (live := await self.find(*key))])

    async def pause(self, step: str, seconds: float | None = None, *, is_failing: bool = False) -> None:
        await super().pause(f"rehearsing: {step}", seconds, is_failing=is_failing)

    def print(self, kind: str, *lines: str) -> None:
        """Visitors' paths also appear in the pods' logs."""
        for each in lines:
            self.run.print(*restricted_line(self.view, self._source, kind, each, self.deps.names.uid()))

    def print_change(self, key: ObjectKey, verb: str) -> None:
        """Only the changes to production are results."""

    def owned(self, pod: Document) -> Document:
        return pod  # an owner must be in the same namespace


def _replacing(manifest: Document, live: Document) -> Document:
    new = with_assigned(manifest, live)
    new["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"]
    return new
