"""Convert an object to and from the text of the edit form, using normal requests with the caller's permissions.

GET  /orchestr8/v1/edit?path=PATH[&whole=true]   -> {text, resourceVersion}
POST /orchestr8/v1/edit[?dryRun=All]             an ``Edit`` -> {before, after, object, warnings}
"""

from __future__ import annotations

from functools import partial

import msgspec

from orchestr8.errors import BadRequest, Conflict, NotFound
from orchestr8.manifests import manifest_text
from orchestr8.manifests.user_fields import authored_part, with_server_part
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.formats.manifests import read_manifests, to_yaml
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.object_client import Document, ObjectClient, RequestRejected
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE, ResourceTarget, resource_target
from orchestr8.master.apiserver.versions.catalog import KindCatalog

_MANAGER = "orchestr8-edit"
_ATTEMPTS = 5


class Edit(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """The user's text for the object at ``path``, or for a new object in ``namespace`` if ``path`` is empty.

    ``base`` is the object's text at ``resource_version``. A newer version with the same text, such as after a status
    update, is not a conflict.
    """

    text: str
    path: str = ""
    namespace: str = "default"
    resource_version: str = ""
    base: str = ""


async def answer(deps: ApiDeps, call: Call) -> Response:
    """Handle a request. Raises BadRequest, Conflict, Forbidden, NotFound, or the errors of the API requests."""
    client, query = ObjectClient(deps, call.api), call.request.query
    if call.rest or call.request.method not in ("GET", "POST"):
        raise NotFound(NO_SUCH_RESOURCE)
    if call.request.method == "GET":
        live = await client.request(
            "GET", _target(deps, query.text("path")), resourceVersion=query.text("resourceVersion")
        )
        text = await to_yaml(live, whole=query.flag("whole"))
        return Response(
            body=msgspec.json.encode({"text": text, "resourceVersion": live["metadata"]["resourceVersion"]})
        )
    call.require_any("create", "update")
    edit = call.request.json(Edit)
    options = {"dryRun": query.text("dryRun"), "fieldManager": _MANAGER}
    manifest = await _parse_single_object(edit.text)
    edited = _target(deps, edit.path) if edit.path else None
    target, document = client.place(manifest, edited.namespace if edited is not None else edit.namespace)
    if edited is None:
        before, written = "", await client.create(target, authored_part(document), **options)
    elif (target.key, target.kind.api_version) != (edited.key, edited.kind.api_version):
        raise BadRequest("apiVersion, kind, name and namespace identify the object and cannot be changed")
    else:
        before, written = await _replace(client, target, document, edit, options)
    result = {"before": before, "after": await to_yaml(written), "object": written, "warnings": client.warnings}
    return json_response(result)


async def _replace(
    client: ObjectClient, target: ResourceTarget, document: Document, edit: Edit, options: dict[str, str]
) -> tuple[str, Document]:
    """Replace the object. Return its previous text and the new object."""
    for remaining in reversed(range(_ATTEMPTS)):
        live = await client.request("GET", target)
        before = await to_yaml(live)
        if edit.resource_version != live["metadata"]["resourceVersion"] and before != edit.base:
            break
        try:
            whole = with_server_part(document, live)
            return before, await client.request("PUT", target, whole, fieldValidation="Strict", **options)
        except RequestRejected as error:
            if error.status != 409 or not remaining:
                raise
    raise Conflict(f'{target.resource} "{target.name}" was changed by another client since you opened it')


def _target(deps: ApiDeps, path: str) -> ResourceTarget:
    target = resource_target(path, partial(KindCatalog().find, deps.store.view()))
    if target is None or not target.name or target.subresource or target.is_legacy_watch:
        raise BadRequest("path: must be the API path of one object, such as /api/v1/namespaces/default/services/web")
    return target


async def _parse_single_object(text: str) -> manifest_text.Manifest:
    try:
        manifests = await read_manifests(text.encode(), "line")
    except manifest_text.ManifestError as error:
        raise BadRequest(error.message.replace("line:", "line ", 1).removeprefix("line  ")) from error
    if len(manifests) != 1:
        raise BadRequest(
            f"the text has {len(manifests)} objects: enter exactly one, or apply a file with `orchestr8 apply -f FILE`"
        )
    if not isinstance(manifests[0].document["metadata"].get("annotations") or {}, dict):
        raise BadRequest("metadata.annotations: must be a map of strings")
    return manifests[0]
