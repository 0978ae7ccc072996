"""Every text field of an Operation has a limit. The tests walk the types, so they also cover a new field."""

from __future__ import annotations

import msgspec
import pytest
from msgspec import inspect

from orchestr8.api import operation as api
from orchestr8.api.cluster.drain import DRAIN, DrainParameters
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.operation import Operation, OperationRequester, OperationSpec, OperationStatus
from orchestr8.errors import Invalid
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.operation_requests import requested_by, sealed
from orchestr8.master.clones.request import CLONE, CloneParameters
from orchestr8.master.databases.upgrade import UpgradeParameters
from orchestr8.master.operation_types import OPERATION_TYPES
from orchestr8.master.operations.objects import status_step
from orchestr8.master.operations.output import with_lines
from orchestr8.master.state.batches import put, transaction
from orchestr8.store.command import Txn
from tests.support.history.cluster import MERGE
from tests.support.volumes.operated import API_CONTROLLERS, CLAIM, OPERATIONS, OperatedApp

LONG = "x" * 600_000
PARAMETERS = api.PARAMETERS | {
    api.RELEASE: api.ReleaseParameters,
    api.DATABASE_UPGRADE: UpgradeParameters,
    api.WATCH: api.ReleaseParameters,
    api.NODE_RESTORE: api.NodeRestoreParameters,
    DRAIN: DrainParameters,
    CLONE: CloneParameters,
}
METADATA = ObjectMeta(name="mine", namespace="default", uid="mine")


def long_values(info, path):
    """Yield the path of each text in a type, and a value of the type in which only that text is set and too long."""
    match info:
        case inspect.StrType():
            yield path, LONG
        case inspect.AnyType():
            yield f"{path}.any[0]", {"any": [LONG]}
        case inspect.StructType():
            for field in info.fields:
                for inner, value in long_values(field.type, f"{path}.{field.encode_name}"):
                    yield inner, {field.encode_name: value}
        case inspect.UnionType():
            yield from (found for each in info.types for found in long_values(each, path))
        case inspect.VarTupleType() | inspect.ListType():
            yield from ((inner, [value]) for inner, value in long_values(info.item_type, f"{path}[0]"))
        case inspect.DictType():
            yield from ((inner, {"key": value}) for inner, value in long_values(info.value_type, f"{path}.key"))
        case _:
            others = inspect.BoolType, inspect.IntType, inspect.FloatType, inspect.DateTimeType, inspect.NoneType
            assert isinstance(info, others), f"{path} has a type that this test does not know"


@pytest.fixture
async def world(nursery):
    world = OperatedApp(nursery)
    await world.start(API_CONTROLLERS)
    return world


async def test_each_text_of_a_request_is_limited(world, autojump_clock):
    assert PARAMETERS.keys() == OPERATION_TYPES.keys()
    jo, info = Identity("jo"), inspect.type_info
    cases = [(path, OperationSpec(**value), jo) for path, value in long_values(info(OperationSpec), "spec")]
    for type_, cls in PARAMETERS.items():
        found = long_values(info(cls), "spec.parameters")
        cases += [(path, OperationSpec(type_, "data", value), jo) for path, value in found]
    for path, value in long_values(info(OperationRequester), "status.requester"):
        cases.append((path, OperationSpec("Backup", "data"), Identity(**{"user": "jo", **value})))
    assert {"spec.target", "spec.parameters.preview.branch", "spec.parameters.nodes[0]"} <= {each[0] for each in cases}
    for path, spec, identity in cases:
        with pytest.raises(Invalid, match=r"may not be more than \d+ bytes") as raised:
            requested_by(world.store.view(), Operation.new(METADATA, spec), identity)
        assert path in raised.value.message and len(raised.value.message) < 200


async def test_each_text_that_the_leader_writes_is_shortened(world, autojump_clock):
    names = {each.encode_name: each.name for each in msgspec.structs.fields(OperationStatus)}
    operation = Operation.new(METADATA, OperationSpec("Backup", "data"))
    for path, fields in long_values(inspect.type_info(OperationStatus), "status"):
        ((name, value),) = fields.items()
        if name == "state":  # it must stay complete
            continue
        value = with_lines((), api.NOTE, [LONG]) if name == "output" else value
        step = status_step(world.store.view(), operation, world.deps.clock.now(), **{names[name]: value})
        assert len(repr(transaction("", [step]))) < 20_000, path


async def test_api_and_routes_name_the_field_and_its_limit(world, autojump_clock):
    def manifest(target):
        head = {"apiVersion": api.API_VERSION, "kind": "Operation", "metadata": {"name": "mine"}}
        return head | {"spec": {"type": "Backup", "target": target}}

    response = await world.call("POST", OPERATIONS, manifest(LONG))
    assert response.status == 422 and b"spec.target: Too long: may not be more than 320 bytes" in response.body
    error = (await world.post(f"{CLAIM}/restore", {"source": "x" * 5_000}))["error"]
    assert error["code"] == 422 and "spec.parameters.source: Too long: may not be more than 4096" in error["message"]
    assert world.operations == []
    await world.request("POST", OPERATIONS, manifest("statefulset/" + "x" * 253))


async def test_stored_operation_over_the_limit_can_be_edited_and_cancelled(world, autojump_clock):
    view, metadata = world.store.view(), msgspec.structs.replace(METADATA, creation_timestamp=world.deps.clock.now())
    stored = Operation.new(metadata, OperationSpec("Backup", LONG))
    stored = stored.with_status(phase="Pending", requester=OperationRequester("jo"), revision=view.revision)
    world.store.commit(Txn("", (), (put(sealed(view, stored).obj),)))
    for patch in ({"metadata": {"labels": {"a": "b"}}}, {"spec": {"cancel": True}}):
        await world.request("PATCH", f"{OPERATIONS}/mine", patch, content_type=MERGE)
    world.elect()
    await world.until(lambda: world.operations[0].status.phase == "Cancelled")
    await world.request("DELETE", f"{OPERATIONS}/mine")
