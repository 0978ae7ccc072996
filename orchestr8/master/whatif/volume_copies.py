"""Stand in for the nodes of replicated volumes in a trial. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from msgspec.structs import replace

from orchestr8.api.storage.replication import (
    CopyReport,
    Replication,
    read_replication,
    read_reports,
    with_replication,
    with_reports,
)
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.controllers import Controller, Moment
from orchestr8.master.storage.replication.controller import all_keys
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, Update
from orchestr8.store.view import Change, View


def copies_controller(lost: Collection[str]) -> Controller:
    """Return a controller that reports as a primary does when its peer is lost. ``lost`` may grow while it runs."""

    def affected(changed: Change, view: View) -> Iterator[Key]:
        if changed.key.kind == "PersistentVolume":
            yield changed.key
        elif changed.key.name in lost:
            yield from all_keys(view)

    def decide(view: View, key: Key, now: Moment) -> Plan:
        volume = view.get(PersistentVolume, "", key.name)
        record = read_replication(volume) if volume is not None else None
        if volume is None or record is None or record.primary in lost or record.secondary not in lost:
            return NOTHING
        reported = _with_broken_link(volume, record)
        return NOTHING if reported == volume else Plan((Update(reported),))

    return Controller("volume-copies", affected, lambda view: (), decide, frozenset({"Node", "PersistentVolume"}))


def with_rebuild_finished(volume: PersistentVolume, record: Replication) -> PersistentVolume:
    return with_replication(volume, replace(record, epoch=record.epoch + 1, current=record.nodes))


def _with_broken_link(volume: PersistentVolume, record: Replication) -> PersistentVolume:
    reports = read_reports(volume)
    report = replace(
        reports.get(record.primary, CopyReport(epoch=0)),
        epoch=record.epoch,
        peer_disk="Unknown",
        is_connected=False,
        asks_to_write_alone=record.secondary in record.current,
    )
    return with_reports(volume, {**reports, record.primary: report})
