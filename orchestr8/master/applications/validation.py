"""The checks that every plan passes before anything changes, in a release and in its preview."""

from __future__ import annotations

from typing import Literal, NamedTuple

from orchestr8.api.apply.server_side import user_content
from orchestr8.api.encoding import codec
from orchestr8.applications.objects import Document
from orchestr8.applications.plan import ObjectKey, ReleasePlan, object_key
from orchestr8.applications.update import check_not_deleted
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications.applying import apply_object, naming_object
from orchestr8.master.applications.pods import Workload
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.typed import as_object
from orchestr8.master.storage.health.deleted_claims import EarlierData


class CheckedPlan(NamedTuple):
    """``results`` has each object as it would be stored, and ``restored`` the data that new claims are to get."""

    plan: ReleasePlan
    results: dict[ObjectKey, Document]
    restored: dict[str, EarlierData]

    def action(self, key: ObjectKey) -> Literal["create", "update", "recreate", "keep"]:
        if key not in self.plan.live:
            return "create"
        if any((each.kind, each.name) == key for each in self.plan.replaced):
            return "recreate"
        return "keep" if user_content(self.results[key]) == user_content(self.plan.live[key]) else "update"

    def changes_pods(self, key: ObjectKey) -> bool:
        if self.action(key) in ("create", "recreate"):
            return True
        return bool(as_object(self.results[key]).spec.template != as_object(self.plan.live[key]).spec.template)

    def workload(self, key: ObjectKey) -> Workload:
        """The result for a replacement may be its manifest, which only the lenient reader accepts."""
        workload: Workload = codec.from_builtins(key[0], self.results[key])
        return workload


async def dry_run(api: RequesterApi, plan: ReleasePlan, where: str) -> dict[ObjectKey, Document]:
    """Return each object as it would be stored. That needs the namespace, which a preview may lack."""
    results = {}
    replaced = {(each.kind, each.name) for each in plan.replaced}
    for removal in (*plan.replaced, *plan.leftovers):
        await api.delete(removal, dry_run=True)
    for each in plan.objects:
        key = object_key(each)
        live = plan.live.get(key)
        if live is not None and key not in replaced:
            check_not_deleted(live)
        with naming_object(where, each):
            if each == live or not api.has_namespace:
                results[key] = each
            elif key in replaced:
                results[key] = await _validate_replacement(api, each)
            elif key in plan.applied:
                results[key] = await apply_object(api, each, live, dry_run=True)
            else:
                results[key] = await api.validate(each)
    return results


async def _validate_replacement(api: RequesterApi, document: Document) -> Document:
    """The old object still has the name, and still counts against a quota."""
    try:
        return await api.validate(document)
    except RequestRejected as error:
        if error.status != 409 and "exceeded quota" not in error.message:
            raise
    return document
