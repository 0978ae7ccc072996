"""Serve /orchestr8/v1/app-forms, through which the dashboard creates and changes an application.

    GET  app-forms/NS/NAME[?correct=true]                     -> FormValues
    POST app-forms/NS/NAME/review           FormSubmission    -> FormReview; changes nothing
    POST app-forms/NS/NAME                  FormSubmission    stores the edit, which the leader releases

Every read and write uses the caller's permissions.
"""

from __future__ import annotations

from orchestr8.api.access.rules import Attributes
from orchestr8.api.application import PLURAL
from orchestr8.api.cluster.upgrade_gate import Feature
from orchestr8.api.operation import GROUP
from orchestr8.api.validation import syntax
from orchestr8.applications.form import FormSubmission
from orchestr8.errors import Cause, Invalid, NotFound
from orchestr8.master.apiserver.admission.application_permissions import check_may_deploy
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.applications.form_edit import FormEdit
from orchestr8.master.applications.form_values import FormStart
from orchestr8.master.applications.master_versions import require_masters
from orchestr8.master.applications.preview import previewing_api
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.state.concealment import wait_for_key


async def answer(deps: ApiDeps, call: Call) -> Response:
    method, step = call.request.method, call.rest[2:]
    if len(call.rest) < 2 or (method, *step) not in (("GET",), ("POST",), ("POST", "review")):
        raise NotFound(NO_SUCH_RESOURCE)
    namespace, name = call.rest[:2]
    call.require_any("create", "update")
    for field, problem in (("metadata.namespace", syntax.label(namespace)), ("metadata.name", syntax.label(name))):
        if problem:
            raise Invalid(f"{field}: {problem}", (Cause(field, problem),))
    call.require(Attributes("get", GROUP, PLURAL, namespace=namespace, name=name))
    await deps.store.read_barrier()
    check_may_deploy(deps.store.view(), call.identity, namespace, name)
    await wait_for_key(deps.store)
    api = previewing_api(deps, call.identity, namespace) if step else RequesterApi(deps, call.identity, namespace)
    if method == "GET":
        start = FormStart(api, name, wants_correction=call.request.query.flag("correct"))
        if start.app is None:
            raise NotFound(f"application {name} does not exist in namespace {namespace}")
        return json_response(await start.values())
    await require_masters(deps, Feature.APPLICATION_FORMS)
    edit = FormEdit(deps, api, name, call.request.json(FormSubmission))
    await edit.prepare()
    if step:
        return json_response(await edit.review())
    await edit.store()
    return json_response({})
