"""Give an edit the options that the Application's spec does not show. Pure."""

from __future__ import annotations

from typing import Literal

import msgspec
from msgspec.structs import replace

from orchestr8.api.application import ApplicationSpec
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.applications.spec import with_options


class UnshownOptions(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The part of a form that is secret, or that applies only once. It is stored encrypted, with the edit's writer.

    A variable with the value None is removed. ``build_args`` is None to keep the earlier ones.
    """

    variables: dict[str, str | None] = {}
    build_args: dict[str, str] | None = None
    again: bool = False
    deleted_data: Literal["", "restore", "ignore"] = ""

    @property
    def needs_release(self) -> bool:
        return bool(self.variables) or self.build_args is not None or self.again

    def add_to(self, edit: ReleaseRequest, written: ApplicationSpec) -> ReleaseRequest:
        app = edit.application
        values = {name: text for name, text in self.variables.items() if text is not None}
        app = replace(app, env=values | app.env, unset_env=tuple(sorted(self.variables.keys() - values.keys())))
        if self.again and app.edit and written.source.image:  # the edit has the digest that runs
            app = replace(app, image=written.source.image, edit=replace(app.edit, keeps_image=False))
        return replace(edit, application=app, again=self.again, deleted_data=self.deleted_data or edit.deleted_data)


def with_secret_variables(edit: ReleaseRequest, failed: ReleaseRequest) -> ReleaseRequest:
    """Add those of a failed first release, except for what the edit names, or could remove from the spec."""
    new, old = edit.application, failed.application
    named = {*new.env, *new.databases, *new.unset_env}
    shown = with_options(ApplicationSpec(), failed).env
    app = replace(
        new,
        env={name: text for name, text in old.env.items() if name not in named and name not in shown} | new.env,
        secret_env={name: text for name, text in old.secret_env.items() if name not in named},
        env_file=old.env_file and {name: text for name, text in old.env_file.items() if name not in new.unset_env},
        env_file_paths=old.env_file_paths,
    )
    return replace(edit, application=app)


def secret_names(request: ReleaseRequest) -> set[str]:
    app = request.application
    return {*app.hidden_env, *app.secret_env, *(app.env_file or ())}
