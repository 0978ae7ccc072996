"""Issue and verify ServiceAccount tokens, decide which pods get one, and deliver them to nodes.

Any master can verify a token locally: the signature proves the issuer, and the UIDs show whether the account and the
bound object still exist.

Source: Kubernetes, "Managing Service Accounts", "Configure Service Accounts for Pods".
"""

from __future__ import annotations

import datetime as dt
from typing import Any

import msgspec

from orchestr8 import limits
from orchestr8.api.access.reviews import BoundObjectReference, TokenRequestSpec, TokenRequestStatus
from orchestr8.api.cluster.node import Node
from orchestr8.api.core.configuration import Secret
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.meta import Object
from orchestr8.api.pods.pod import Pod, PodSpec
from orchestr8.api.pods.token_volume import with_token_volume
from orchestr8.errors import Cause, Conflict, Invalid, NotFound, Unauthenticated
from orchestr8.master.access.identity import Identity
from orchestr8.master.state import cluster_settings
from orchestr8.pki import bearer_tokens
from orchestr8.pki.authorities import Authorities
from orchestr8.pki.bearer_tokens import ServiceAccountToken, TokenObject
from orchestr8.pki.ca import Authority
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds
from orchestr8.util.sized_cache import cached_by_size

LIFETIME_SECONDS, LIFETIME_SECONDS_MIN, LIFETIME_SECONDS_MAX = 3_600, 600, 2**32
# A token bound to a terminating object stays valid for this long after the object's grace period.
_DELETION_GRACE = dt.timedelta(seconds=60)
_EXTRA_PREFIX = "authentication.kubernetes.io"
_BINDABLE_KINDS: dict[str, type[Object]] = {"Pod": Pod, "Secret": Secret, "Node": Node}


def issue(
    authority: Authority, account: ServiceAccount, spec: TokenRequestSpec, view: View, now: dt.datetime, token_id: str
) -> TokenRequestStatus:
    """Issue a token.

    Raises Invalid with the offending field, or NotFound or Conflict if the token cannot be bound to the object.
    """
    seconds = LIFETIME_SECONDS if spec.expiration_seconds is None else spec.expiration_seconds
    if not LIFETIME_SECONDS_MIN <= seconds <= LIFETIME_SECONDS_MAX:
        too_short = "may not specify a duration less than 10 minutes"
        problem = too_short if seconds < LIFETIME_SECONDS_MIN else "may not specify a duration larger than 2^32 seconds"
        raise _invalid("spec.expirationSeconds", f"Invalid value: {seconds}: {problem}")
    bound_account = _account(account, spec.bound_object_ref, view)
    bearer_claims = bearer_tokens.service_account(bound_account, spec.audiences or (bearer_tokens.ISSUER,), token_id)
    token = bearer_tokens.sign(authority, bearer_claims, now, dt.timedelta(seconds=seconds))
    if len(token) > bearer_tokens.TOKEN_CHARS_MAX:
        raise _invalid(
            "spec.audiences", f"Too long: the token would have more than {bearer_tokens.TOKEN_CHARS_MAX} characters"
        )
    return TokenRequestStatus(token=token, expiration_timestamp=to_seconds(now) + dt.timedelta(seconds=seconds))


class VerifiedToken(msgspec.Struct, frozen=True):
    """The verified identity, and the requested audiences that the token is valid for."""

    identity: Identity
    audiences: tuple[str, ...]


def verify_token(
    authorities: Authorities,
    text: str,
    view: View,
    now: dt.datetime,
    audiences: tuple[str, ...] = (bearer_tokens.ISSUER,),
    *,
    since: dt.datetime | None = None,
) -> VerifiedToken:
    """Verify a user or ServiceAccount token. Raises Unauthenticated with the reason.

    If ``since`` is given, a token that was valid at that time is accepted even if it has expired.
    """
    claims = bearer_tokens.verify(authorities.certificates, text, since or now)
    accepted = audiences if claims.audiences == audiences else tuple(filter(claims.audiences.__contains__, audiences))
    if not accepted:
        raise Unauthenticated(f"the token is for {', '.join(claims.audiences)}, not for {', '.join(audiences)}")
    return VerifiedToken(identity_of(claims, view, now), accepted)


def identity_of(claims: bearer_tokens.BearerToken, view: View, now: dt.datetime) -> Identity:
    """Return the identity in a verified token. Raises Unauthenticated if a bound object no longer exists."""
    identity, required = _parse_claims(claims)
    for kind, namespace, object_id in required:
        stored = view.stored(kind, namespace, object_id.name)
        meta = stored.obj.metadata if stored is not None else None
        if meta is None or meta.uid != object_id.uid:
            raise Unauthenticated(f"the token is no longer valid: its {kind} {object_id.name} was deleted")
        if meta.deletion_timestamp is not None and meta.deletion_timestamp + _DELETION_GRACE < now:
            raise Unauthenticated(f"the token is no longer valid: its {kind} {object_id.name} is being deleted")
    return identity


@cached_by_size(
    bearer_tokens.TOKEN_CACHE_SIZE, 8 * limits.MIB, lambda _, claims: sum(64 + len(each) for each in claims.audiences)
)
def _parse_claims(claims: bearer_tokens.BearerToken) -> tuple[Identity, list[tuple[str, str, TokenObject]]]:
    """Return the token's identity, and the kind, namespace and id of each object that must still exist."""
    account = claims.account
    if account is None:
        return Identity(claims.user, claims.groups), []
    bound = (
        ("ServiceAccount", account.namespace, account.serviceaccount),
        ("Pod", account.namespace, account.pod),
        ("Secret", account.namespace, account.secret),
        ("Node", "", account.node if account.pod is None else None),
    )
    identity = Identity(claims.user, claims.groups, account.serviceaccount.uid, _extra(claims))
    return identity, [(kind, scope, each) for kind, scope, each in bound if each is not None]


def _account(account: ServiceAccount, reference: BoundObjectReference | None, view: View) -> ServiceAccountToken:
    namespace, account_id = account.metadata.namespace, _object_id(account)
    if reference is None:
        return ServiceAccountToken(namespace, account_id)
    kind, name = reference.kind or "", reference.name or ""
    cls = _BINDABLE_KINDS.get(kind)
    if cls is None or reference.api_version not in (None, "", "v1"):
        raise _invalid("spec.boundObjectRef", "Invalid value: cannot bind token to that kind: use Pod, Secret or Node")
    bound: Any = view.get(cls, "" if cls is Node else namespace, name)
    plural = f"{kind.lower()}s"
    if bound is None:
        raise NotFound(f'{plural} "{name}" not found')
    if reference.uid and reference.uid != bound.metadata.uid:
        raise Conflict(
            f'{plural} "{name}": the UID in the bound object reference ({reference.uid}) does not match the UID in '
            f"record ({bound.metadata.uid}). The object might have been deleted and then recreated"
        )
    if not isinstance(bound, Pod):
        return ServiceAccountToken(namespace, account_id, **{kind.lower(): _object_id(bound)})
    if (bound.spec.service_account_name or "default") != account_id.name:
        raise _invalid(
            "spec.boundObjectRef",
            f'Invalid value: the token is for serviceaccount "{account_id.name}", but the pod runs as'
            f' "{bound.spec.service_account_name}"',
        )
    node = view.get(Node, "", bound.spec.node_name or "")
    return ServiceAccountToken(
        namespace, account_id, pod=_object_id(bound), node=_object_id(node) if node is not None else None
    )


def _extra(claims: bearer_tokens.BearerToken) -> dict[str, tuple[str, ...]]:
    assert claims.account is not None
    extra: dict[str, tuple[str, ...]] = {f"{_EXTRA_PREFIX}/credential-id": (f"JTI={claims.token_id}",)}
    for name, part in (("pod", claims.account.pod), ("node", claims.account.node)):
        if part is not None:
            extra |= {f"{_EXTRA_PREFIX}/{name}-name": (part.name,), f"{_EXTRA_PREFIX}/{name}-uid": (part.uid,)}
    return extra


def _object_id(obj: Any) -> TokenObject:
    return TokenObject(obj.metadata.name, obj.metadata.uid)


def _invalid(field: str, message: str) -> Invalid:
    return Invalid(f"{field}: {message}", (Cause(field, message, "FieldValueInvalid"),))


def automount_choice(spec: PodSpec, namespace: str, view: View) -> bool | None:
    """Return the automount setting of the pod, or else of its account; None if neither sets it.

    The same rules apply to pods created by users and by controllers.
    """
    if spec.automount_service_account_token is not None:
        return spec.automount_service_account_token
    account = view.get(ServiceAccount, namespace, spec.service_account_name or "default")
    return account.automount_service_account_token if account is not None else None


def automounts_by_default(view: View) -> bool:
    """Return whether a pod gets a token if neither it nor its account sets automountServiceAccountToken."""
    return cluster_settings.cluster_settings(view).spec.security.automount_service_account_token is not False


def with_token(pod: Pod, view: View) -> Pod:
    """Mount the token volume in the pod's containers, unless automounting is disabled."""
    automount = automount_choice(pod.spec, pod.metadata.namespace, view)
    if automount is None:
        automount = automounts_by_default(view)
    return msgspec.structs.replace(pod, spec=with_token_volume(pod.spec)) if automount else pod
