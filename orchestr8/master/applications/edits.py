"""Execute the edits and deletions of Applications, as the users whom admission has recorded."""

from __future__ import annotations

import base64
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from functools import partial

import msgspec
from msgspec.structs import replace

from orchestr8.api import kinds
from orchestr8.api.access.rules import Attributes
from orchestr8.api.application import (
    DOWN,
    FINALIZER,
    RELEASING,
    Application,
    ApplicationSource,
    ApplicationSpec,
    BuildOptions,
    PendingOptions,
    ReleaseSummary,
    SpecOnlyOptions,
)
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.machinery.deletion import is_finished
from orchestr8.api.meta import without_finalizer
from orchestr8.api.operation import FAILED, PENDING, RELEASE, ReleaseParameters
from orchestr8.applications.edited_fields import WHOLE_SPEC, FieldPath, with_fields
from orchestr8.applications.git_release import FollowRequest
from orchestr8.applications.release_request import release_target
from orchestr8.applications.spec import differing_fields, synchronized, with_options
from orchestr8.applications.spec_edits import edit_problems, follow_request
from orchestr8.applications.unshown_options import UnshownOptions, with_secret_variables
from orchestr8.errors import BadRequest, NotFound, Orchestr8Error, TooManyRequests
from orchestr8.master.access.application_writers import sealed_writer
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.updaters import concealed_updater
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.applications.edit_requests import release_for_edit
from orchestr8.master.applications.following import follow_branch, has_foreign_options
from orchestr8.master.applications.observed import ObservedApplication
from orchestr8.master.applications.pasted_files import read_pasted
from orchestr8.master.applications.reconcile import HELD_FOR_RELEASE
from orchestr8.master.applications.recording import conceal_options, kept_release
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.updates import ImageFollower
from orchestr8.master.operations.objects import predates_restore
from orchestr8.master.operations.requested import is_transient
from orchestr8.master.operations.route import cancel_step, new_operation, operation_spec
from orchestr8.master.operations.runner import LeaderJob, StartedJob
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.sources.branches import combined_step
from orchestr8.master.state.application_members import all_applications, find_application
from orchestr8.master.state.batches import TransactionStep, key_of, put, unchanged
from orchestr8.master.state.concealment import conceal, reveal
from orchestr8.store.command import Delete
from orchestr8.store.view import View


def application_jobs(deps: ApiDeps) -> Iterator[LeaderJob]:
    for app in all_applications(deps.store.view()):
        meta, namespace, work = app.obj.metadata, app.obj.metadata.namespace, _ApplicationWrite(deps, app)
        if meta.deletion_timestamp and FINALIZER in meta.finalizers:
            yield LeaderJob((meta.uid, app.status.writer), work.delete, namespace, report=work.report_failed_deletion)
        elif app.has_new_spec and not meta.deletion_timestamp:
            yield LeaderJob((meta.uid, app.generation), work.release, namespace)
        elif app.updates.every_seconds and not meta.deletion_timestamp:
            yield LeaderJob((meta.uid, app.updates, app.status.updater), ImageFollower(deps, app).run, namespace)


def _spec_before_options(seen: ObservedApplication) -> ApplicationSpec:
    """Return the spec without the branch's latest options. It has no source if no earlier ones are known."""
    earlier = ObservedApplication(seen.view, seen.namespace, seen.name)
    options = seen.source.application.released_options if seen.source and seen.source.application else ""
    earlier.branch = reveal(seen.view, options, FollowRequest) if options else None
    return earlier.spec if options else replace(earlier.spec, source=ApplicationSource())


class _ApplicationWrite:
    """One generation of an Application. The runner repeats its work until the object shows that it is done."""

    def __init__(self, deps: ApiDeps, app: Application) -> None:
        self._deps, self._app = deps, app
        self._kept_options = ""
        self._own_options: SpecOnlyOptions | None = None  # once the edit has proved valid
        self._namespace, self._name = app.obj.metadata.namespace, app.obj.metadata.name

    async def release(self, _: StartedJob) -> None:
        seen, writer = self._observe(), self._writer()
        sealed = sealed_writer(seen.view, self._app)
        release = ReleaseSummary(phase=PENDING, generation=self._app.generation, arrival=seen.view.revision)
        if writer is None or sealed is None or (fields := sealed.own_fields(self._app)) is None:
            message = (
                "the edit was ignored, because it has no valid seal, comes from a restored state or an older master, "
                "or its writer has lost access: repeat it"
            )
            await self._accept(replace(release, phase=FAILED, message=message), is_held=False)
            return
        # An edit that is refused below must not lose the user's secret variables, nor hand them to another user.
        self._kept_options = self._app.status.kept_options if WHOLE_SPEC in (sealed.fields or ()) else ""
        source = seen.source
        is_foreign = source is not None and has_foreign_options(seen.view, source, writer.user)
        if seen.unfinished or (source and is_foreign and seen.awaits_commit and not source.status.error):
            return  # the difference is known only after they have ended
        live = _spec_before_options(seen) if is_foreign else seen.spec
        # The next push would use the options of a failed release.
        has_pending_options = source and source.application and source.application.has_new_options
        try:
            is_own_pending = has_pending_options and not is_foreign and (seen.awaits_commit or not seen.workloads)
            base = with_options(live, seen.branch.release) if is_own_pending and seen.branch else live
            spec = self._own_spec(base, fields)
            live = (options := SpecOnlyOptions.of(spec)).put_into(live)  # they need no release
            unshown = sealed.unshown_options(seen.view)
            has_changes = has_pending_options or unshown.needs_release or differing_fields(spec, live)
            is_needed = has_changes or not seen.workloads
            steps = await self._start(seen, writer, spec, live, unshown) if is_needed else None
            self._own_options = options
        except (Orchestr8Error, msgspec.ValidationError) as error:
            if isinstance(error, Orchestr8Error) and (is_transient(error) or isinstance(error, TooManyRequests)):
                raise
            release, steps = replace(release, phase=FAILED, message=str(error)), []
        if steps is None:
            await self._accept(None, is_held=False)
        else:
            operation = steps[0].writes[0].key.name if steps else ""
            await self._accept(replace(release, operation=operation), *steps, is_held=True)

    def _own_spec(self, base: ApplicationSpec, fields: Collection[FieldPath]) -> ApplicationSpec:
        """Return the spec without the fields that other users have written, but that have not taken effect."""
        with suppress(msgspec.ValidationError):
            spec = with_fields(synchronized(self._app.spec, base), self._app.spec, fields)
            if spec.source.image or spec.source.git or spec.source.upload:
                return spec
        raise BadRequest("the edit depends on fields of another user's failed edit: apply a manifest with all fields")

    async def _start(
        self,
        seen: ObservedApplication,
        writer: Identity,
        spec: ApplicationSpec,
        live: ApplicationSpec,
        unshown: UnshownOptions,
    ) -> list[TransactionStep]:
        """Follow the branch, or return the steps that start the release. The first one creates its operation."""
        deps, view = self._deps, seen.view
        for each in edit_problems(self._namespace, self._name, spec, live if seen.workloads else None):
            raise BadRequest(f"{each.field}: {each.message}")  # the objects have changed since the admission
        pasted = await read_pasted(RequesterApi(deps, writer, self._namespace), spec.source)
        request = release_for_edit(seen, spec, live, unshown, pasted)
        if not seen.workloads and (failed := kept_release(view, self._app)):
            request = with_secret_variables(request, failed)
        if spec.source.git:
            args = await self._build_args(writer, spec, live) if unshown.build_args is None else unshown.build_args
            await follow_branch(deps, writer, follow_request(spec, request, args))
            return []
        if not seen.workloads:
            self._kept_options = conceal_options(view, self._app, request, deps.names.uid())
        parameters = ReleaseParameters(conceal(view, request, deps.names.uid()), request.application.image)
        wanted = operation_spec(RELEASE, release_target(request), parameters)
        operation = new_operation(deps, view, writer, self._namespace, wanted).obj
        return [
            TransactionStep((unchanged(operation),), (put(operation),)),
            *filter(None, [self._unfollow(writer, view)]),
        ]

    async def _build_args(
        self, writer: Identity, spec: ApplicationSpec, live: ApplicationSpec
    ) -> dict[str, str] | None:
        """Return None to keep the arguments of `deploy URL`, which the spec does not show."""
        name, earlier = ((each.source.build or BuildOptions()).args_secret for each in (spec, live))
        if not name:
            return {} if earlier else None
        if (secret := await RequesterApi(self._deps, writer, self._namespace).find("Secret", name)) is None:
            raise NotFound(f"spec.source.build.argsSecret: secret {name} does not exist")
        return {key: base64.b64decode(text).decode(errors="replace") for key, text in secret.get("data", {}).items()}

    async def _accept(self, release: ReleaseSummary | None, *steps: TransactionStep, is_held: bool) -> None:
        def accepted(app: Application) -> CustomObject:
            status = replace(app.status, held_for=HELD_FOR_RELEASE if is_held else "", kept_options=self._kept_options)
            status = replace(status, current_release=release or status.current_release)
            writer = sealed_writer(view := self._deps.store.view(), app)
            own, active = self._own_options, SpecOnlyOptions.of(self._observe().spec)
            pending = (PendingOptions(release.operation, own),) if release and own else ()
            status = replace(status, active_options=active if release else own, pending_options=pending)
            if own and own.updates.every_seconds and writer and not writer.is_revert:
                status = replace(status, updater=concealed_updater(view, app, writer.owner, self._deps.names.uid()))
            if release and release.phase == PENDING:
                status = replace(status, health=RELEASING, message="")
            observed = app.with_status(status).with_observed_spec(app.spec)
            # The seal stays valid as long as the spec holds the edit, and tells the next edit whose fields these are.
            return observed.with_status(replace(observed.status, writer=app.status.writer if is_held else "")).obj

        await self._change(accepted, *steps)

    async def delete(self, _: StartedJob) -> None:
        """Without a trusted deleter, only the Application goes, and its objects are adopted again."""
        deps, writer = self._deps, self._writer()
        namespace = deps.store.view().stored("Namespace", "", self._namespace)
        if writer is not None and namespace is not None and not namespace.obj.metadata.deletion_timestamp:
            await propose_steps(deps, partial(self._unfollow, writer))
            if unfinished := self._observe().unfinished:
                await propose_steps(deps, *(partial(cancel_step, each) for each in unfinished))
                return  # an undo would write the objects again
            api, members = RequesterApi(deps, writer, self._namespace), self._observe().removable()
            for each in (each for each in members if not each.metadata.deletion_timestamp):
                target = api.target(kinds.name_of(each), each.metadata.name)
                options = {"propagationPolicy": "Background", "preconditions": {"uid": each.metadata.uid}}
                await api.client.request("DELETE", target, options)
            if any(deps.store.view().stored(*key_of(each)) for each in members):
                return
        await self._change(lambda app: without_finalizer(app.obj, FINALIZER))

    async def report_failed_deletion(self, failure: str) -> None:
        message = f"the deletion is incomplete: {failure}"
        await self._change(lambda app: app.with_status(replace(app.status, health=DOWN, message=message)).obj)

    def _unfollow(self, writer: Identity, view: View) -> TransactionStep | None:
        """Return the step of `source remove`, after which the previews are deleted too."""
        if (source := self._observe().source) is None:
            return None
        authorization.check(writer, Attributes("delete", resource="configmaps", namespace=self._namespace), view)
        return TransactionStep((), (Delete(source.key),))

    async def _change(self, change: Callable[[Application], CustomObject], *steps: TransactionStep) -> None:
        def step(view: View) -> TransactionStep | None:
            app, uid = find_application(view, self._namespace, self._name), self._app.obj.metadata.uid
            if not (app and app.has_new_spec and (app.obj.metadata.uid, app.generation) == (uid, self._app.generation)):
                return None
            write = Delete(key_of(obj)) if is_finished(obj := change(app)) else put(obj)
            return combined_step(TransactionStep((unchanged(app.obj),), (write,)), *steps)

        await propose_steps(self._deps, step)

    def _observe(self) -> ObservedApplication:
        return ObservedApplication(self._deps.store.view(), self._namespace, self._name)

    def _writer(self) -> Identity | None:
        view = self._deps.store.view()
        if (writer := sealed_writer(view, self._app)) is None or predates_restore(view, writer.revision):
            return None
        return writer.owner.active_identity(view, self._deps.trust.revoked)
