"""Populate kubernetes.io/service-account-token Secrets with long-lived tokens, for clients that cannot refresh one.

A user creates the Secret and names a ServiceAccount in its annotation. The controller adds the token, the CA
certificate and the namespace, once that account exists. The token is valid until the Secret or the account is deleted,
and the Secret is deleted with the account. A CA rotation replaces the token.

Source: Kubernetes, "Service Accounts" (manually create a long-lived API token).
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from orchestr8.api.access.reviews import BoundObjectReference, TokenRequestSpec
from orchestr8.api.core.configuration import Secret
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.meta import with_metadata
from orchestr8.api.well_known import SERVICE_ACCOUNT_TOKEN_SECRET
from orchestr8.master.access import service_accounts, trust_record
from orchestr8.master.controllers import Moment
from orchestr8.pki import bearer_tokens
from orchestr8.pki.trust import Trust
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, Remove, Update
from orchestr8.store.view import Change, View
from orchestr8.util.names import NameGenerator

_ACCOUNT, _UID = "kubernetes.io/service-account.name", "kubernetes.io/service-account.uid"


def decide(view: View, key: Key, now: Moment, trust: Trust | None, names: NameGenerator) -> Plan:
    secret = view.get(Secret, key.namespace, key.name)
    if (
        trust is None
        or secret is None
        or secret.type != SERVICE_ACCOUNT_TOKEN_SECRET
        or secret.metadata.deletion_timestamp is not None
    ):
        return NOTHING
    annotations = secret.metadata.annotations
    account, uid = view.get(ServiceAccount, key.namespace, annotations.get(_ACCOUNT, "")), annotations.get(_UID)
    if uid and (account is None or account.metadata.uid != uid):
        return Plan((Remove(secret),))
    if account is None:
        return NOTHING
    own, authority = trust.authorities, trust.authorities.signer
    token = secret.data.get("token") if uid else None
    if token is not None and not own.generation:
        return NOTHING
    if token is not None and bearer_tokens.named_key_id(token) == bearer_tokens.key_id(authority.key.public_key()):
        data = secret.data | {"ca.crt": own.bundle_pem}
        return NOTHING if data == secret.data else Plan((Update(msgspec.structs.replace(secret, data=data)),))
    remaining = authority.certificate.not_valid_after_utc - now.wall
    spec = TokenRequestSpec(
        expiration_seconds=int(remaining.total_seconds()),
        bound_object_ref=BoundObjectReference(kind="Secret", name=key.name, uid=secret.metadata.uid),
    )
    added_data = {
        "token": service_accounts.issue(authority, account, spec, view, now.wall, names.uid()).token.encode(),
        "ca.crt": own.bundle_pem,
        "namespace": key.namespace.encode(),
    }
    filled = msgspec.structs.replace(secret, data=secret.data | added_data)
    return Plan((Update(with_metadata(filled, annotations=annotations | {_UID: account.metadata.uid})),))


def affected(change: Change, view: View) -> Iterator[Key]:
    if change.key == trust_record.KEY:
        secrets = (each for each in view.list(Secret) if each.type == SERVICE_ACCOUNT_TOKEN_SECRET)
        yield from (Key("Secret", each.metadata.namespace, each.metadata.name) for each in secrets)
    if change.key.kind == "Secret":
        yield change.key
        return
    for secret in view.list(Secret, change.key.namespace):
        if secret.type == SERVICE_ACCOUNT_TOKEN_SECRET and secret.metadata.annotations.get(_ACCOUNT) == change.key.name:
            yield Key("Secret", change.key.namespace, secret.metadata.name)


def all_keys(view: View) -> Iterator[Key]:
    for stored in view.stored_list("Secret"):
        yield stored.key
