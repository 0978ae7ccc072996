"""The replicated record of the CA rotation, the revocations and the issued kubeconfigs.

It is a Secret in kube-system, so only users who could make themselves a master anyway can change it. It contains no
key, and a master never trusts a CA merely because the record names it.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable
from typing import Protocol

import msgspec

from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import ObjectMeta
from orchestr8.errors import Conflict
from orchestr8.master.access.rotation_state import Rotation
from orchestr8.master.state.batches import put, unchanged
from orchestr8.rpc.service import PeerCertificate
from orchestr8.store.command import Key, Result, Txn
from orchestr8.store.view import View
from orchestr8.util.clock import Clock, to_seconds
from orchestr8.util.names import NameGenerator
from orchestr8.util.retries import OUTDATED_VIEW, Attempts

KEY = Key("Secret", "kube-system", "orchestr8-certificates")
_TYPE = "orchestr8.io/certificates"
_FIELD = "record"
_ATTEMPTS = 5


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """The current or last ``rotation``, the ``revoked`` names, and each user's last ``issued`` certificate."""

    rotation: Rotation | None = None
    revoked: dict[str, int] = {}
    issued: tuple[PeerCertificate, ...] = ()


class RecordStore(Protocol):
    """The part of raft.store.ReplicatedStore that is used here."""

    def view(self) -> View: ...
    async def propose(self, txn: Txn) -> Result: ...
    async def read_barrier(self) -> int: ...


def read(view: View) -> Record:
    """Return the record. If it is missing or damaged, return an empty one, which the masters refill from disk."""
    return record_in(view.get(Secret, KEY.namespace, KEY.name))


def record_in(secret: Secret | None) -> Record:
    try:
        return msgspec.json.decode(secret.data.get(_FIELD, b""), type=Record) if secret is not None else Record()
    except ValueError:
        return Record()


def with_record(secret: Secret, record: Record) -> Secret:
    return msgspec.structs.replace(secret, data={_FIELD: msgspec.json.encode(record)})


async def update(store: RecordStore, change: Callable[[Record], Record], clock: Clock, names: NameGenerator) -> Record:
    """Apply ``change`` to the latest record, store the result and return it. Retry on conflicts."""
    attempts = Attempts(
        _ATTEMPTS, OUTDATED_VIEW, Conflict("the cluster's certificates are being changed concurrently: try again")
    )
    while True:
        await store.read_barrier()
        view = store.view()
        before = read(view)
        after = change(before)
        if after == before:
            return after
        with attempts:
            await store.propose(_transaction(view, after, names.uid(), clock.now()))
            return after


def _transaction(view: View, record: Record, uid: str, now: dt.datetime) -> Txn:
    metadata = ObjectMeta(name=KEY.name, namespace=KEY.namespace, uid=uid, creation_timestamp=to_seconds(now))
    before = view.get(Secret, KEY.namespace, KEY.name) or Secret(metadata=metadata, type=_TYPE)
    return Txn(f"certificates-{uid}", (unchanged(before),), (put(with_record(before, record)),))
