"""Give an edit the options of a failed first release that the Application's spec does not show. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from orchestr8.api.application import ApplicationSpec
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.applications.spec import with_options


def with_secret_variables(edit: ReleaseRequest, failed: ReleaseRequest) -> ReleaseRequest:
    """A variable that the edit sets takes precedence, and one that the spec has shown is the edit's to remove."""
    new, old = edit.application, failed.application
    named = {*new.env, *new.databases}
    shown = with_options(ApplicationSpec(), failed).env
    app = replace(
        new,
        env={name: text for name, text in old.env.items() if name not in named and name not in shown} | new.env,
        secret_env={name: text for name, text in old.secret_env.items() if name not in named},
        env_file=old.env_file,
        env_file_paths=old.env_file_paths,
    )
    return replace(edit, application=app)
