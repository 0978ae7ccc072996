"""The dashboard's form for an application: its spec, and what a spec must not show. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Literal

import msgspec

from orchestr8.api.application import ApplicationSpec
from orchestr8.applications.objects import PROCFILE_PREFIX, variable_problem
from orchestr8.applications.plan import PreviewStep
from orchestr8.errors import Cause

VARIABLES_MAX = 2_000
_LoginKey = Annotated[str, msgspec.Meta(pattern=r"\A(username|password|ca\.crt|ssh-privatekey|known_hosts)\Z")]
_Text = Annotated[str, msgspec.Meta(max_length=256 * 1024)]


class _Fields(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    pass


class FormValues(_Fields, frozen=True):
    """What the form shows at first. It has the names of the secret variables, but never their values.

    ``is_correction`` means that these are the values of a change that has failed.
    """

    spec: ApplicationSpec
    secret_variables: list[str]
    build_args: dict[str, str]
    compose_file: str
    is_correction: bool


class FormSubmission(_Fields, frozen=True):
    """Only the difference from the values that the form has ``shown`` applies. A new application has none.

    - ``secret_variables``: the new values, or None to remove a variable. ``env_file`` is a pasted file with more.
    - ``build_args``, ``compose_file``: None keeps the earlier ones.
    - ``git_login``: the content of a new Secret with git's credentials.
    - ``reviewed``: the token of the review that the user has confirmed.
    """

    spec: ApplicationSpec
    shown: FormValues | None = None
    secret_variables: Annotated[dict[str, _Text | None], msgspec.Meta(max_length=VARIABLES_MAX)] = {}
    env_file: _Text = ""
    build_args: Annotated[dict[str, _Text], msgspec.Meta(max_length=100)] | None = None
    compose_file: _Text | None = None
    git_login: dict[_LoginKey, _Text] = {}
    again: bool = False
    deleted_data: Literal["", "restore", "ignore"] = ""
    reviewed: str = ""


class PlannedEffect(msgspec.Struct, frozen=True):
    action: Literal["create", "replace", "change", "stop", "offline", "delete", "neighbour", "wait"]
    text: str


class FormReview(_Fields, frozen=True):
    """``before`` is what runs. ``variables`` has the secret variables that change."""

    before: ApplicationSpec
    after: ApplicationSpec
    variables: dict[str, Literal["added", "replaced", "removed"]]
    effects: list[PlannedEffect]
    warnings: list[str]
    steps: list[PreviewStep]
    token: str


def variable_causes(spec: ApplicationSpec, variables: dict[str, str | None]) -> Iterator[Cause]:
    """Yield the errors of the secret variables. They never quote a value."""
    for name, value in variables.items():
        if value is None:
            continue
        problem = variable_problem(name, value)
        if name in spec.env or name in spec.databases:
            problem = "is set twice: remove one of the two"
        elif name.startswith(PROCFILE_PREFIX):
            problem = "holds a command of the Procfile, so it cannot be secret"
        if problem:
            yield Cause("spec.env", f"{name[:80]}: {problem}")
