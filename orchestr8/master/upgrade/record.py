"""Define the record of an upgrade, from which any master that comes to lead goes on. Pure.

It is JSON in a ConfigMap. A kind of its own would need a feature level, and its first object would end the way back to
the version before. Masters of two versions read and write it: add fields, but change none.
"""

from __future__ import annotations

import datetime as dt
from typing import Any, NamedTuple

import msgspec

from orchestr8.api import codec
from orchestr8.api.config import ConfigMap
from orchestr8.api.meta import ObjectMeta
from orchestr8.store.command import ABSENT, Compare, Key, Put, Txn
from orchestr8.store.view import View

KEY = Key("ConfigMap", "kube-system", "orchestr8-upgrade")
_FIELD = "upgrade.json"

RUNNING, PAUSED, STOPPED, DONE = "Running", "Paused", "Stopped", "Done"
WAITING, COPYING, PREPARED, SWITCHING, FAILED, AWAY = "Waiting", "Copying", "Prepared", "Switching", "Failed", "Away"


class Target(NamedTuple):
    """Names a master or a worker. A host with both roles is two targets, and the second finds the work done."""

    role: str
    name: str

    def __str__(self) -> str:
        return f"{self.role} {self.name}"


class HostStep(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """Says how far one target is: Waiting, Copying, Prepared, Switching, Done; or Failed, or Away.

    ``request`` is the id of what its host was asked last. ``node`` is the worker that restarts with this master.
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
    """Holds an upgrade, or a rollback, to ``version``: Running, Paused, Stopped or Done.

    ``old_level`` is the feature level that the older of the two versions knows. ``requests`` counts what hosts were
    asked. ``message`` says why it has stopped, or what it waits for.
    """

    id: str
    version: str
    from_version: str
    old_level: int
    started_at: dt.datetime
    rollback: bool = False
    backup: str = ""
    pause_after: str = ""
    workers_at_once: int = 1
    timeout_seconds: int = 0
    state: str = RUNNING
    message: str = ""
    requests: int = 0
    steps: tuple[HostStep, ...] = ()

    def having(self, *states: str) -> list[HostStep]:
        return [step for step in self.steps if step.state in states]

    @property
    def is_busy(self) -> bool:
        """Tell whether hosts are being changed, or soon will be."""
        return self.state == RUNNING or bool(self.having(COPYING, SWITCHING))


def read(view: View) -> tuple[Upgrade | None, int]:
    """Return the last upgrade and the revision of its record. One that somebody has garbled counts as none."""
    stored, config_map = view.stored(*KEY), view.get(ConfigMap, KEY.namespace, KEY.name)
    if stored is None or config_map is None:
        return None, ABSENT
    try:
        return msgspec.json.decode(config_map.data.get(_FIELD, ""), type=Upgrade), stored.revision
    except msgspec.MsgspecError:
        return None, stored.revision


def write(view: View, upgrade: Upgrade, revision: int, uid: str) -> Txn:
    """Return the transaction that stores ``upgrade`` if the record still has ``revision``."""
    before = view.get(ConfigMap, KEY.namespace, KEY.name)
    metadata = ObjectMeta(
        name=KEY.name,
        namespace=KEY.namespace,
        uid=before.metadata.uid if before is not None else uid,
        creation_timestamp=before.metadata.creation_timestamp if before is not None else upgrade.started_at,
    )
    config_map = ConfigMap(metadata=metadata, data={_FIELD: msgspec.json.encode(upgrade).decode()})
    return Txn(f"upgrade-{uid}", (Compare(KEY, revision),), (Put(KEY, codec.encode(config_map)),))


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
