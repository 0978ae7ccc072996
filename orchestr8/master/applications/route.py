"""Serve /orchestr8/v1/app-releases, through which `deploy` releases an application.

    GET  app-releases/NAMESPACE                     {plans: true}; the command line of 0.3.0 asks before it deploys
    POST app-releases/NAMESPACE   ReleaseRequest    start the operation and follow it (master/operations/route.py)
    PUT  app-releases/NS/NAME     FollowRequest     release each new commit of a branch; returns the git source

The operation needs no further permission here, because each of its requests is authorized as the caller.
"""

from __future__ import annotations

from functools import partial

import trio
from msgspec.structs import replace

from orchestr8.api.operation import RELEASE, ReleaseParameters
from orchestr8.api.validation import syntax
from orchestr8.applications.git_release import FollowRequest
from orchestr8.applications.release_request import ReleaseRequest, check_request, release_target
from orchestr8.errors import BadRequest, NotFound
from orchestr8.master.access.owners import new_owner
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import AnyResponse, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.applications.following import follow_branch
from orchestr8.master.applications.master_versions import require_masters
from orchestr8.master.applications.recording import check_settled, completed_request, is_unsettled, record_step
from orchestr8.master.applications.requester import authorized_request
from orchestr8.master.builds.permission import check_may_build
from orchestr8.master.operations.route import operation_spec, start_operation
from orchestr8.master.state.concealment import conceal, wait_for_key

_EDIT_SECONDS = 5.0


async def answer(deps: FeatureDeps, call: Call) -> AnyResponse:
    method = call.request.method
    if (method, len(call.rest)) not in (("GET", 1), ("POST", 1), ("PUT", 2)) or syntax.label(call.rest[0]):
        raise NotFound(NO_SUCH_RESOURCE)
    namespace = call.rest[0]
    call.require_any("create", "update")
    if method == "GET":
        return json_response({"plans": True})
    if method == "PUT":
        following = call.request.json(FollowRequest)
        named = replace(following.release, application=replace(following.release.application, name=call.rest[1]))
        following = replace(following, release=await _checked(deps, call, named, is_built_later=True))
        return json_response(await follow_branch(deps, call.identity, following))
    request = await _checked(deps, call, call.request.json(ReleaseRequest))
    view = deps.store.view()
    check_request(request := completed_request(view, request, call.identity))
    for build in request.pending_builds:
        check_may_build(call.identity, view, namespace)
        if build.params.secrets:
            raise BadRequest("build secrets are never stored: build the image first, and release its name")
    parameters = ReleaseParameters(conceal(view, request, deps.names.uid()), request.application.image)
    spec = operation_spec(RELEASE, release_target(request), parameters)
    user = new_owner(call.identity, view, deps.clock.now())
    return start_operation(deps, call, namespace, spec, record=partial(record_step, request, user, deps.names.uid()))


async def _checked(
    deps: FeatureDeps, call: Call, request: ReleaseRequest, *, is_built_later: bool = False
) -> ReleaseRequest:
    """Return the request for the namespace of the path, once it is authorized and valid."""
    request = authorized_request(call, request, call.rest[0])
    check_request(request, is_built_later=is_built_later)
    await require_masters(deps, *request.new_features)
    await deps.store.read_barrier()
    await wait_for_key(deps.store)
    app = request.application
    with trio.move_on_after(_EDIT_SECONDS):
        while is_unsettled(deps.store.view(), app.namespace, app.name):  # noqa: ASYNC110 - usually for a moment
            await trio.sleep(0.1)
    check_settled(deps.store.view(), app.namespace, app.name)
    return request
