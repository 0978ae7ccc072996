"""Operations whose requester is revoked or deleted. tests/simulation/procedures/test_revocation.py has the commands."""

from __future__ import annotations

import math

import pytest
import trio

from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.operation import Operation, OperationSpec
from orchestr8.master.access import trust_record
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.operation_requests import requested_by
from orchestr8.master.access.owners import new_owner
from orchestr8.master.operation_types import OPERATION_TYPES
from orchestr8.master.operations.writes import FencedStore
from orchestr8.master.state.batches import put
from orchestr8.store.command import Txn
from tests.support.volumes.operated import API_CONTROLLERS, OperatedApp

ACCOUNTS = "/api/v1/namespaces/default/serviceaccounts"
JO = Identity("jo", ("system:masters",))
ROBOT = Identity("system:serviceaccount:default:robot", ("system:masters",))
RESTORE = OperationSpec("Restore", "data", {"source": "latest"})


@pytest.fixture
async def world(nursery):
    world = OperatedApp(nursery)
    await world.start(API_CONTROLLERS)
    await world.request("POST", ACCOUNTS, {"metadata": {"name": "robot"}})
    world.nodes.add_backup(("restored",))
    return world


def request(world, identity, spec=RESTORE, **status):
    metadata = ObjectMeta(name="mine", namespace="default", uid="mine", creation_timestamp=world.deps.clock.now())
    operation = requested_by(world.store.view(), Operation.new(metadata, spec), identity).with_status(**status)
    world.store.commit(Txn("", (), (put(operation.obj),)))


async def revoke(world, lead_seconds=0):
    """Store only the revocation, as a master does that dies in the middle of the command."""
    deps, at = world.deps, int(world.deps.clock.now().timestamp()) + lead_seconds
    await trust_record.update(world.store, lambda _: trust_record.Record(revoked={"jo": at}), deps.clock, deps.names)
    return at


async def outcome(world):
    await world.until(lambda: world.operations[0].is_finished)
    return world.operations[0].status.phase, world.operations[0].status.message.partition(", because ")[2]


@pytest.mark.parametrize("type_", OPERATION_TYPES)
async def test_new_leader_cancels_every_type(world, autojump_clock, type_):
    request(world, JO, OperationSpec(type_, "data"))
    await revoke(world)
    world.elect()
    assert await outcome(world) == ("Cancelled", "jo was revoked") and world.nodes.calls == []


async def test_running_operation_is_interrupted_and_releases_its_lock(world, autojump_clock):
    world.nodes.copy_seconds = 100
    world.elect()
    request(world, JO)
    await world.until(lambda: world.is_locked)
    await revoke(world)
    with trio.fail_after(10):
        assert await outcome(world) == ("Cancelled", "jo was revoked")
    assert (world.is_locked, world.data[0]) == (False, "original")


async def test_commit_that_races_with_the_revocation_fails(world, autojump_clock, monkeypatch):
    async def revoke_before_commit(store, txn):
        if b'"committed":true' in repr(txn).encode():
            await revoke(world)
        return await propose(store, txn)

    propose = FencedStore.propose
    monkeypatch.setattr(FencedStore, "propose", revoke_before_commit)
    world.elect()
    request(world, JO)
    assert (await outcome(world), world.data[0]) == (("Cancelled", "jo was revoked"), "original")


async def test_committed_operation_continues(world, autojump_clock):
    world.on_step = lambda: world.operations[0].status.committed and world.elect(math.inf)
    request(world, JO)
    world.elect()
    await world.until(lambda: world.operations[0].status.committed)
    await revoke(world)
    await trio.sleep(1)
    world.on_step = lambda: None
    world.elect()
    assert (await outcome(world), world.data[0]) == (("Succeeded", ""), "restored")


@pytest.mark.parametrize(
    ("case", "phase"),
    [
        ("new certificate", "Succeeded"),
        ("authenticated before", "Cancelled"),
        ("git source", "Cancelled"),
    ],
)
async def test_request_that_is_stored_after_the_revocation(world, autojump_clock, case, phase):
    owner = new_owner(JO, world.store.view(), world.deps.clock.now())
    revoked_at = await revoke(world, lead_seconds=600 if case == "new certificate" else 0)  # by a clock that is ahead
    await trio.sleep(5)
    identity = {"new certificate": Identity("jo", JO.groups, issued_after=revoked_at), "git source": owner.identity}
    request(world, identity.get(case, JO))
    world.elect()
    assert (await outcome(world))[0] == phase


async def test_any_revocation_applies_if_the_time_of_the_credential_is_missing(world, autojump_clock):
    request(world, JO, credential_issued_after=None)
    await revoke(world)
    world.elect()
    assert await outcome(world) == ("Cancelled", "jo was revoked")


@pytest.mark.parametrize("fate", ["kept", "deleted", "recreated", "held by a finalizer"])
async def test_service_account(world, autojump_clock, fate):
    request(world, ROBOT)
    if fate == "held by a finalizer":
        account = world.store.view().stored("ServiceAccount", "default", "robot").obj
        world.store.put(with_metadata(account, finalizers=("example.org/hold",)))
    if fate != "kept":
        await world.request("DELETE", f"{ACCOUNTS}/robot")
    if fate == "recreated":
        await world.request("POST", ACCOUNTS, {"metadata": {"name": "robot"}})
    world.elect()
    cancelled = "Cancelled", "service account default/robot was deleted"
    assert await outcome(world) == (("Succeeded", "") if fate == "kept" else cancelled)
