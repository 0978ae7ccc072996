"""Tests that the Secrets of expired join tokens are deleted, and no other Secrets."""

from __future__ import annotations

import random
from datetime import timedelta
from typing import Any

import msgspec
import pytest

from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import with_metadata
from orchestr8.master.controllers.cleanup.expiry import JoinTokens
from orchestr8.pki import join_tokens
from tests.support.controllers.cluster import World

HOUR, DAY = timedelta(hours=1), timedelta(days=1)


def new_secret(world: World, **changes: Any) -> Secret:
    token = join_tokens.new(random.Random(1), "0" * 64)
    secret = join_tokens.stored(token, role="worker", uses=1, expires=world.now.wall + HOUR)
    return msgspec.structs.replace(secret, **changes)


def test_token_is_deleted_a_day_after_it_expires() -> None:
    world = World()
    since, deleted_at = world.state.revision, world.now.wall + HOUR + DAY
    world.put(new_secret(world))
    (change,) = world.view.changes_since(since, 10)
    (key,) = JoinTokens.affected(change, world.view)
    assert list(JoinTokens.all_keys(world.view)) == [key]
    while (wake_at := world.step(JoinTokens.decide, key).wake_at) is not None:
        assert world.now.wall < wake_at <= deleted_at
        world.seconds += (wake_at - world.now.wall).total_seconds()
    assert (world.list(Secret), world.now.wall) == ([], deleted_at)


@pytest.mark.parametrize("expiration", [b"", b"soon", b"\xff", b"2001-01-01T00:00:00", b"9999-12-31T23:59:59-23:00"])
def test_token_without_a_past_expiry_time_is_kept(expiration: bytes) -> None:
    world = World()
    assert is_kept(world, new_secret(world, data={**new_secret(world).data, "expiration": expiration}))


def test_other_secrets_are_kept() -> None:
    from_kubeadm = {"token-id": b"abcdef", "token-secret": b"0123456789abcdef", "expiration": b"2001-01-01T00:00:00Z"}
    assert is_kept(World(), new_secret(World(), data=from_kubeadm))
    assert is_kept(World(), new_secret(World(), type="Opaque"))
    assert is_kept(World(), with_metadata(new_secret(World()), namespace="default"))


def is_kept(world: World, secret: Secret) -> bool:
    since = world.state.revision
    world.put(secret)
    (change,) = world.view.changes_since(since, 10)
    world.seconds += 7 * DAY.total_seconds()
    for key in (*JoinTokens.all_keys(world.view), *JoinTokens.affected(change, world.view)):
        world.step(JoinTokens.decide, key)
    return len(world.list(Secret)) == 1
