"""Record the options of `deploy` in the Application, in the transaction that starts its release. Pure."""

from __future__ import annotations

from shlex import quote

from msgspec.structs import replace

from orchestr8.api.application import (
    RELEASING,
    Application,
    ApplicationSource,
    PendingOptions,
    ReleaseSummary,
    SpecOnlyOptions,
)
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.operation import PENDING, Operation
from orchestr8.applications.edited_fields import WHOLE_SPEC, changed_fields
from orchestr8.applications.git_release import with_earlier_options, with_earlier_values
from orchestr8.applications.origin import is_same_place
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.applications.spec import deployed_source, synchronized, with_options
from orchestr8.applications.variables import env_files_annotation, remembered_secret_files, secret_files_of
from orchestr8.errors import Conflict
from orchestr8.master.access.application_writers import sealed_writer, with_writer
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.owners import Owner
from orchestr8.master.access.updaters import concealed_updater
from orchestr8.master.apiserver.admission.application_permissions import check_may_run_updates
from orchestr8.master.applications.observed import ObservedApplication
from orchestr8.master.applications.planners.selection import is_recorded
from orchestr8.master.applications.reconcile import is_defined
from orchestr8.master.state.application_members import ApplicationMembers, find_application
from orchestr8.master.state.batches import TransactionStep, key_of, put, unchanged
from orchestr8.master.state.concealment import conceal, reveal
from orchestr8.store.command import Delete
from orchestr8.store.view import View
from orchestr8.util.names import is_generated_for, with_mark


def is_unsettled(view: View, namespace: str, name: str) -> bool:
    """Return whether a deletion or an earlier edit would overwrite a release that starts now."""
    app = find_application(view, namespace, name)
    return app is not None and app.has_new_spec and bool(app.status.writer)


def check_settled(view: View, namespace: str, name: str) -> None:
    if is_unsettled(view, namespace, name):
        raise Conflict(
            f"nothing was deployed, because an edit or the deletion of application {name} is unfinished. "
            f"Try again afterwards: see `orchestr8 describe app {quote(name)} -n {namespace}`"
        )


def completed_request(view: View, request: ReleaseRequest, user: Identity) -> ReleaseRequest:
    """Return the request with the options that it inherits. Raises Forbidden if the user could run no update."""
    request = _with_kept_options(view, request, user)
    seen = ObservedApplication(view, request.application.namespace, request.application.name)
    if is_recorded(request) and _may_poll(seen, _own_options(seen, request, user.user)):
        check_may_run_updates(view, user, request.application.namespace)
    return request


def _may_poll(seen: ObservedApplication, own: PendingOptions) -> bool:
    """Return whether automatic updates can be on after this release, whichever of the earlier ones succeed."""
    released, earlier = seen.options
    possible = (released, *(each.applied_to(released) for each in earlier))
    return any(own.applied_to(each).updates.every_seconds for each in possible)


def _own_options(seen: ObservedApplication, request: ReleaseRequest, user: str) -> PendingOptions:
    """Only its author inherits the options of a running release, or of a first one that has created no workload."""
    app, inherited = find_application(seen.view, seen.namespace, seen.name), PendingOptions()
    if app and (writer := sealed_writer(seen.view, app)) and writer.owner.is_same_user(user, seen.view):
        if seen.unfinished and app.status.pending_options:
            inherited = app.status.pending_options[-1]
        elif not seen.workloads and WHOLE_SPEC in (writer.fields or ()):
            inherited = PendingOptions(options=SpecOnlyOptions.of(app.spec))
    return replace(inherited, updates=with_earlier_values(request.updates, inherited.updates))


def _with_kept_options(view: View, request: ReleaseRequest, user: Identity) -> ReleaseRequest:
    """Add the options of the user's first release that has created no workload, and put the source into the origin.

    The workloads record the origin, so the undo of a release also takes back its source.
    """
    options = request.application
    if options.origin and request.source:
        request = replace(request, application=replace(options, origin=replace(options.origin, source=request.source)))
    app = find_application(view, options.namespace, options.name)
    if not (is_recorded(request) and app and app.status.kept_options):
        return request
    if (writer := sealed_writer(view, app)) is None or not writer.owner.is_same_user(user.user, view):
        return request
    uid, is_project, kept = reveal(view, app.status.kept_options, tuple[str, bool, ReleaseRequest])
    new, old = options.origin, kept.application.origin
    is_other = (options.is_name_implied and new and old and not is_same_place(new, old)) or uid != app.obj.metadata.uid
    if (
        is_other
        or is_project != bool(request.project)
        or ApplicationMembers(view, options.namespace, options.name).workloads
    ):
        return request
    env = {name: value for name, value in kept.application.env.items() if name not in options.unset_env}
    return with_earlier_options(request, replace(kept, application=replace(kept.application, env=env)))


def conceal_options(view: View, app: Application, request: ReleaseRequest, uid: str) -> str:
    """Return the ``status.kept_options`` for a first release."""
    plain = replace(request.application, is_image_loaded=False, architecture="", is_env_file_implied=False)
    first = ReleaseRequest(application=plain, release_command=request.release_command)
    return conceal(view, (app.obj.metadata.uid, bool(request.project), first), uid)


def kept_release(view: View, app: Application) -> ReleaseRequest | None:
    """Return the failed first release of a container, if the latest writer has also written the whole spec."""
    writer = sealed_writer(view, app)
    if not (app.status.kept_options and writer and WHOLE_SPEC in (writer.fields or ())):
        return None
    uid, is_project, kept = reveal(view, app.status.kept_options, tuple[str, bool, ReleaseRequest])
    return kept if uid == app.obj.metadata.uid and not is_project else None


def record_step(
    request: ReleaseRequest, user: Owner, uid: str, operation: Operation, view: View
) -> TransactionStep | None:
    """The requester needs no right to the Application, because it only describes what the release does."""
    options, created = request.application, operation.obj.metadata.creation_timestamp
    if not is_recorded(request) or not is_defined(view):
        return None
    check_settled(view, options.namespace, options.name)
    own_uid = with_mark(uid, operation.obj.metadata.uid)
    metadata = ObjectMeta(name=options.name, namespace=options.namespace, uid=own_uid, creation_timestamp=created)
    app = find_application(view, options.namespace, options.name) or Application.new(metadata)
    seen, kept = ObservedApplication(view, options.namespace, options.name), ""
    own, (released, earlier) = _own_options(seen, request, user.user), seen.options
    spec = own.applied_to(released).put_into(seen.spec)
    if not seen.source and (options.origin or options.image != seen.image or not seen.workloads):
        project = request.project.name if request.project else ""
        spec = replace(spec, source=deployed_source(options.origin, options.image, project))
    if not seen.workloads:
        kept = conceal_options(view, app, request, uid)
    app = _with_secret_files(app, request, is_first=not seen.workloads)
    release = ReleaseSummary(operation.name, phase=PENDING, started_at=created, arrival=operation.status.arrival)
    status = replace(app.status, health=RELEASING, message="", current_release=release, held_for="", kept_options=kept)
    status = status if seen.workloads else replace(status, version="")
    spec = synchronized(app.spec, with_options(spec, request))
    # No undo takes these options back, so they apply only once the release has succeeded.
    pending = (*(each for each in earlier if each.operation), replace(own, operation=operation.name))
    if earlier or SpecOnlyOptions.of(spec) != released:
        status = replace(status, active_options=released, pending_options=pending)
    else:
        status = replace(status, active_options=None, pending_options=())
    if _may_poll(seen, own):
        status = replace(status, updater=concealed_updater(view, app, user, uid))
    assert created is not None
    changed = app.with_status(status).with_observed_spec(spec).with_readiness(created)
    # Only its author may build on the release's spec and kept options, as an edit that corrects it does.
    fields = changed_fields(synchronized(app.spec, seen.spec), spec) if seen.workloads else {WHOLE_SPEC}
    changed = with_writer(view, changed, user, fields)
    return TransactionStep((unchanged(app.obj),), (put(changed.obj),))


def _with_secret_files(app: Application, request: ReleaseRequest, *, is_first: bool) -> Application:
    """Record the files that later builds must leave out. Once a container has a Deployment, that has its env files."""
    paths, stored = request.application.env_file_paths, {"metadata": {"annotations": app.obj.metadata.annotations}}
    secrets = (
        *(paths if request.project else secret_files_of(request.source or ApplicationSource())),
        *remembered_secret_files(stored, app.spec.source),
    )
    added = env_files_annotation(stored, paths if is_first and not request.project else (), secrets)
    return Application.of(with_metadata(app.obj, annotations=app.obj.metadata.annotations | added))


def withdraw_step(name: str, operation: Operation, view: View) -> TransactionStep | None:
    """Delete the Application that was created for a refused release, unless it has been used since."""
    app, seen = find_application(view, operation.namespace, name), ObservedApplication(view, operation.namespace, name)
    if app is None or not is_generated_for(app.obj.metadata.uid, operation.obj.metadata.uid):
        return None
    is_newest = app.status.current_release is not None and app.status.current_release.operation == operation.name
    if not is_newest or app.has_new_spec or app.obj.metadata.finalizers or seen.workloads or seen.source:
        return None
    return TransactionStep((unchanged(app.obj),), (Delete(key_of(app.obj)),))
