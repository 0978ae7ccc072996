"""The progress record of an upgrade, from which any new leader can resume it. Pure.

The record is JSON in a ConfigMap. A dedicated kind would need a new feature level, and creating its first object would
prevent a rollback. Masters of two versions read and write the record, so fields may be added but never changed.
"""

from __future__ import annotations

import datetime as dt
from typing import Any, NamedTuple

import msgspec

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.state.record_keys import UPGRADE_FIELD, UPGRADE_KEY
from orchestr8.store.command import ABSENT, Compare, Put, Txn
from orchestr8.store.view import View

RUNNING, PAUSED, STOPPED, DONE = "Running", "Paused", "Stopped", "Done"
WAITING, COPYING, PREPARED, SWITCHING, FAILED, AWAY = "Waiting", "Copying", "Prepared", "Switching", "Failed", "Away"


class Target(NamedTuple):
    """A master or a worker. A host with both roles is two targets, and upgrading the first upgrades both."""

    role: str
    name: str

    def __str__(self) -> str:
        return f"{self.role} {self.name}"


class HostStep(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The progress of one target: Waiting, Copying, Prepared, Switching and Done, or else Failed or Away.

    ``request`` is the ID of the last request to its host. ``node`` is the worker that restarts with this master.
    """

    role: str
    name: str
    state: str = WAITING
    request: str = ""
    node: str = ""
    reason: str = ""

    @property
    def target(self) -> Target:
        return Target(self.role, self.name)

    @property
    def is_active(self) -> bool:
        return self.state in (COPYING, SWITCHING)


class Upgrade(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """An upgrade or rollback to ``version``. Its state is Running, Paused, Stopped or Done.

    ``old_level`` is the feature level of the older of the two versions. ``requests`` counts the requests to hosts.
    ``message`` says why it has stopped, or what it is waiting for. With ``ignore_replication``, it does not wait for
    replicated volumes.
    """

    id: str
    version: str
    from_version: str
    old_level: int
    started_at: dt.datetime
    old_can_isolate: bool = True  # only 0.3.0 reads these two, after a rollback
    old_can_pin: bool = True
    rollback: bool = False
    backup: str = ""
    pause_after: str = ""
    workers_at_once: int = 1
    timeout_seconds: int = 0
    ignore_replication: bool = False
    state: str = RUNNING
    message: str = ""
    requests: int = 0
    steps: tuple[HostStep, ...] = ()

    def having(self, *states: str) -> list[HostStep]:
        return [step for step in self.steps if step.state in states]

    @property
    def is_busy(self) -> bool:
        """Return whether hosts are being changed, or are about to be."""
        return self.state == RUNNING or bool(self.having(COPYING, SWITCHING))


def read(view: View) -> tuple[Upgrade | None, int]:
    """Return the last upgrade and the revision of its record. An unreadable record counts as no upgrade."""
    stored, config_map = view.stored(*UPGRADE_KEY), view.get(ConfigMap, UPGRADE_KEY.namespace, UPGRADE_KEY.name)
    if stored is None or config_map is None:
        return None, ABSENT
    try:
        return msgspec.json.decode(config_map.data.get(UPGRADE_FIELD, ""), type=Upgrade), stored.revision
    except msgspec.MsgspecError:
        return None, stored.revision


def write(view: View, upgrade: Upgrade, revision: int, uid: str) -> Txn:
    """Return the transaction that stores ``upgrade`` if the record still has ``revision``."""
    before = view.get(ConfigMap, UPGRADE_KEY.namespace, UPGRADE_KEY.name)
    metadata = ObjectMeta(
        name=UPGRADE_KEY.name,
        namespace=UPGRADE_KEY.namespace,
        uid=before.metadata.uid if before is not None else uid,
        creation_timestamp=before.metadata.creation_timestamp if before is not None else upgrade.started_at,
    )
    config_map = ConfigMap(metadata=metadata, data={UPGRADE_FIELD: msgspec.json.encode(upgrade).decode()})
    return Txn(f"upgrade-{uid}", (Compare(UPGRADE_KEY, revision),), (Put(UPGRADE_KEY, codec.encode(config_map)),))


def summary(upgrade: Upgrade) -> str:
    """Return the line for `orchestr8 status`."""
    names = {step.name for step in upgrade.steps}
    left = {step.name for step in upgrade.steps if step.state != DONE}
    parts = [f"{upgrade.state.lower()}, {len(names - left)} of {len(names)} hosts"]
    for state in (COPYING, SWITCHING, FAILED, AWAY):
        if hosts := dict.fromkeys(step.name for step in upgrade.having(state)):
            parts.append(f"{state.lower()}: {', '.join(hosts)}")
    if upgrade.state == RUNNING and upgrade.message:
        parts.append(upgrade.message)
    return f"{'back ' if upgrade.rollback else ''}to {upgrade.version}: {'; '.join(parts)}"


def as_json(upgrade: Upgrade) -> dict[str, Any]:
    """Return the record with its summary as ``line``."""
    return {**msgspec.to_builtins(upgrade), "line": summary(upgrade)}
