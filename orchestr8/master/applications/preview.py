"""Show what a release would change, with the same guards and the caller's permissions. Nothing is changed.

POST /orchestr8/v1/deploy-plan/NAMESPACE/release[?diff=true]    ReleaseRequest -> ReleasePreview
"""

from __future__ import annotations

from msgspec.structs import replace

from orchestr8.applications.plan import PreviewStep, ReleasePreview, object_key
from orchestr8.applications.release_request import ReleaseRequest, check_request
from orchestr8.errors import NotFound
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.operation_requests import ACTING_OPERATION
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.formats.manifests import to_yaml
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.applications.planners.inputs import PlannerInputs
from orchestr8.master.applications.planners.selection import ingress_of, planner_for
from orchestr8.master.applications.recording import completed_request
from orchestr8.master.applications.requester import RequesterApi, authorized_request
from orchestr8.master.applications.site import ReleaseSites, enable_ingress
from orchestr8.master.applications.validation import CheckedPlan


async def answer(deps: ApiDeps, call: Call) -> Response:
    if call.request.method != "POST" or call.rest[1:] != ["release"]:
        raise NotFound(NO_SUCH_RESOURCE)
    namespace = call.rest[0]
    call.require_any("create", "update")
    request = authorized_request(call, call.request.json(ReleaseRequest), namespace)
    check_request(request)
    await deps.store.read_barrier()
    request = completed_request(deps.store.view(), request, call.identity)
    api = previewing_api(deps, call.identity, namespace)
    return json_response((await preview_release(api, request, with_diff=call.request.query.flag("diff")))[0])


def previewing_api(deps: ApiDeps, user: Identity, namespace: str) -> RequesterApi:
    """The release will wait for a running operation, which must not fail its preview."""
    return RequesterApi(deps, replace(user, extra={**user.extra, ACTING_OPERATION: ("preview",)}), namespace)


async def preview_release(
    api: RequesterApi, request: ReleaseRequest, *, with_diff: bool
) -> tuple[ReleasePreview, CheckedPlan]:
    namespace, random = api.namespace, api.deps.names.random_bytes(32).hex()
    planner = planner_for(api, request, PlannerInputs(random=random, ingress=ingress_of(request)))
    plan, sites = await planner.prepare(None), ReleaseSites(api, planner.inputs.ingress)
    await sites.check(plan.hosts)
    checked, steps = await planner.check(plan), []
    if sites.needs_ingress:
        await enable_ingress(api, dryRun="All")
        api.warn("this enables Ingress for the cluster, so the nodes will accept HTTP and HTTPS requests")
    if not api.has_namespace:
        document = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}
        await api.validate(document)
        steps.append(PreviewStep("create", document))
    steps += (PreviewStep(checked.action(object_key(each)), each) for each in plan.objects)
    removed = ((each.kind, each.name) for each in (*plan.replaced, *plan.leftovers))
    steps += (PreviewStep("delete", plan.live[key]) for key in removed if key not in checked.results)
    for step in steps:
        if (key := object_key(step.object)) in plan.applied:
            step.object["metadata"]["namespace"] = namespace
        elif key[0] == "Secret" and (request.application.image or step.object.get("immutable")):  # keep it out of logs
            step.object = {field: value for field, value in step.object.items() if field != "data"}
        if with_diff:
            # An update includes the defaults, so that they do not appear in its diff.
            after = checked.results[key] if step.action in ("update", "keep") else step.object
            step.before = await to_yaml(plan.live[key]) if key in plan.live else ""
            step.after = "" if step.action == "delete" else await to_yaml(after)
    return ReleasePreview(steps, sites.host, list(api.warnings)), checked
