"""List a collection at the requested revision, optionally paginated, as objects, a table or metadata.

Without a resourceVersion the list is linearizable; "0" is served from local state; N returns a state at least that new.
A list truncated by ``limit`` continues at the revision of its first page, reconstructed from the history, so all pages
form one snapshot. Once that history is discarded, or after LIST_CONTINUE_SECONDS, the client gets 410 Expired with a
token that continues in the latest state. Objects are stored as JSON, so building a list only concatenates bytes.

Source: Kubernetes, "API Concepts", sections on resource versions and chunking.
"""

from __future__ import annotations

import base64
import binascii
import sys
from contextlib import suppress
from dataclasses import dataclass

import msgspec

from orchestr8 import limits
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ListMeta
from orchestr8.errors import BadRequest, Expired, Invalid
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.formats import tables
from orchestr8.master.apiserver.formats.metadata import requested_metadata
from orchestr8.master.apiserver.formats.node_roles import with_node_roles
from orchestr8.master.apiserver.messages import AnyResponse, Query, Request, Response, Send, StreamResponse
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.verbs.selection import (
    START_POSITION,
    ObjectSelection,
    catch_up,
    parse_revision,
    parse_selection,
)
from orchestr8.master.apiserver.versions.conversion import to_requested_version
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import View

_SINGLE_WRITE_BYTES = 1 * limits.MIB  # larger lists are streamed in chunks instead of being copied whole
_CHUNK_BYTES = 256 * limits.KIB


class _ContinueToken(msgspec.Struct, frozen=True, array_like=True):
    """Start of the next page: after (namespace, name) at ``revision``, or in the latest state if that is 0.

    ``expires_at`` is a Unix time in seconds. It is 0 if ``revision`` is, because such a token does not expire.
    """

    revision: int
    namespace: str
    name: str
    expires_at: int = 0


@dataclass(frozen=True, slots=True)
class ListPage:
    stored: list[StoredObject]
    meta: ListMeta


async def list_collection(deps: ApiDeps, target: ResourceTarget, request: Request) -> AnyResponse:
    """Return the selected objects, or one page of them. Raises BadRequest, Invalid or Expired."""
    selected = parse_selection(target, request.query)
    metadata_form = requested_metadata(request, of_list=True)
    page = await _page(deps, await _view(deps, request.query), selected, request.query)
    form = tables.requested_table(request)
    if form is not None:
        kind = with_node_roles(target.kind, deps.is_master)
        table = await tables.list_table(kind, page.stored, page.meta, form, deps.clock.now())
        return Response(body=table, content_type=form.content_type)
    items = [each.json for each in page.stored]
    if metadata_form is not None:
        return await metadata_form.list(page.meta, items)
    head = f'{{"kind":"{target.kind.list_kind}","apiVersion":"{target.kind.api_version}","metadata":'.encode()
    head += codec.encode(page.meta) + b',"items":['
    if sum(map(len, items)) <= _SINGLE_WRITE_BYTES:
        items = items or [b""]
        items[0] = head + items[0]  # so that the whole body is copied only once
        items[-1] += b"]}"
        return Response(body=b",".join(items))

    async def write(send: Send) -> None:
        chunk, size_bytes = [head], 0
        for index, each in enumerate(items):
            chunk.append(each if index == 0 else b"," + each)
            size_bytes += len(each)
            if size_bytes > _CHUNK_BYTES:
                await send(b"".join(chunk))
                chunk, size_bytes = [], 0
        await send(b"".join((*chunk, b"]}")))

    return StreamResponse(write)


async def _view(deps: ApiDeps, query: Query) -> View:
    """Return the state that the client requested. It may change at the next await, so use it before then."""
    revision, match, token = query.text("resourceVersion"), query.text("resourceVersionMatch"), query.text("continue")
    if match not in ("", "Exact", "NotOlderThan"):
        raise Invalid(f"resourceVersionMatch: {match!r} is not one of Exact, NotOlderThan")
    if match and not revision:
        raise Invalid("resourceVersionMatch is forbidden unless resourceVersion is provided")
    if match == "Exact" and revision == "0":
        raise Invalid('resourceVersionMatch is forbidden: "Exact" may not be used with resourceVersion "0"')
    if token:
        if revision not in ("", "0"):
            raise BadRequest("specifying resourceVersion is not allowed when using continue")
        position = _parse_token(token)
        if position.revision:
            await catch_up(deps.store, position.revision)
            return _snapshot(deps.store.view(), position, _unix_seconds(deps))
    if not revision or token:
        await deps.store.read_barrier()
        return deps.store.view()
    number = parse_revision(revision)
    await catch_up(deps.store, number)
    if match == "Exact":
        return _view_at(deps.store.view(), number, f"resourceVersion {number} is older than the retained history")
    return deps.store.view()


def _view_at(view: View, revision: int, message: str) -> View:
    try:
        return view.at(revision)
    except Expired as error:
        raise Expired(message) from error


def _snapshot(view: View, position: _ContinueToken, now_seconds: int) -> View:
    if now_seconds <= position.expires_at:
        with suppress(Expired):
            return view.at(position.revision)
    raise Expired(
        "The provided continue parameter is too old: start a new list without it, or use the token in this response "
        "to"
        " list the remaining objects in their current state",
        _format_token(_ContinueToken(0, position.namespace, position.name)),
    )


async def _page(deps: ApiDeps, view: View, selected: ObjectSelection, query: Query) -> ListPage:
    revision, after, expires_at = view.revision, START_POSITION, 0
    if token := query.text("continue"):
        position = _parse_token(token)
        after, expires_at = (position.namespace, position.name), position.expires_at
    requested = query.number("limit")
    limit = min(requested, limits.LIST_PAGE_MAX) if requested else sys.maxsize
    stored, remaining = await selected.page(deps, view, after, limit)
    meta = ListMeta(resource_version=str(revision))
    if remaining:
        last, expires_at = stored[-1], expires_at or _unix_seconds(deps) + limits.LIST_CONTINUE_SECONDS
        meta = ListMeta(
            resource_version=str(revision),
            continue_=_format_token(_ContinueToken(revision, last.namespace, last.name, expires_at)),
            remaining_item_count=remaining if selected.selects_all else None,
        )
    return ListPage(await to_requested_version(deps, selected.kind, stored), meta)


def _unix_seconds(deps: ApiDeps) -> int:
    return int(deps.clock.now().timestamp())


def _format_token(token: _ContinueToken) -> str:
    return base64.urlsafe_b64encode(msgspec.json.encode(token)).decode().rstrip("=")


def _parse_token(text: str) -> _ContinueToken:
    try:
        padded = text + "=" * (-len(text) % 4)
        return msgspec.json.decode(base64.b64decode(padded, altchars=b"-_", validate=True), type=_ContinueToken)
    except (binascii.Error, msgspec.DecodeError, ValueError) as error:
        raise BadRequest("invalid continue parameter: it was not issued by this cluster") from error
