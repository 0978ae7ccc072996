"""Check the repository of a form before anything is stored, and keep the login that the user has typed."""

from __future__ import annotations

import base64
from collections.abc import Mapping

import msgspec

from orchestr8.api.application import GitSource
from orchestr8.applications.objects import Document
from orchestr8.errors import Cause, Invalid, NotFound, Orchestr8Error
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.applications.observed import ObservedApplication
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.builds.permission import check_may_build
from orchestr8.master.sources.git import newest_object_id
from orchestr8.master.sources.logins import read_protected_login
from orchestr8.master.sources.reader import guard_for
from orchestr8.master.sources.record import SourceFailure
from orchestr8.master.sources.spec import SourceSpec, checked_spec


def login_secret(name: str, login: Mapping[str, str]) -> Document:
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": dict(login)}


async def check_branch(
    deps: ApiDeps, api: RequesterApi, seen: ObservedApplication, git: GitSource, login: Mapping[str, str]
) -> None:
    """Raise Invalid unless the server has the branch. It is contacted under the same guard as for a release."""
    check_may_build(api.identity, api.view, api.namespace)
    if git.secret and git.url.startswith("http://"):
        raise _refusal("must begin with https://, because http would expose the login")
    is_approved = seen.source is not None and seen.source.is_url_approved and seen.source.spec.url == git.url
    guard = guard_for(deps, api.identity, (deps.cluster_cidr, deps.service_cidr), is_url_approved=is_approved)
    try:
        spec = checked_spec(seen.name, msgspec.convert(msgspec.to_builtins(git), SourceSpec))
        credentials = {key: text.encode() for key, text in login.items()} or await _read_login(api, spec)
        await newest_object_id(spec, credentials, guard)
    except (SourceFailure, Orchestr8Error) as error:
        message = error.cause if isinstance(error, SourceFailure) else error.message
        if not (login or git.secret):
            message = (
                f"{message.rstrip('.')}. Check the address and the branch, or add a login for a private repository"
            )
        raise _refusal(message) from error


def _refusal(message: str) -> Invalid:
    return Invalid(message, (Cause("spec.source.git.url", message),))


async def _read_login(api: RequesterApi, spec: SourceSpec) -> dict[str, bytes]:
    if not spec.secret:
        return {}
    secret = await api.find("Secret", spec.secret)  # a protected login needs the same permission
    if protected := read_protected_login(api.view, api.namespace, spec):
        return protected
    if secret is None:
        raise NotFound(f"secret {spec.secret} does not exist in namespace {api.namespace}")
    return {key: base64.b64decode(value) for key, value in secret.get("data", {}).items()}
