"""Tests that discarding a temporary claim purges only its own data."""

from __future__ import annotations

import dataclasses
from types import SimpleNamespace

import pytest

from orchestr8.api.core.events import Event
from orchestr8.api.fields import change
from orchestr8.api.meta import with_metadata
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.object_client import ObjectClient
from orchestr8.master.storage.scratch import discard_claim
from tests.support.volumes.operated import operated_app


async def discard(world, claim):
    """Return the purges in the audit log."""
    audited = []
    deps = dataclasses.replace(world.deps, audit=SimpleNamespace(record=audited.append))
    await discard_claim(deps, ObjectClient.acting_as(deps, Identity("leader", ("system:masters",))), claim, "ann")
    return [(each.user, each.namespace, each.name, each.path, each.code) for each in audited if each.verb == "purge"]


async def test_only_the_data_of_the_claim_itself_is_purged(autojump_clock):
    async with operated_app() as world:
        earlier = world.trash_entry(("of an earlier claim of the volume",), claim_uid="earlier")
        own = world.trash_entry(("copy",))
        assert await discard(world, world.claim) == [("ann", "default", "data", own, 200)]
        (event,) = (each for each in world.store.view().list(Event) if each.reason == "DataPurged")
        assert event.message == f"Permanently deleted the trash entry {own} of default/data on behalf of ann"
        assert list(world.nodes.trash) == [earlier]


@pytest.mark.parametrize("phase", ["Pending", "Bound"])
async def test_claim_that_names_the_volume_of_a_neighbour_purges_nothing(autojump_clock, phase):
    async with operated_app() as world:
        entry = world.trash_entry(("lost",))
        forged = with_metadata(world.claim, namespace="other", name="db-trial", uid="forged")
        await discard(world, change(forged, status=change(forged.status, phase=phase)))
        assert list(world.nodes.trash) == [entry]
