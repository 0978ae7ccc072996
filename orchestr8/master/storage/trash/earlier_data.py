"""Search the trash and the backup target for the data of earlier claims with a given name.

GET /orchestr8/v1/earlier-data/NS/CLAIM    an ``EarlierDataSearch``; with backups=false, the target is not read

The caller must be allowed to create the claim. The data of an earlier namespace with the same name is shown only to
users who may create claims in all namespaces, who can also revert it.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec
import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.node import Node
from orchestr8.api.storage.trash_messages import TrashItem, TrashListRequest
from orchestr8.api.validation import syntax
from orchestr8.backup.restic.messages import BackupRecord
from orchestr8.errors import BadRequest, NotFound, Orchestr8Error
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.storage.backups.catalog import list_backups
from orchestr8.master.storage.health.deleted_claims import ClaimName, EarlierData, earlier_data
from orchestr8.master.storage.trash.survey import survey_trash
from orchestr8.master.volume_rules.backup_target import read_target

_TRASH_SECONDS, _TARGET_SECONDS = 3.0, 15.0
_FOUND_MAX = 10
_ANY_CLAIM = Attributes("create", "", "persistentvolumeclaims")


class EarlierDataSearch(msgspec.Struct, frozen=True):
    """``found`` has the most complete data first. ``unread`` names the places that may have more."""

    found: list[EarlierData]
    unread: list[str]
    trash: list[TrashItem] = []


async def answer(deps: FeatureDeps, call: Call) -> Response:
    if call.request.method != "GET" or len(call.rest) != 2:
        raise NotFound(NO_SUCH_RESOURCE)
    namespace, name = call.rest
    call.require(msgspec.structs.replace(_ANY_CLAIM, namespace=namespace))
    if problem := syntax.label(namespace) or syntax.subdomain(name):  # both become part of a path in the target
        raise BadRequest(f"the namespace or the name of the claim is not valid: {problem}")
    await deps.store.read_barrier()
    with_backups = call.request.query.text("backups") != "false"
    search = await find_earlier_data(deps, call.may, (namespace, name), with_backups=with_backups)
    return json_response({"found": search.found, "unread": search.unread})


async def find_earlier_data(
    deps: FeatureDeps,
    may: Callable[[Attributes], bool],
    claim: ClaimName,
    *,
    with_backups: bool,
    retry_seconds: float = 0.0,
) -> EarlierDataSearch:
    """Return what the caller may know of. The search also has the namespace's ``trash``, which is not filtered.

    A ready node that does not respond is asked again for ``retry_seconds``, as it may have just lost its master.
    """
    # The view is older than the survey, so a volume that moves to the trash meanwhile appears in one of them.
    view, sees_all = deps.store.view(), may(_ANY_CLAIM)
    query, deadline = TrashListRequest(namespace=claim[0]), trio.current_time() + retry_seconds
    ready = {node.metadata.name for node in view.list(Node) if node.is_ready}
    while True:
        survey = await survey_trash(view, deps.sessions, query, page_seconds=_TRASH_SECONDS)
        if ready.isdisjoint(survey.problems) or trio.current_time() >= deadline:
            break
        await trio.sleep(1)
    unread = [f"the trash of {place}" if sees_all else "a trash" for place in survey.problems]
    backups: list[BackupRecord] = []
    if with_backups and read_target(view) is not None:
        try:
            with trio.fail_after(_TARGET_SECONDS):
                backups = await list_backups(view, deps.sessions, *claim, None)
        except (Orchestr8Error, trio.TooSlowError):
            unread.append("the backup target")
    found = earlier_data(view, claim, survey.items, backups, of_any_namespace=sees_all)
    return EarlierDataSearch(found[:_FOUND_MAX], list(dict.fromkeys(unread)), list(survey.items))
