"""Sample Raft and audit statuses, and a builder of store views."""

from __future__ import annotations

from orchestr8.api import kinds
from orchestr8.api.encoding import codec
from orchestr8.api.meta import Object
from orchestr8.raft.admin import FollowerProgress
from orchestr8.raft.health.stats import AuditStatus, RaftStatus
from orchestr8.raft.membership.members import founding_members
from orchestr8.store.command import Key, Put, Txn, encode_batch
from orchestr8.store.state import State
from orchestr8.store.view import View

LEADER = RaftStatus(
    node_id="m1",
    role="leader",
    leader="m1",
    term=7,
    commit_index=9,
    applied_index=9,
    last_index=9,
    durable_index=9,
    snapshot_index=0,
    revision=4,
    claim=1,
    members={"m1": "a:1", "m2": "b:1", "m3": "c:1"},
    voters=("m1", "m2", "m3"),
    epoch=0,
    refusal_reasons={},
    versions={},
    connected=("m2",),
    last_contact_seconds=0.0,
    disk_error="",
)

DIFFERS = AuditStatus(index=9, seconds_ago=2.0, differing=("m3",), undecided=())

MEMBERS = founding_members(LEADER.members)
ALL_THERE = {name: FollowerProgress(0, True, 0.1) for name in LEADER.members}


def holding(*objects: Object) -> View:
    state = State(kinds.LEVEL)
    writes = tuple(
        Put(Key(kinds.name_of(obj), obj.metadata.namespace or "", obj.metadata.name or ""), codec.encode(obj))
        for obj in objects
    )
    state.apply(encode_batch([Txn("r1", (), writes)]))
    return state.view()
