"""Read the values with which the form of an application starts."""

from __future__ import annotations

from contextlib import suppress
from functools import cached_property

from orchestr8.api.access.rules import Attributes
from orchestr8.api.application import ApplicationSpec
from orchestr8.api.core.configuration import Secret
from orchestr8.api.encoding import codec
from orchestr8.api.operation import SUCCEEDED
from orchestr8.applications.form import FormValues
from orchestr8.applications.spec import synchronized
from orchestr8.applications.unshown_options import UnshownOptions, secret_names
from orchestr8.applications.variables import OWN_SECRET, hidden_variables
from orchestr8.errors import BadRequest, NotFound
from orchestr8.master.access.application_writers import sealed_writer
from orchestr8.master.applications.observed import ObservedApplication
from orchestr8.master.applications.pasted_files import read_pasted
from orchestr8.master.applications.recording import kept_release
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.state.application_members import find_application


class FormStart:
    """The form starts with what runs, unless a change is on its way, or the user corrects one that has failed."""

    def __init__(self, api: RequesterApi, name: str, *, wants_correction: bool) -> None:
        self._api, view = api, api.view
        self.seen = seen = ObservedApplication(view, api.namespace, name)
        self.app = app = find_application(view, api.namespace, name)
        writer = sealed_writer(view, app) if app else None
        self._own = writer if writer and writer.owner.is_same_user(api.identity.user, view) else None
        release = app.status.current_release if app else None
        has_failed = bool(app and app.status.held_for and release and release.phase != SUCCEEDED)
        self.is_correction = wants_correction and has_failed and self._own is not None
        is_changing = bool(app and app.has_new_spec) or bool(seen.unfinished) or seen.awaits_commit
        self._continues = self.is_correction or is_changing or not seen.workloads

    @property
    def spec(self) -> ApplicationSpec:
        if self.app is None:
            return ApplicationSpec()
        return self.app.spec if self._continues else synchronized(self.app.spec, self.seen.spec)

    @cached_property
    def unshown(self) -> UnshownOptions:
        """Return the user's own options that have not taken effect yet."""
        return self._own.unshown_options(self.seen.view) if self._own and self._continues else UnshownOptions()

    async def values(self) -> FormValues:
        pasted = None
        with suppress(NotFound, BadRequest):  # the user can paste it again
            pasted = await read_pasted(self._api, self.spec.source)
        names = {*pasted.variables} if pasted else {*self.released_secrets(), *self._unreleased_secret_names()}
        names = {name for name in (*names, *self.unshown.variables) if self.unshown.variables.get(name, "") is not None}
        return FormValues(
            spec=self.spec,
            secret_variables=sorted(names - {*self.spec.env, *self.spec.databases}),
            build_args=self.build_args,
            compose_file=pasted.text if pasted else "",
            is_correction=self.is_correction,
        )

    @property
    def _may_read_secrets(self) -> bool:
        return self._api.may(Attributes("get", resource="secrets", namespace=self._api.namespace))

    @property
    def build_args(self) -> dict[str, str]:
        if self.unshown.build_args is None and self.seen.branch and self._may_read_secrets:
            return self.seen.branch.build.args or {}
        return self.unshown.build_args or {}

    def released_secrets(self) -> dict[str, str]:
        """Return the secret variables of a container or a pushed project, if the user may read them."""
        seen = self.seen
        if seen.branch and seen.project and self._may_read_secrets:
            app = seen.branch.release.application
            return (app.env_file or {}) | app.secret_env | app.env
        if seen.deployment is None or not self._may_read_secrets:
            return {}
        found = self._data_of(seen.deployment.spec.template.metadata.annotations.get(OWN_SECRET, ""))
        for variable, holder in hidden_variables(seen.name, codec.to_builtins(seen.deployment)).items():
            found[variable] = self._data_of(holder["name"]).get(holder["key"], "")
        return found

    def _data_of(self, name: str) -> dict[str, str]:
        secret = self.seen.view.get(Secret, self.seen.namespace, name)
        return {key: value.decode(errors="replace") for key, value in secret.data.items()} if secret else {}

    def _unreleased_secret_names(self) -> set[str]:
        """Return those of the user's own first release, if it has failed before it created a workload."""
        seen = self.seen
        if seen.workloads:
            return set()
        if seen.branch and seen.source:
            is_own = seen.source.owner.is_same_user(self._api.identity.user, seen.view)
            return secret_names(seen.branch.release) if is_own else set()
        kept = kept_release(seen.view, self.app) if self.app and self._own else None
        return secret_names(kept) if kept else set()
