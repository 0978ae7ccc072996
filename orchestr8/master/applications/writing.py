"""Write and delete the objects of a plan, and print each change. Every step can be repeated."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence

from orchestr8.api.apply.server_side import user_content
from orchestr8.api.operation import TIMED_OUT
from orchestr8.applications.objects import Document
from orchestr8.applications.plan import WORKLOAD_KINDS, ObjectKey, ReleasePlan, Removal, object_key
from orchestr8.applications.update import CLAIM
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications.applying import apply_object
from orchestr8.master.applications.requester import WRITE_ATTEMPTS
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.operations.requested import OperationFailed


class PlanWriter:
    """``plan`` returns the plan for the present objects. ``written`` has each object as it was stored."""

    def __init__(self, session: ReleaseSession, plan: Callable[[], Awaitable[ReleasePlan]]) -> None:
        self._session, self._plan = session, plan
        self._latest: ReleasePlan | None = None
        self.written: dict[ObjectKey, Document] = {}

    async def write(self, select: Callable[[ReleasePlan], Iterable[Document]]) -> None:
        """Write one part of the plan. A concurrent change causes a new plan."""
        reusable = self._latest
        if reusable is not None:
            if not (unwritten := [key for key in map(object_key, select(reusable)) if key not in self.written]):
                return  # a new plan could only fail the release
            reusable = reusable if self._is_reusable(reusable, unwritten) else None
        for remaining in reversed(range(WRITE_ATTEMPTS)):
            plan = self._latest = reusable or await self._plan()
            reusable = None
            try:
                for each in select(plan):
                    if object_key(each) not in self.written:
                        await self._write(plan, each)
                return
            except RequestRejected as error:
                if error.status != 409 or not remaining:
                    raise

    def _is_reusable(self, plan: ReleasePlan, keys: Sequence[ObjectKey]) -> bool:
        """A plan reads every workload, so they share one while their objects are unchanged.

        The main workload and the site depend on further objects, such as Secrets, so they always get a new plan.
        """

        def is_unchanged(key: ObjectKey) -> bool:
            stored = self._session.view.stored(key[0], self._session.namespace, key[1])
            version = plan.live[key]["metadata"]["resourceVersion"] if key in plan.live else None
            return key in plan.applied or version == (stored and str(stored.revision))

        return keys[-1][0] in WORKLOAD_KINDS and keys[-1] != plan.main_key and all(map(is_unchanged, keys))

    async def _write(self, plan: ReleasePlan, document: Document) -> None:
        session, key = self._session, object_key(document)
        live = await session.find(*key) if key in plan.applied else plan.live.get(key)
        if live is not None and (document == live or (key in plan.applied and key[0] == CLAIM)):
            result = live
        elif key in plan.applied:
            result = await apply_object(session, document, live, dry_run=False)
        else:
            try:
                result = await session.write(document)
            except RequestRejected as error:
                if key[0] != "Secret" or error.reason != "AlreadyExists":  # or else an earlier attempt has created it
                    raise
                result = document
        self.written[key] = result
        is_same = user_content(result) == user_content(live)
        session.print_change(key, "created" if live is None else "unchanged" if is_same else "configured")


async def remove_objects(session: ReleaseSession, removals: Sequence[Removal]) -> None:
    """Delete the workloads and wait for their pods, which keep their files and policies until then. Delete the rest."""
    workloads = [each for each in removals if each.kind in WORKLOAD_KINDS]
    for each in workloads:
        if await session.delete(each):
            session.print_change((each.kind, each.name), "deleted")
    for each in workloads:
        while (
            stored := session.view.stored(each.kind, session.namespace, each.name)
        ) and stored.obj.metadata.uid == each.uid:
            name = f"{each.kind.lower()}/{each.name}"
            if session.is_overdue:
                raise OperationFailed(
                    f"the pods of {name} did not stop", f"orchestr8 get pods -n {session.namespace}", TIMED_OUT
                )
            await session.pause(f"stopping {name}")
    for each in removals:
        if each not in workloads and await session.delete(each):
            session.print_change((each.kind, each.name), "deleted")
