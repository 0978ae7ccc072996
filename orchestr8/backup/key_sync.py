"""Distributes the recovery key through the cluster's state.

All masters must use the same key, so it is also stored as a Secret in kube-system. If the Secret is missing, a master
creates it with a compare-and-swap, so that two masters cannot create different keys. A master that joins later reads it
from there. Permission to read Secrets in kube-system already amounts to access to everything in a backup. A restore may
bring back an older key, which the next synchronisation handles.
"""

from __future__ import annotations

import datetime as dt
import random
from pathlib import Path

import trio

from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.encoding import codec
from orchestr8.api.meta import Object, ObjectMeta, with_metadata
from orchestr8.backup import recovery_keys
from orchestr8.backup.protocols import BackupStore
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.errors import BadRequest, CorruptState, Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.store.command import ABSENT, PRESENT, Compare, Key, Put, Txn
from orchestr8.store.view import View
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator

NAMESPACE = "kube-system"
KEY_NAME = "orchestr8-recovery-key"
KEY_TYPE = "orchestr8.io/recovery-key"
MASTERS_NAME = "orchestr8-masters"
# A 0.3.0 master restores only if every other master reports this feature, or has recorded it while it was reachable.
FEATURES = ("restore",)
_FIELD = "key"
_NAMESPACE_EXISTS = Compare(Key("Namespace", "", NAMESPACE), PRESENT)


def shared_key(view: View) -> RecoveryKey | None:
    """Return the cluster's key, or None if it is missing or damaged, in which case it is re-created."""
    secret = view.get(Secret, NAMESPACE, KEY_NAME)
    if secret is None:
        return None
    try:
        return recovery_keys.parse(secret.data.get(_FIELD, b"").decode(errors="replace"))
    except BadRequest:
        return None


def master_features(view: View, master: str) -> frozenset[str]:
    """Return the features that ``master`` recorded when it last ran."""
    config_map = view.get(ConfigMap, NAMESPACE, MASTERS_NAME)
    return frozenset(config_map.data.get(master, "").split()) if config_map is not None else frozenset()


def may_publish(view: View) -> bool:
    """Return whether the namespace exists, which means that the cluster has had a leader."""
    return view.stored(*_NAMESPACE_EXISTS.key) is not None


def publish_key(view: View, own: RecoveryKey, uid: str, now: dt.datetime) -> Txn:
    """Return the transaction that stores the key.

    The first writer wins: Conflict or AlreadyExists means that another master has stored a key.
    """
    fresh = Secret(
        metadata=ObjectMeta(name=KEY_NAME, namespace=NAMESPACE),
        type=KEY_TYPE,
        data={_FIELD: own.text().encode()},
    )
    return _put(view, fresh, uid, now)


def publish_features(view: View, master: str, uid: str, now: dt.datetime) -> Txn | None:
    """Return the transaction that stores this master's features, or None if they are up to date."""
    if master_features(view, master) == frozenset(FEATURES):
        return None
    before = view.get(ConfigMap, NAMESPACE, MASTERS_NAME)
    data = {**(before.data if before is not None else {}), master: " ".join(FEATURES)}
    fresh = ConfigMap(metadata=ObjectMeta(name=MASTERS_NAME, namespace=NAMESPACE), data=data)
    return _put(view, fresh, uid, now)


def _put(view: View, fresh: Object, uid: str, now: dt.datetime) -> Txn:
    object_key = Key(fresh.kind, NAMESPACE, fresh.metadata.name)
    before = view.stored(*object_key)
    if before is None:
        obj = with_metadata(fresh, uid=uid, creation_timestamp=now.replace(microsecond=0))
    else:
        metadata = before.obj.metadata
        obj = with_metadata(fresh, uid=metadata.uid, creation_timestamp=metadata.creation_timestamp)
    compare = Compare(object_key, before.revision if before is not None else ABSENT)
    return Txn(f"backup-{uid}", (_NAMESPACE_EXISTS, compare), (Put(object_key, codec.encode(obj)),))


_CHECK_SECONDS = 30.0
_RETRY_SECONDS = 1.0
_WRITE_SECONDS = 5.0
_KEY_SECONDS = 5.0
# How long a master without a key waits for another master to publish the key that `master init` showed.
_WAIT_FOR_PEERS_SECONDS = 10.0


class RecoveryKeySync:
    """Synchronises this host's recovery ``keys`` with the cluster's. The first key encrypts, and all decrypt."""

    def __init__(
        self, store: BackupStore, pki: Path, me: str, *, clock: Clock, names: NameGenerator, rng: random.Random
    ) -> None:
        self.keys: tuple[RecoveryKey, ...] = ()
        self._store = store
        self._pki = pki
        self._me = me
        self._clock = clock
        self._names = names
        self._random = rng
        self._settled = trio.Event()
        self._started_at = clock.monotonic_seconds()

    async def key(self) -> RecoveryKey:
        """Return the cluster's key. Raises Unavailable if there is none after a short wait."""
        with trio.move_on_after(_KEY_SECONDS):
            await self._settled.wait()
        if not self.keys:
            raise Unavailable("there is no recovery key yet: it is created as soon as a leader is elected")
        return self.keys[0]

    def text(self) -> str:
        """Return the key in its text form, for a joining master, or "" if there is none yet."""
        return self.keys[0].text() if self.keys else ""

    async def run(self) -> None:
        """Keep the keys synchronised, forever."""
        self.keys = await self._load()
        while True:
            settled = False
            with trio.move_on_after(_WRITE_SECONDS):
                try:
                    settled = await self._synchronise()
                except Orchestr8Error as error:
                    get_logger().debug("recovery key not synchronised yet", reason=error.message)
                except OSError as error:
                    get_logger().error("cannot save the recovery key on this disk", reason=str(error))
            if settled:
                self._settled.set()
            await trio.sleep(_CHECK_SECONDS if settled else _RETRY_SECONDS)

    async def _load(self) -> tuple[RecoveryKey, ...]:
        """Return the keys in this host's file.

        An unreadable file is not fatal, because the cluster's key is also in the replicated state.
        """
        try:
            return await trio.to_thread.run_sync(recovery_keys.load, self._pki)
        except (CorruptState, OSError) as error:
            get_logger().error("the recovery key of this host cannot be read", reason=str(error))
            await trio.to_thread.run_sync(recovery_keys.set_aside, self._pki)
            return ()

    async def _synchronise(self) -> bool:
        """Store the key and the features wherever they are missing. Return whether everything is in sync."""
        view = self._store.view()
        cluster_key = shared_key(view)
        if cluster_key is None:
            if may_publish(view) and (self.keys or self._may_create_key()):
                new_key = self.keys[0] if self.keys else recovery_keys.new(self._random)
                await self._set_primary_key(new_key)
                await self._store.propose(publish_key(view, new_key, self._names.uid(), self._clock.now()))
            return False
        await self._set_primary_key(cluster_key)
        txn = publish_features(self._store.view(), self._me, self._names.uid(), self._clock.now())
        if txn is not None:
            await self._store.propose(txn)
        return True

    def _may_create_key(self) -> bool:
        others_were_slow = self._clock.monotonic_seconds() - self._started_at > _WAIT_FOR_PEERS_SECONDS
        return self._store.leads and (others_were_slow or len(self._store.status().members) == 1)

    async def _set_primary_key(self, first: RecoveryKey) -> None:
        """Make ``first`` the encrypting key. Older keys are kept, because they decrypt older backups."""
        if self.keys[:1] != (first,):
            keys = tuple(dict.fromkeys((first, *self.keys)))
            await trio.to_thread.run_sync(recovery_keys.save, self._pki, keys)
            self.keys = keys
