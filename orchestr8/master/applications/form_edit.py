"""Review a submitted form, and store it as an edit of the Application, which the leader then releases (edits.py)."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Literal, NoReturn

import msgspec
from msgspec.structs import replace

from orchestr8.api.application import API_VERSION, KIND, ApplicationSpec, ComposeOptions, UploadSource
from orchestr8.api.encoding import codec
from orchestr8.api.operation import EARLIER_DATA
from orchestr8.applications.edited_fields import changed_fields, with_fields
from orchestr8.applications.form import FormReview, FormSubmission, FormValues, PlannedEffect, variable_causes
from orchestr8.applications.git_release import names_project
from orchestr8.applications.hosts import HostChange
from orchestr8.applications.names import object_name
from orchestr8.applications.objects import APPLICATION_LABEL, DeployOptions, Document
from orchestr8.applications.plan import ReleasePreview
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.applications.spec import differing_fields, synchronized
from orchestr8.applications.spec_edits import edit_problems
from orchestr8.applications.unshown_options import UnshownOptions
from orchestr8.compose.objects import ingress_name
from orchestr8.compose.variables import VariableUsage, parse_env_file
from orchestr8.errors import BadRequest, Cause, Conflict, Invalid, NotFound, Orchestr8Error
from orchestr8.master.access.operation_requests import ACTING_FORM
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.object_client import ObjectClient, RequestRejected
from orchestr8.master.apiserver.statuses import status_of
from orchestr8.master.applications.edit_requests import release_for_edit
from orchestr8.master.applications.form_branches import check_branch, login_secret
from orchestr8.master.applications.form_effects import plan_effects, spec_effects
from orchestr8.master.applications.form_values import FormStart
from orchestr8.master.applications.pasted_files import PastedFile, read_pasted, remove_unused_files
from orchestr8.master.applications.preview import preview_release
from orchestr8.master.applications.references import check_options
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.site import ReleaseSites
from orchestr8.master.clones.calls import check_calls
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.state.concealment import conceal

_ANY_PORT = 80  # stands in for the port of an image that has not been built yet
_OWN_ERRORS = (400, 404, 409, 422)


class FormEdit:
    """``prepare`` checks the submission, and derives the spec, the unshown options and the new Secrets."""

    def __init__(self, deps: ApiDeps, api: RequesterApi, name: str, form: FormSubmission) -> None:
        self._deps, self._api, self._name, self._form = deps, api, name, form
        self._start = FormStart(api, name, wants_correction=bool(form.shown and form.shown.is_correction))
        self._seen, self._live = self._start.seen, self._start.seen.spec
        self._spec, self._unshown = form.spec, UnshownOptions()
        self._variables = dict[str, str | None]()
        self._pasted: PastedFile | None = None
        self._secrets = list[Document]()

    async def prepare(self) -> None:
        """Raises Invalid, whose causes name the fields of the form."""
        form, earlier = self._form, self._start.unshown
        self._check_identity()
        if form.shown is not None:
            try:
                self._spec = with_fields(self._start.spec, form.spec, changed_fields(form.shown.spec, form.spec))
            except msgspec.ValidationError as error:
                raise Conflict(f"someone else has changed {self._name} meanwhile: open its form again") from error
            await self._check_whole_texts(form.shown)
        self._variables = {**earlier.variables, **form.secret_variables, **self._read_env_file()}
        self._unshown = UnshownOptions(
            variables=self._variables,
            build_args=earlier.build_args if form.build_args is None else form.build_args,
            again=form.again,
            deleted_data=form.deleted_data,
        )
        if self._spec.source.compose and not self._spec.source.git:
            await self._prepare_pasted()
        if (git := self._spec.source.git) and form.git_login:
            git = replace(git, secret=self._add_secret(login_secret(self._new_name("git"), form.git_login)))
            self._spec = replace(self._spec, source=replace(self._spec.source, git=git))
        live = self._live if self._seen.workloads else None
        causes = edit_problems(self._api.namespace, self._name, self._spec, live)
        if causes := [*causes, *variable_causes(self._spec, self._variables)]:
            _refuse(*causes)

    async def review(self) -> FormReview:
        """Return the plan of the release, with the same guards and the caller's permissions. Nothing is changed."""
        api, seen, spec, live = self._api, self._seen, self._spec, self._live
        request = release_for_edit(seen, spec, live, self._unshown, self._pasted)
        await self._check_fields(request)
        if api.has_namespace:
            await self._write(dryRun="All")
        effects, preview = list(spec_effects(seen, live, spec)), ReleasePreview([])
        is_needed = not seen.workloads or self._unshown.needs_release or {*differing_fields(spec, live)} - {"updates"}
        if is_needed and spec.source.git:
            effects.insert(0, PlannedEffect("change", self._describe_build()))
        if is_needed and not (spec.source.git and (seen.project or names_project(spec.source.compose))):
            with _as_field("composeFile" if self._pasted else ""):
                preview, checked = await preview_release(api, self._with_stand_ins(request), with_diff=True)
            effects += plan_effects(seen, checked)
        return FormReview(
            before=synchronized(self._start.spec, live) if seen.workloads else ApplicationSpec(),
            after=spec,
            variables=await self._changed_variables(),
            effects=effects,
            warnings=[*preview.warnings, *self._unused_variables()],
            steps=preview.steps,
            token=self._token(),
        )

    async def store(self) -> None:
        """Raises Conflict if the application has changed since its review."""
        api = self._api
        if self._form.reviewed != self._token():
            raise Conflict(f"{self._name} has changed since the review, so nothing was deployed: review it again")
        if not api.has_namespace:
            await api.write({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": api.namespace}})
        await self._write(dryRun="All")
        for each in self._secrets:
            await api.write(each)
        await self._write()
        with suppress(RequestRejected):  # the edit is stored, and the next one tries again
            kept = (each.source.pasted for each in (self._spec, self._live, self._start.spec))
            await remove_unused_files(api, self._seen.project or self._name, *kept)

    def _check_identity(self) -> None:
        """A new application never replaces one that has its name."""
        exists = self._start.app or self._seen.workloads or self._seen.source
        if self._form.shown is None and exists:
            message = (
                f"{self._name} already exists in {self._api.namespace}: choose another name, or change it on its page"
            )
            _refuse(Cause("metadata.name", message))
        if self._form.shown is not None and self._start.app is None:
            raise NotFound(f"application {self._name} has been deleted")

    async def _check_whole_texts(self, shown: FormValues) -> None:
        """These fields are replaced as a whole, which would discard a change that the form has not shown."""
        form, present = self._form, await self._start.values()
        problem = "this field was changed elsewhere: copy your changes, reload the page and make them again"
        if form.compose_file is not None and shown.compose_file != present.compose_file:
            _refuse(Cause("composeFile", problem))
        if form.build_args is not None and shown.build_args != present.build_args:
            _refuse(Cause("buildArgs", problem))

    def _read_env_file(self) -> dict[str, str]:
        try:
            found = parse_env_file(self._form.env_file.replace("\r\n", "\n"), {}, usage := VariableUsage())
        except ValueError as error:
            _refuse(Cause("envFile", str(error)))
        if usage.unset:  # the name is not shown, because it may be the rest of a password
            _refuse(Cause("envFile", "a $NAME refers to no variable: put a value with a literal $ in single quotes"))
        return found

    async def _prepare_pasted(self) -> None:
        """The variables of a pasted project belong to its file, so a change of either makes a new version."""
        earlier, text = None, self._form.compose_file
        try:
            earlier = await read_pasted(self._api, self._spec.source)
        except (NotFound, BadRequest) as error:
            if text is None:
                _refuse(Cause("composeFile", error.message))
        if text is None and earlier is None and self._seen.workloads and not self._variables:
            return
        if not (text := (earlier.text if earlier else "") if text is None else text).strip():
            _refuse(Cause("composeFile", "the cluster does not have the project's Compose file: paste it here"))
        variables = {**(earlier.variables if earlier else {}), **self._variables}
        self._pasted = PastedFile(text, {name: each for name, each in variables.items() if each is not None})
        self._unshown = replace(self._unshown, variables={})
        with _as_field("spec.env"):
            secret = self._pasted.to_secret(self._new_name("compose"), project := self._seen.project or self._name)
        if self._pasted != earlier:
            compose = ComposeOptions(project, service=(self._spec.source.compose or ComposeOptions()).service)
            source = replace(self._spec.source, upload=UploadSource(pasted=self._add_secret(secret)), compose=compose)
            self._spec = replace(self._spec, source=source)

    def _new_name(self, purpose: str) -> str:
        return object_name(self._name, f"{purpose}-{self._deps.names.suffix()}")

    def _add_secret(self, secret: Document) -> str:
        self._secrets.append(secret)
        return str(secret["metadata"]["name"])

    async def _check_fields(self, request: ReleaseRequest) -> None:
        """Make those of the release's checks whose failure belongs to one field."""
        api, app, spec = self._api, request.application, self._spec
        plain = DeployOptions(name=self._name, image="")
        with _as_field("spec.databases"):
            check_options(api, replace(plain, databases=app.databases))
        with _as_field("spec.envFrom"):
            check_options(api, replace(plain, env_secrets=app.env_secrets))
        with _as_field("spec.calls"):
            check_calls(api.view, api.namespace, app.calls or ())
        with _as_field("spec.hosts"):
            project = self._seen.project or (self._name if spec.source.compose else "")
            await ReleaseSites(api, ingress_name(project) if project else self._name).check(HostChange.of(app))
        if not self._seen.workloads and not spec.source.compose:
            found = await api.find_each(dict.fromkeys(("Deployment", "Service", "Ingress"), self._name))
            for kind, each in found.items():
                if each["metadata"].get("labels", {}).get(APPLICATION_LABEL) != self._name:
                    _refuse(Cause("metadata.name", f"{kind} {self._name} already exists: choose another name"))
        if spec.source.git and spec.source.git != self._live.source.git:
            await check_branch(self._deps, api, self._seen, spec.source.git, self._form.git_login)

    def _with_stand_ins(self, request: ReleaseRequest) -> ReleaseRequest:
        """A branch has no image and no port until its commit is built."""
        app = request.application
        if self._spec.source.git:
            port = app.port or (None if self._seen.workloads or not app.host else _ANY_PORT)
            app = replace(app, image=self._seen.image or "unbuilt", port=port)
        return replace(request, application=app)

    async def _changed_variables(self) -> dict[str, Literal["added", "replaced", "removed"]]:
        old, new = self._start.released_secrets(), self._variables
        if self._pasted is not None:
            with suppress(NotFound, BadRequest):
                old = dict((await read_pasted(self._api, self._live.source) or PastedFile("", {})).variables)
            new = {**dict.fromkeys(old), **self._pasted.variables}
        return {
            name: "removed" if text is None else "replaced" if name in old else "added"
            for name, text in new.items()
            if text != old.get(name)
        }

    def _unused_variables(self) -> Iterator[str]:
        if (pasted := self._pasted) and "env_file" not in pasted.text:
            words = set(re.findall(r"\w+", pasted.text))
            for name in sorted(pasted.variables.keys() & self._variables.keys() - words):
                yield f"no service gets {name}: add `{name}: ${{{name}}}` to a service's `environment`"

    def _describe_build(self) -> str:
        built = "The newest commit of the branch is built and released"
        if self._seen.project or names_project(self._spec.source.compose):
            return f"{built}. Its Compose file decides which services start, restart or stop."
        if not self._seen.workloads:
            return f"{built}. If it has a Compose file, its services are created instead."
        return f"{built}, unless it was rolled back."

    def _token(self) -> str:
        """The names of new Secrets are random, so the token covers what they derive from."""
        state = (self._live, self._start.spec, replace(self._form, reviewed=""))
        return hashlib.sha256(msgspec.json.encode(state, order="sorted")).hexdigest()

    async def _write(self, **query: str) -> None:
        api, app, spec = self._api, self._start.app, self._spec
        unshown = conceal(api.view, self._unshown, self._deps.names.uid(), compress=True)
        client = ObjectClient.acting_as(self._deps, replace(api.identity, extra={ACTING_FORM: (unshown,)}))
        target = client.target(API_VERSION, KIND, api.namespace, self._name)
        if app is None:
            document = {"apiVersion": API_VERSION, "kind": KIND, "metadata": {"name": self._name}}
            await client.create(target, document | {"spec": msgspec.to_builtins(spec)}, **query)
            return
        if spec == app.spec:  # otherwise it would be no edit
            spec = replace(spec, attempt=spec.attempt + 1)
        # The status changes often, so the generation guards against a concurrent edit, and not the resourceVersion.
        metadata, guarded = codec.to_builtins(app.obj.metadata), () if query else ("uid", "generation")
        patch = [
            *({"op": "test", "path": f"/metadata/{each}", "value": metadata[each]} for each in guarded),
            {"op": "replace", "path": "/spec", "value": msgspec.to_builtins(spec)},
        ]
        await client.request("PATCH", target, patch, "application/json-patch+json", **query)


def _refuse(*causes: Cause) -> NoReturn:
    raise Invalid("; ".join(f"{each.field}: {each.message}" for each in causes), causes)


@contextmanager
def _as_field(field: str) -> Iterator[None]:
    """Attribute a refusal to a field of the form. The question about earlier data is no refusal."""
    try:
        yield
    except Orchestr8Error as error:
        status = status_of(error)
        if not field or status.code not in _OWN_ERRORS or status.reason == EARLIER_DATA:
            raise
        hint = error.hint if isinstance(error, OperationFailed) else ""
        _refuse(Cause(field, f"{error.message}: {hint}" if hint else error.message))
