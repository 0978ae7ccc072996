"""List the restore points of a workload, for `orchestr8 rollout history` and the dashboard.

GET /orchestr8/v1/restore-points/NS/PLURAL/NAME    {points, problems}: newest first, and the claims that are unreachable
"""

from __future__ import annotations

from orchestr8.api.access.rules import Attributes
from orchestr8.api.workloads.revision_list import revisions_resource
from orchestr8.errors import NotFound
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.storage.restore_points import notes
from orchestr8.master.storage.restore_points.claims import list_snapshots, snapshot_claims
from orchestr8.master.storage.rollback.plan import restore_points

_LIST_SECONDS = 5.0


async def answer(deps: FeatureDeps, call: Call) -> Response:
    if call.request.method != "GET" or len(call.rest) != 3 or call.rest[1] not in notes.WORKLOAD_TYPES:
        raise NotFound(NO_SUCH_RESOURCE)
    namespace, plural, name = call.rest
    kind = notes.WORKLOAD_TYPES[plural]
    call.require(Attributes("get", "apps", plural, namespace=namespace, name=name))
    call.require(Attributes("list", "apps", revisions_resource(kind.__name__), namespace=namespace))
    call.require(Attributes("list", "", "persistentvolumeclaims", namespace=namespace))
    await deps.store.read_barrier()
    view = deps.store.view()
    workload = view.get(kind, namespace, name)
    if workload is None:
        raise NotFound(f'{plural}.apps "{name}" not found in namespace "{namespace}"')
    snapshots, failures = await list_snapshots(deps, snapshot_claims(view, namespace)[0], _LIST_SECONDS)
    found = restore_points(view, workload, snapshots)
    default = None if failures else found.find_default()
    points = [
        {
            "id": point.id,
            "takenAt": notes.taken_at(point.snapshot).isoformat(timespec="seconds"),
            "revision": point.revision.number if point.revision is not None else None,
            "images": point.images,
            "change": point.change,
            "claims": sorted(claim for claim, held in snapshots.items() if any(each.id == point.id for each in held)),
            "isDefault": point is default,
        }
        for point in reversed(found.points)
    ]
    return json_response({"points": points, "problems": failures})
