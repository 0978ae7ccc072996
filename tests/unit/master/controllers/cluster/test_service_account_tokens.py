from __future__ import annotations

from functools import partial

import pytest

from orchestr8.api.core.configuration import Secret
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.meta import ObjectMeta
from orchestr8.errors import Unauthenticated
from orchestr8.master.access.service_accounts import verify_token
from orchestr8.master.controllers.cluster import service_account_tokens
from orchestr8.pki.authorities import Authorities
from orchestr8.pki.trust import Trust
from orchestr8.store.command import Key
from tests.support.apiserver.fakes import AUTHORITY
from tests.support.controllers.cluster import World

KEY = Key("Secret", "default", "key")
ACCOUNT = ServiceAccount(metadata=ObjectMeta(name="web", namespace="default", uid="uid-web"))
NAMED = {"kubernetes.io/service-account.name": "web"}


def test_token_secret_is_populated_and_then_deleted_with_its_account() -> None:
    world = World()
    decide = partial(service_account_tokens.decide, trust=Trust(Authorities(AUTHORITY)), names=world.names)
    meta = ObjectMeta(name="key", namespace="default", uid="uid-key", annotations=NAMED)
    world.put(Secret(metadata=meta, type="kubernetes.io/service-account-token"))
    world.settle(decide, KEY)
    assert not world.get(Secret, "key").data  # the account may be created later
    world.put(ACCOUNT)
    world.settle(decide, KEY)
    data = world.get(Secret, "key").data
    assert (data["ca.crt"], data["namespace"]) == (AUTHORITY.certificate_pem, b"default")
    speaks = partial(verify_token, Authorities(AUTHORITY), data["token"].decode())
    assert speaks(world.view, world.now.wall).identity.user == "system:serviceaccount:default:web"
    world.remove(ACCOUNT)
    with pytest.raises(Unauthenticated):
        speaks(world.view, world.now.wall)
    world.settle(decide, KEY)
    assert world.get(Secret, "key") is None
