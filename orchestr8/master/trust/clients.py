"""Find the people, pods and Secrets that depend on the old CA, and the bindings of a person. Pure.

Nobody has a complete list of kubeconfigs. People are known from three sides: `orchestr8 kubeconfig` has recorded them,
a master has seen their certificate since it started, or a binding names them.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Collection, Iterable

import msgspec

from orchestr8.api.access.rbac import ClusterRoleBinding, RoleBinding
from orchestr8.api.config import Secret
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import SERVICE_ACCOUNT_TOKEN_SECRET
from orchestr8.master.batches import TransactionStep, key_of, put, unchanged
from orchestr8.master.trust.rotation import NODE, Participant, Rotation
from orchestr8.pki.certificates import ADMIN_BINDING_PREFIX
from orchestr8.pki.trust import Trust
from orchestr8.rpc.service import PeerCertificate
from orchestr8.store.command import Delete
from orchestr8.store.view import View

_ISSUED_KEPT = 2_000  # at some 200 bytes each, well within a Secret
_SYSTEM = "system:"


class Person(msgspec.Struct, frozen=True, rename="camel"):
    """Describe a person's newest certificate; ``issuer`` is "" if only a binding names them.

    With ``must_fetch`` no kubeconfig of the newest CA is known, and the one before is being or was replaced.
    """

    name: str
    groups: tuple[str, ...] = ()
    issuer: str = ""
    not_after: float | None = None
    must_fetch: bool = False


def people(view: View, known: Iterable[PeerCertificate], trust: Trust, now: dt.datetime) -> list[Person]:
    """Return everybody who has a binding or one of the ``known`` certificates, unless that is revoked or has ended."""
    own = trust.authorities
    found = {name: Person(name, must_fetch=own.generation > 0) for name in _bound_users(view)}
    valid = (each for each in known if each.not_after > now.timestamp() and not trust.is_revoked(each))
    for each in sorted(valid, key=lambda each: (each.issuer == own.newest.name, each.not_after)):
        is_old = own.generation > 0 and each.issuer != own.newest.name
        found[each.common_name] = Person(each.common_name, each.organizations, each.issuer, each.not_after, is_old)
    return [person for name, person in sorted(found.items()) if not name.startswith(_SYSTEM)]


def with_issued(
    issued: Iterable[PeerCertificate], certificate: PeerCertificate, now: dt.datetime
) -> tuple[PeerCertificate, ...]:
    """Return the recorded certificates with this one as the last of its name."""
    others = (each for each in issued if each.common_name != certificate.common_name)
    return (*(each for each in others if each.not_after > now.timestamp()), certificate)[-_ISSUED_KEPT:]


def pods_to_restart(view: View, rotation: Rotation, api_clients: Collection[str]) -> list[str]:
    """Return the pods among the uids ``api_clients`` with a container that started before it had the new CA.

    Most client libraries read ca.crt once.
    """

    def started_before(pod: Pod) -> bool:
        confirmed = rotation.confirmed.get(Participant(NODE, pod.spec.node_name or "").title)
        statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
        starts = [each.state.running.started_at for each in statuses if each.state and each.state.running]
        return any(confirmed is None or at is None or at <= confirmed.since for at in starts)

    pods = (pod for pod in view.list(Pod) if pod.metadata.uid in api_clients and started_before(pod))
    return [f"{pod.metadata.namespace}/{pod.metadata.name}" for pod in pods]


def token_secrets(view: View) -> list[str]:
    """Return the Secrets with lasting tokens, which get new ones: their copies outside the cluster do not."""
    secrets = (each for each in view.list(Secret) if each.type == SERVICE_ACCOUNT_TOKEN_SECRET)
    return [f"{each.metadata.namespace}/{each.metadata.name}" for each in secrets]


def unbinding(view: View, name: str) -> list[tuple[str, TransactionStep]]:
    """Return the steps that take a user out of all bindings, each with its binding as people name it.

    A binding goes when nobody else is left in it.
    """
    steps = []
    for binding in _bindings(view):
        others = tuple(each for each in binding.subjects if (each.kind, each.name) != ("User", name))
        is_own = _administrator_of(binding) == name
        if is_own or others != binding.subjects:
            remains = others and not is_own
            write = put(msgspec.structs.replace(binding, subjects=others)) if remains else Delete(key_of(binding))
            title = "/".join(filter(None, (binding.kind.lower(), binding.metadata.namespace, binding.metadata.name)))
            steps.append((title, TransactionStep((unchanged(binding),), (write,))))
    return steps


def _bindings(view: View) -> list[ClusterRoleBinding | RoleBinding]:
    return [*view.list(ClusterRoleBinding), *view.list(RoleBinding)]


def _bound_users(view: View) -> set[str]:
    bindings = _bindings(view)
    users = {each.name for binding in bindings for each in binding.subjects if each.kind == "User"}
    return (users | {_administrator_of(binding) for binding in bindings}) - {""}


def _administrator_of(binding: ClusterRoleBinding | RoleBinding) -> str:
    """Return whom `orchestr8 kubeconfig --admin` has made this binding for, or ""."""
    name = binding.metadata.name
    is_such = isinstance(binding, ClusterRoleBinding) and name.startswith(ADMIN_BINDING_PREFIX)
    return name.removeprefix(ADMIN_BINDING_PREFIX) if is_such else ""
