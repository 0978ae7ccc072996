import datetime as dt

import pytest

from orchestr8.api.access.reviews import BoundObjectReference, TokenRequestSpec
from orchestr8.api.cluster.node import Node
from orchestr8.api.core.configuration import Secret
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.pods.pod import Pod, PodSpec
from orchestr8.errors import Conflict, Invalid, NotFound, Unauthenticated
from orchestr8.master.access import service_accounts
from orchestr8.pki import bearer_tokens, ca
from orchestr8.pki.authorities import Authorities
from orchestr8.store.view import View
from tests.support.apiserver.fakes import AUTHORITY, state_with

NOW = dt.datetime(2026, 3, 1, tzinfo=dt.UTC)
ACCOUNT = ServiceAccount(metadata=ObjectMeta(name="web", namespace="prod", uid="uid-web"))
POD = Pod(
    metadata=ObjectMeta(name="web-1", namespace="prod", uid="uid-pod"),
    spec=PodSpec(service_account_name="web", node_name="w1"),
)
NODE = Node(metadata=ObjectMeta(name="w1", uid="uid-w1"))
SECRET = Secret(metadata=ObjectMeta(name="key", namespace="prod", uid="uid-key"))
ALL = (ACCOUNT, POD, NODE, SECRET)
PLAIN = TokenRequestSpec()


def view_of(*objects: object) -> View:
    return state_with(*objects).view()


def issued(spec: TokenRequestSpec = PLAIN, account: ServiceAccount = ACCOUNT) -> str:
    return service_accounts.issue(AUTHORITY, account, spec, view_of(*ALL), NOW, "id-1").token


def bound_to(kind: str, name: str, uid: str | None = None) -> TokenRequestSpec:
    return TokenRequestSpec(bound_object_ref=BoundObjectReference(kind=kind, name=name, uid=uid))


def test_token_identifies_its_account_and_bound_pod():
    verified = service_accounts.verify_token(
        Authorities(AUTHORITY), issued(bound_to("Pod", "web-1", "uid-pod")), view_of(*ALL), NOW
    )
    assert verified.identity.user == "system:serviceaccount:prod:web"
    assert verified.identity.groups == ("system:serviceaccounts", "system:serviceaccounts:prod")
    assert verified.identity.uid == "uid-web"
    assert verified.identity.extra == {
        "authentication.kubernetes.io/credential-id": ("JTI=id-1",),
        "authentication.kubernetes.io/pod-name": ("web-1",),
        "authentication.kubernetes.io/pod-uid": ("uid-pod",),
        "authentication.kubernetes.io/node-name": ("w1",),
        "authentication.kubernetes.io/node-uid": ("uid-w1",),
    }


@pytest.mark.parametrize("kind, lost", [("", ACCOUNT), ("Pod", POD), ("Secret", SECRET), ("Node", NODE)])
@pytest.mark.parametrize("comes_back", [False, True])
def test_token_is_invalid_once_its_bound_object_is_deleted_or_recreated(kind, lost, comes_back):
    token = issued(bound_to(kind, lost.metadata.name) if kind else PLAIN)
    others = [each for each in ALL if each is not lost]
    service_accounts.verify_token(Authorities(AUTHORITY), token, view_of(*others, lost), NOW)
    relist = [with_metadata(lost, uid="uid-new")] if comes_back else []
    with pytest.raises(Unauthenticated, match="was deleted"):
        service_accounts.verify_token(Authorities(AUTHORITY), token, view_of(*others, *relist), NOW)


def test_pod_token_expires_a_minute_after_the_deletion_timestamp():
    token = issued(bound_to("Pod", "web-1"))
    view = view_of(ACCOUNT, with_metadata(POD, deletion_timestamp=NOW))
    service_accounts.verify_token(Authorities(AUTHORITY), token, view, NOW + dt.timedelta(seconds=60))
    with pytest.raises(Unauthenticated, match="is being deleted"):
        service_accounts.verify_token(Authorities(AUTHORITY), token, view, NOW + dt.timedelta(seconds=61))


def test_token_is_valid_only_for_its_audiences():
    token = issued(TokenRequestSpec(audiences=("vault", "other")))
    with pytest.raises(Unauthenticated, match="for vault, other, not for https://kubernetes"):
        service_accounts.verify_token(Authorities(AUTHORITY), token, view_of(*ALL), NOW)
    assert service_accounts.verify_token(
        Authorities(AUTHORITY), token, view_of(*ALL), NOW, ("x", "vault")
    ).audiences == ("vault",)


def test_user_token_authenticates_the_user():
    token = bearer_tokens.sign(
        AUTHORITY, bearer_tokens.BearerToken("jo", ("orchestr8:viewers",)), NOW, dt.timedelta(hours=1)
    )
    assert service_accounts.verify_token(Authorities(AUTHORITY), token, view_of(), NOW).identity.user == "jo"
    with pytest.raises(Unauthenticated):
        service_accounts.verify_token(Authorities(ca.create(NOW)), token, view_of(), NOW)


@pytest.mark.parametrize(
    "spec, error, message",
    [
        (TokenRequestSpec(expiration_seconds=599), Invalid, "less than 10 minutes"),
        (TokenRequestSpec(expiration_seconds=2**32 + 1), Invalid, "larger than"),
        (TokenRequestSpec(audiences=("x" * 4_000,)), Invalid, "spec.audiences"),
        (bound_to("Pod", "web-2"), NotFound, 'pods "web-2"'),
        (bound_to("Pod", "web-1", "old"), Conflict, "does not match"),
        (bound_to("Service", "web"), Invalid, "use Pod, Secret or Node"),
    ],
)
def test_invalid_token_requests_are_rejected(spec, error, message):
    with pytest.raises(error, match=message):
        issued(spec)


def test_token_cannot_be_bound_to_a_pod_of_another_account():
    other = ServiceAccount(metadata=ObjectMeta(name="api", namespace="prod", uid="uid-api"))
    with pytest.raises(Invalid, match='runs as "web"'):
        issued(bound_to("Pod", "web-1"), other)
