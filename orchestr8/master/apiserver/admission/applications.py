"""Admit edits and deletions of Applications, and record the user as whom the leader carries them out."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from shlex import quote
from typing import Any

import msgspec
from msgspec.structs import replace

from orchestr8.api import kinds
from orchestr8.api.access.rules import Attributes
from orchestr8.api.application import FINALIZER, Application, ApplicationSpec, SpecOnlyOptions
from orchestr8.api.apply.last_applied import last_applied
from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import Object, with_metadata
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.operation import CANCELLED, FAILED, SUCCEEDED
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.edited_fields import WHOLE_SPEC, FieldPath, changed_fields, stated_fields, touches
from orchestr8.applications.objects import APPLICATION_LABEL, normalize_host
from orchestr8.applications.spec_edits import edit_problems
from orchestr8.applications.variables import OWN_SECRET
from orchestr8.errors import Cause, Conflict, Forbidden
from orchestr8.master.access.application_writers import sealed_writer, with_writer
from orchestr8.master.access.operation_requests import ACTING_FORM, ACTING_REVERT
from orchestr8.master.access.owners import new_owner
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.admission.application_permissions import (
    check_may_deploy,
    check_may_release,
    check_may_run_updates,
)
from orchestr8.master.apiserver.admission.context import AdmissionContext, AdmissionRequest
from orchestr8.master.apiserver.admission.host_names import find_host_owner
from orchestr8.master.apiserver.admission.preconditions import raise_invalid
from orchestr8.master.apiserver.request_warnings import add_warnings
from orchestr8.master.state.application_members import ApplicationMembers, ref_of
from orchestr8.store.view import View

_EARLIER_FIELDS_MAX = 10_000  # a series of failed edits must not grow the status without limit
_POLLING_FIELDS = {WHOLE_SPEC, ("updates",), ("updates", "everySeconds")}


def admit_application(request: AdmissionRequest, obj: Any) -> Any:
    """Return ``obj``, which has its new generation, with the writer of its spec. Raises Forbidden and Invalid."""
    view, context, namespace, name = request.view, request.context, request.target.namespace, request.name
    if request.target.subresource:
        raise Forbidden(f'applications "{name}" is forbidden: only the masters write the status of an application')
    if request.old is not None and request.old.spec == obj.spec:
        return obj
    if obj.metadata.deletion_timestamp:
        raise Conflict(f"application {name} is being deleted: try again when it is gone")
    check_may_deploy(view, context.identity, namespace, name)
    try:
        spec = msgspec.convert(obj.spec, ApplicationSpec)
    except msgspec.ValidationError as error:
        message, _, path = str(error).partition(" - at `$")
        raise_invalid(request.target, name, (Cause(f"spec{path.rstrip('`')}"[:200], message[:200]),))
    old = None
    if ApplicationMembers(view, namespace, name).workloads:  # an import may arrive before the adoption
        old = Application.of(request.old).spec if request.old is not None else spec if spec.source.upload else None
    raise_invalid(request.target, name, tuple(edit_problems(request.target.namespace, name, spec, old)))
    before, after = ({*map(normalize_host, (*each.hosts, *each.redirects))} for each in (old or spec, spec))
    stored = Application.of(request.old) if request.old is not None else None
    fields = _own_fields(request, stored, spec) if stored else {WHOLE_SPEC}
    is_held = stored and (stored.status.held_for or stored.has_new_spec)
    dropped = [each for each in ("source", "previews", "rehearse") if is_held and not touches(fields, each)]
    active = stored.active_options if stored else SpecOnlyOptions()
    pending = stored.status.pending_options if stored else ()  # they may apply by the time of this edit's release
    possible = (spec,) if fields & _POLLING_FIELDS else (active, *(each.applied_to(active) for each in pending))
    if is_revert := ACTING_REVERT in context.identity.extra:
        _check_revert(request, spec, old or ApplicationSpec())
    elif any(each.updates.every_seconds for each in possible):
        check_may_run_updates(view, context.identity, namespace)
    check_may_release(view, context.identity, namespace, stored.spec if stored else ApplicationSpec(), spec, dropped)
    add_warnings(f"{each} will no longer be served" for each in sorted(before - after))
    owner, app = new_owner(context.identity, view, context.now), Application.of(obj)
    if active != SpecOnlyOptions.of(spec):
        app = app.with_status(replace(app.status, active_options=active))
    app = with_writer(view, app, owner, fields, is_revert=is_revert, unshown=_unshown_options(request, stored))
    return app.with_readiness(context.now).obj


def _unshown_options(request: AdmissionRequest, stored: Application | None) -> str:
    """Return those of a form. An edit keeps the ones of its user's earlier form, until a release has applied them."""
    identity = request.context.identity
    if ACTING_FORM in identity.extra:
        return identity.extra[ACTING_FORM][0]
    if stored is None or ACTING_REVERT in identity.extra or (earlier := sealed_writer(request.view, stored)) is None:
        return ""
    release = stored.status.current_release
    is_applied = not stored.has_new_spec and release is not None and release.phase == SUCCEEDED
    return earlier.unshown if earlier.owner.is_same_user(identity.user, request.view) and not is_applied else ""


def _own_fields(request: AdmissionRequest, stored: Application, spec: ApplicationSpec) -> set[FieldPath]:
    """Return the fields that the user has changed or applied, also in earlier edits that the spec still holds."""
    fields = changed_fields(stored.spec, spec) | stated_fields(_applied_spec(request))
    if ACTING_FORM in request.context.identity.extra and not stored.status.workloads:
        fields |= stated_fields(msgspec.json.decode(msgspec.json.encode(spec)))  # the review has shown all of them
    earlier, release = sealed_writer(request.view, stored), stored.status.current_release
    if earlier and earlier.owner.is_same_user(request.context.identity.user, request.view):
        return fields | set((earlier.own_fields(stored) or ())[:_EARLIER_FIELDS_MAX])
    if earlier and stored.has_new_spec:
        raise Conflict(
            f"application {request.name} was not changed, because an edit by {earlier.owner.user} is waiting for its "
            "release. Try again afterwards: see "
            f"`orchestr8 describe app {quote(request.name)} -n {request.target.namespace}`"
        )
    if release and release.phase in (FAILED, CANCELLED) and stored.status.held_for:
        author = f" by {earlier.owner.user}" if earlier else ""
        add_warnings([f"the failed edit{author} is discarded, except for the fields that you change or apply now"])
    elif stored.status.version and not stored.status.workloads and not (release and release.phase != SUCCEEDED):
        return {WHOLE_SPEC}  # it describes the workloads that ran until they were deleted
    return fields


def _applied_spec(request: AdmissionRequest) -> object:
    """A client-side apply sends only its differences, but also the whole manifest in an annotation."""
    old, new = (last_applied({"metadata": {"annotations": e.metadata.annotations}}) for e in (request.old, request.new))
    is_applied = new != old and ACTING_REVERT not in request.context.identity.extra
    return request.context.applied_spec or (new.get("spec") if is_applied else None)


def _check_revert(request: AdmissionRequest, spec: ApplicationSpec, old: ApplicationSpec) -> None:
    """An earlier spec may be an edit that failed for lack of permission, and it would run as the user who reverts."""
    namespace, name = request.target.namespace, request.name
    added = sorted({*spec.hosts, *spec.redirects} - {*old.hosts, *old.redirects})
    sharings = {host: find_host_owner(request.view, normalize_host(host)) for host in added}
    grants = [f"serve {host}" for host, sharing in sharings.items() if sharing and sharing.owner != namespace]
    grants += ["follow its branch"] if spec.source.git else []
    grants += ["be rehearsed"] if spec.rehearse and not old.rehearse else []
    if grants:
        raise Forbidden(
            f"application {name} was not reverted, because it would {grants[0]} with your permissions: use "
            f"`orchestr8 rollback app/{quote(name)} -n {namespace}`, or allow that with "
            f"`orchestr8 edit app/{quote(name)} -n {namespace}`"
        )


def admit_deletion(obj: Any, view: View, context: AdmissionContext) -> Any:
    """Return the Application with its deleter and its finalizer. Raises Forbidden.

    The finalizer is added together with the deleter, on whose behalf the leader deletes the application's objects.
    """
    app, meta = Application.of(obj), obj.metadata
    members = ApplicationMembers(view, meta.namespace, meta.name)
    needed = [(kinds.name_of(each), each.metadata.name) for each in members.removable()]
    for kind_name, name in (*needed, *([("ConfigMap", "")] if app.spec.source.git else ())):
        kind = kinds.by_name(kind_name)
        permission = Attributes("delete", kind.group, kind.plural, namespace=meta.namespace, name=name)
        authorization.check(context.identity, permission, view)
    add_warnings(_deletion_warnings(members))
    if app.spec.source.git:
        add_warnings(["the branch is no longer followed, and any previews are deleted with their data"])
    if members.workloads:
        add_warnings(
            [
                "to bring it back, without its earlier revisions: "
                f"orchestr8 revert app/{quote(meta.name)} -n {meta.namespace}"
            ]
        )
    marked = with_writer(view, app, new_owner(context.identity, view, context.now), is_deletion=True).obj
    return with_metadata(marked, finalizers=tuple(dict.fromkeys((*meta.finalizers, FINALIZER))))


def _deletion_warnings(members: ApplicationMembers) -> Iterator[str]:
    where = f"-n {members.namespace}"
    claims = {each.metadata.name: each for each in (*members.claims, *members.labelled(PersistentVolumeClaim))}
    variables = [each for each in members.labelled(Secret) if OWN_SECRET in each.metadata.labels]

    def kept(title: str, objects: Iterable[Object], advice: str) -> str:
        """Never advise deleting what a neighbour needs."""
        users = sorted({user for each in objects for user in members.other_users(each)})
        return f"{title} kept for {', '.join(map(str, users))}" if users else f"{title} kept. {advice}"

    for database in members.databases:
        name = database.metadata.name
        yield kept(
            f"the database {name} is", [database], f"To delete it: orchestr8 database delete {quote(name)} {where}"
        )
    for name, claim in claims.items():
        if DATABASE_LABEL not in claim.metadata.labels:
            yield kept(
                f"the claim {name} is", [claim], f"To delete its data: orchestr8 delete pvc {quote(name)} {where}"
            )
    if variables:
        selector = f"{APPLICATION_LABEL}={quote(members.name)}"
        yield kept(
            "the secret variables are", variables, f"To delete them: orchestr8 delete secret -l {selector} {where}"
        )
    yield from (kept(f"{ref_of(each)} is", [each], "") for each in members.files() if members.other_users(each))
    for ingress in members.labelled(Ingress):
        yield from (f"{rule.host} is no longer served" for rule in ingress.spec.rules if rule.host)
