"""Finds the users, pods and Secrets that depend on the old CA, and the bindings of a user. Pure.

There is no complete list of kubeconfigs. A user is known from one of three sources: `orchestr8 kubeconfig` recorded the
certificate, a master has seen it since startup, or a binding names the user.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Collection, Iterable

import msgspec

from orchestr8.api.access.rbac import ClusterRoleBinding, RoleBinding
from orchestr8.api.core.configuration import Secret
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import SERVICE_ACCOUNT_TOKEN_SECRET
from orchestr8.master.access.rotation_state import Participant, Rotation
from orchestr8.master.state.batches import TransactionStep, key_of, put, unchanged
from orchestr8.master.trust.rotation import NODE
from orchestr8.pki.certificates import ADMIN_BINDING_PREFIX
from orchestr8.pki.trust import Trust
from orchestr8.rpc.service import PeerCertificate
from orchestr8.store.command import Delete
from orchestr8.store.view import View

_ISSUED_KEPT = 2_000  # about 200 bytes each, well within the size limit of a Secret
_SYSTEM = "system:"


class Person(msgspec.Struct, frozen=True, rename="camel"):
    """A user and their newest certificate. ``issuer`` is "" if the user is known only from a binding.

    ``must_fetch`` means that the CA is being or has been rotated, and the user has no known kubeconfig from the newest
    CA.
    """

    name: str
    groups: tuple[str, ...] = ()
    issuer: str = ""
    not_after: float | None = None
    must_fetch: bool = False


def people(view: View, known: Iterable[PeerCertificate], trust: Trust, now: dt.datetime) -> list[Person]:
    """Return all users who have a binding, or a ``known`` certificate that is neither revoked nor expired."""
    authorities = trust.authorities
    found = {name: Person(name, must_fetch=authorities.generation > 0) for name in _bound_users(view)}
    valid = (each for each in known if each.not_after > now.timestamp() and not trust.is_revoked(each))
    for each in sorted(valid, key=lambda each: (each.issuer == authorities.newest.name, each.not_after)):
        is_old = authorities.generation > 0 and each.issuer != authorities.newest.name
        found[each.common_name] = Person(each.common_name, each.organizations, each.issuer, each.not_after, is_old)
    return [person for name, person in sorted(found.items()) if not name.startswith(_SYSTEM)]


def with_issued(
    issued: Iterable[PeerCertificate], certificate: PeerCertificate, now: dt.datetime
) -> tuple[PeerCertificate, ...]:
    """Return the recorded certificates with ``certificate`` replacing any earlier one of the same name."""
    others = (each for each in issued if each.common_name != certificate.common_name)
    return (*(each for each in others if each.not_after > now.timestamp()), certificate)[-_ISSUED_KEPT:]


def pods_to_restart(view: View, rotation: Rotation, api_clients: Collection[str]) -> list[str]:
    """Return the pods with a uid in ``api_clients`` that have a container which started without the new CA.

    These need a restart, because most client libraries read ca.crt only once.
    """

    def started_before(pod: Pod) -> bool:
        confirmed = rotation.confirmed.get(Participant(NODE, pod.spec.node_name or "").title)
        statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
        starts = [each.state.running.started_at for each in statuses if each.state and each.state.running]
        return any(confirmed is None or at is None or at <= confirmed.since for at in starts)

    pods = (pod for pod in view.list(Pod) if pod.metadata.uid in api_clients and started_before(pod))
    return [f"{pod.metadata.namespace}/{pod.metadata.name}" for pod in pods]


def token_secrets(view: View) -> list[str]:
    """Return the Secrets with long-lived tokens. They get new tokens, but copies outside the cluster do not."""
    secrets = (each for each in view.list(Secret) if each.type == SERVICE_ACCOUNT_TOKEN_SECRET)
    return [f"{each.metadata.namespace}/{each.metadata.name}" for each in secrets]


def unbinding(view: View, name: str) -> list[tuple[str, TransactionStep]]:
    """Return the steps that remove a user from all bindings, each with the display name of its binding.

    A binding is deleted if no other subject remains.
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
    """Return the user for whom `orchestr8 kubeconfig --admin` created this binding, or ""."""
    name = binding.metadata.name
    is_admin_binding = isinstance(binding, ClusterRoleBinding) and name.startswith(ADMIN_BINDING_PREFIX)
    return name.removeprefix(ADMIN_BINDING_PREFIX) if is_admin_binding else ""
