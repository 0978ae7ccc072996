"""Read the protected git logins (state/git_logins.py), and move logins out of a namespace that has developers. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable, Iterator
from shlex import quote

from orchestr8 import limits
from orchestr8.api.access.rbac import DEVELOPER_ROLE, GROUP, RoleBinding
from orchestr8.api.access.rules import Attributes
from orchestr8.api.core.configuration import Secret
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta, OwnerReference
from orchestr8.api.validation import syntax
from orchestr8.applications.git_release import FollowRequest
from orchestr8.errors import BadRequest, Conflict, LimitExceeded
from orchestr8.master.apiserver.authorization import is_allowed
from orchestr8.master.sources import record
from orchestr8.master.sources.record import AppliedObject, Source, SourceFailure
from orchestr8.master.sources.spec import SourceSpec
from orchestr8.master.sources.usage import find_users
from orchestr8.master.state.batches import TransactionStep, key_of, put, unchanged
from orchestr8.master.state.concealment import reveal
from orchestr8.master.state.copy_records import CopyOrigin, find_original, read_copy_record
from orchestr8.master.state.git_logins import LOGINS_NAMESPACE, URL_KEY, find_protected_login, login_key
from orchestr8.store.command import ABSENT, Compare, Delete, Key, Put
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds
from orchestr8.util.names import NameGenerator

_LOGINS_MAX = 2 * limits.SOURCES_PER_NAMESPACE  # of one namespace, whose quota does not cover kube-system


def read_protected_login(view: View, namespace: str, spec: SourceSpec) -> dict[str, bytes] | None:
    """Return None if the source's login is not protected. Raises SourceFailure if it is for other repositories."""
    if not spec.secret or (secret := find_protected_login(view, namespace, spec.secret)) is None:
        return None
    if spec.url.encode() not in secret.data.get(URL_KEY, b"").split():
        raise SourceFailure(
            f"the git login {spec.secret} is not allowed for {spec.url}. Use another --secret, or ask an administrator "
            f"to add this address to its key {URL_KEY}",
            f"orchestr8 edit secret {quote(secret.metadata.name)} -n {LOGINS_NAMESPACE}",
        )
    return dict(secret.data)


def has_developers(view: View, namespace: str) -> bool:
    roles = (each.role_ref for each in view.list(RoleBinding, namespace) if each.subjects)
    return any((each.kind, each.name) == ("ClusterRole", DEVELOPER_ROLE) for each in roles)


def exposed_logins(view: View, namespace: str, sources: Iterable[Source]) -> dict[str, list[str]]:
    """Return the URLs of each login of these sources that the namespace's developers can read, but must not.

    Once there are developers, only the logins of those who grant roles count, so that a developer keeps their own.
    """
    to_grant, logins = Attributes("create", GROUP, "rolebindings", namespace=namespace), dict[str, list[str]]()
    is_shared = has_developers(view, namespace)
    for each in sources:
        name = each.spec.secret
        if (
            name
            and view.get(Secret, namespace, name)
            and (not is_shared or is_allowed(each.owner.identity, to_grant, view))
        ):
            logins.setdefault(name, []).extend([each.spec.url] if each.namespace == namespace else ())
    return logins


def related_sources(view: View, namespace: str) -> list[Source]:
    """Return the sources whose logins may be in the namespace. A clone has the Secrets of its original."""
    copy = read_copy_record(view, namespace, CopyOrigin)
    return [each for each in record.all_sources(view) if each.namespace in (namespace, copy and copy.source)]


def protection_step(
    view: View, namespace: str, sources: Iterable[Source], names: NameGenerator, now: dt.datetime
) -> TransactionStep | None:
    """Return the step that moves the exposed logins to kube-system. Raises BadRequest, Conflict and LimitExceeded."""
    sources = list(sources)
    logins, owner = exposed_logins(view, namespace, sources), view.get(Namespace, "", namespace)
    if not logins or owner is None:
        return None
    _check_movable(view, namespace, logins, [*sources, *related_sources(view, namespace)])
    reference = OwnerReference(api_version="v1", kind="Namespace", name=namespace, uid=owner.metadata.uid)
    previews = [each.name for each in view.stored_list("Namespace") if find_original(view, each.name) == namespace]
    compares, writes = list[Compare](), list[Put | Delete]()
    for name, urls in logins.items():
        secrets = [secret for each in (namespace, *previews) if (secret := view.get(Secret, each, name))]
        compares += map(unchanged, secrets)
        writes += [Delete(key_of(each)) for each in secrets]
        if find_protected_login(view, namespace, name) is None:
            key = login_key(namespace, name)
            metadata = ObjectMeta(
                name=key.name,
                namespace=key.namespace,
                uid=names.uid(),
                creation_timestamp=to_seconds(now),
                owner_references=(reference,),
            )
            data = {**secrets[0].data, URL_KEY: "\n".join(sorted(set(urls))).encode()}
            compares.append(Compare(key, stored.revision if (stored := view.stored(*key)) else ABSENT))
            writes.append(put(Secret(metadata=metadata, type="Opaque", data=data)))
    return TransactionStep(tuple(compares), tuple(writes))


def _check_movable(view: View, namespace: str, logins: Iterable[str], sources: Iterable[Source]) -> None:
    prefix, uses = login_key(namespace, "").name, dict(_other_uses(view, namespace, sources))
    names = {each.name for each in view.stored_list("Secret", LOGINS_NAMESPACE) if each.name.startswith(prefix)}
    for name in logins:
        if user := uses.get(name):
            raise Conflict(
                f"the Secret {name} is a git login, which the developers of namespace {namespace} must not read, but "
                f"{user} needs it too: give the git source a Secret of its own with --secret"
            )
        if syntax.subdomain(prefix + name):
            raise BadRequest(f"the name of the git login {name} is too long: use a Secret with a shorter name")
        names.add(prefix + name)
    if len(names) > _LOGINS_MAX:
        raise LimitExceeded(
            f"namespace {namespace} may have {_LOGINS_MAX} git logins: delete unused Secrets named {prefix}* "
            f"in {LOGINS_NAMESPACE}"
        )


def _other_uses(view: View, namespace: str, sources: Iterable[Source]) -> Iterator[tuple[str, str]]:
    """Yield each Secret that must stay in the namespace, with what needs it."""
    for users in find_users(view, namespace):
        yield from ((key.name, user) for key, user in users.items() if key == Key("Secret", namespace, key.name))
    for source in (each for each in sources if each.namespace == namespace):
        yield source.spec.decryption_secret, f"the decryption of source {source.name}"
        for each in source.status.objects:
            if each == AppliedObject("v1", "Secret", namespace, each.name):
                yield each.name, f"source {source.name}, which applies it,"
        if source.application is not None:
            secrets = reveal(view, source.application.options, FollowRequest).build.secrets or {}
            yield from ((each.secret, f"the build of {source.name}") for each in secrets.values())
