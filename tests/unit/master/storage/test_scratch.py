"""Tests that discarding a temporary claim purges only its own data."""

from __future__ import annotations

import pytest

from orchestr8.api.fields import change
from orchestr8.api.meta import with_metadata
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.object_client import ObjectClient
from orchestr8.master.storage.scratch import discard_claim
from tests.support.volumes.operated import operated_app


async def discard(world, claim):
    await discard_claim(world.deps, ObjectClient.acting_as(world.deps, Identity("leader", ("system:masters",))), claim)


async def test_only_the_data_of_the_claim_itself_is_purged(autojump_clock):
    async with operated_app() as world:
        earlier = world.trash_entry(("of an earlier claim of the volume",), claim_uid="earlier")
        world.trash_entry(("copy",))
        await discard(world, world.claim)
        assert list(world.nodes.trash) == [earlier]


@pytest.mark.parametrize("phase", ["Pending", "Bound"])
async def test_claim_that_names_the_volume_of_a_neighbour_purges_nothing(autojump_clock, phase):
    async with operated_app() as world:
        entry = world.trash_entry(("lost",))
        forged = with_metadata(world.claim, namespace="other", name="db-trial", uid="forged")
        await discard(world, change(forged, status=change(forged.status, phase=phase)))
        assert list(world.nodes.trash) == [entry]
