"""Fetches the cluster state from a backup target, and prepares it for a cluster whose hosts are lost."""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Collection, Sequence
from pathlib import Path

import trio

from orchestr8.api.cluster.node import AWAITS_HOST, Node, NodeCondition
from orchestr8.api.core.configuration import Secret
from orchestr8.api.core.events import Event
from orchestr8.api.encoding import codec
from orchestr8.api.fields import change
from orchestr8.api.images.loaded_image import LoadedImage, LoadedImageStatus
from orchestr8.api.machinery.conditions import replace_condition
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage.volume import RESTORE_PENDING, SAME_INSTANT, PersistentVolume, is_locally_provisioned
from orchestr8.api.well_known import REBOOTS_FROM
from orchestr8.backup import archive
from orchestr8.backup.cluster_repository import STATE_FILE
from orchestr8.backup.ownership import PENDING
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.backup.restic.address import home_directory_hint
from orchestr8.backup.restic.messages import Repository
from orchestr8.backup.restic.runner import open_restic
from orchestr8.errors import CorruptState, NotFound, Orchestr8Error, from_code
from orchestr8.master.state.batches import key_of, put
from orchestr8.master.volume_rules.backup_target import TARGET_KEY, ownership_writes, read_target, target_writes
from orchestr8.master.volume_rules.volume_backups import claim_of
from orchestr8.store.command import Delete, Key, Put, Txn, encode_batch
from orchestr8.store.state import State
from orchestr8.util.clock import to_seconds
from orchestr8.util.names import NameGenerator, is_generated_for


async def fetch_newest(
    repository: Repository, keys: Sequence[RecoveryKey], directory: Path, now: dt.datetime, warn: Callable[[str], None]
) -> Path:
    """Download the newest archive that passes verification into ``directory``."""
    file = directory / STATE_FILE
    async with open_restic(repository, directory) as restic:
        backups = await restic.list_backups()
        backups.reverse()
        # Earlier releases did not record the order, so a backup that is dated far ahead may be the oldest.
        for backup in sorted(backups, key=lambda each: each.at > now + dt.timedelta(days=1)):
            try:
                await restic.dump(backup.id, STATE_FILE, file)
                await trio.to_thread.run_sync(archive.verify, file, keys)
            except Orchestr8Error as error:
                warn(f"skipping the backup of {backup.at:%Y-%m-%d %H:%M:%S} UTC for an older one: {error.message}")
            else:
                return file
    if not backups:
        raise NotFound(f"the target holds no cluster state: check its address{home_directory_hint(repository.address)}")
    raise CorruptState(f"none of the {len(backups)} backups in the target can be read; nothing was changed")


def adopt_target(
    state: State, address: str, credentials: dict[str, str], names: NameGenerator, now: dt.datetime
) -> None:
    """Point the state at the target that it came from, whose address and keys may have changed since the backup."""
    view = state.view()
    target = read_target(view)
    secret = view.get(Secret, TARGET_KEY.namespace, target.secret) if target else None
    stored = {name: value.decode(errors="replace") for name, value in secret.data.items()} if secret else {}
    if target is None or target.address != address or stored != credentials:
        apply_writes(state, target_writes(view, address, credentials or "", names, now))


def await_target(state: State) -> bool:
    """Hold the scheduled backups until the leader has taken the target over. Return whether there is a target."""
    _, writes = ownership_writes(state.view(), PENDING)
    if writes:
        apply_writes(state, writes)
    return bool(writes)


def request_volume_restores(state: State, *, same_instant: bool = False) -> None:
    """Ask the leader to restore every volume that we provision, except the temporary copy of a trial restore."""
    for volume in state.view().list(PersistentVolume):
        claim = claim_of(state.view(), volume)
        is_trial = claim is not None and any(
            is_generated_for(claim.metadata.uid, each.uid)
            for each in claim.metadata.owner_references
            if each.kind == claim.kind
        )
        if is_locally_provisioned(volume) and not is_trial:
            annotations = {**volume.metadata.annotations, RESTORE_PENDING: SAME_INSTANT if same_instant else "latest"}
            marked = with_metadata(volume, annotations=annotations)
            apply_writes(state, (Put(Key(volume.kind, "", volume.metadata.name), codec.encode(marked)),))


def await_hosts(state: State, now: dt.datetime, *, assume_down: bool) -> None:
    """Mark every node as not yet returned, and drop the warnings and planned reboots of the lost cluster.

    With ``assume_down``, a node is not ready until it connects, so that no pod or volume is placed on a lost host.
    """
    view = state.view()
    nodes, warnings = view.list(Node), [each for each in view.list(Event) if each.type == "Warning"]
    for node in nodes:
        apply_writes(state, (put(_awaited(node, now, assume_down=assume_down)),))
    for event in warnings:
        apply_writes(state, (Delete(key_of(event)),))
    for image in view.list(LoadedImage) if assume_down else ():  # the nodes that still have it report that again
        apply_writes(state, (put(change(image, status=LoadedImageStatus())),))


def _awaited(node: Node, now: dt.datetime, *, assume_down: bool) -> Node:
    annotations = {**node.metadata.annotations, AWAITS_HOST: "true"}
    if annotations.pop(REBOOTS_FROM, None) is not None:
        node = change(node, spec=change(node.spec, unschedulable=None))
    if assume_down:
        silent = NodeCondition(
            type="Ready",
            status="Unknown",
            reason="NodeStatusUnknown",
            message="no heartbeat since the cluster was restored",
            last_transition_time=to_seconds(now),
        )
        node = change(node, status=change(node.status, conditions=replace_condition(node.status.conditions, silent)))
    return with_metadata(node, annotations=annotations)


def remove_replaced_node(state: State, own_names: Collection[str], master: str, addresses: Collection[str]) -> str:
    """Remove the node of the host that this one replaces under another name. Return its name, or "".

    That host was the master ``master``, or had one of the ``addresses``. Its volumes and pods then do not wait for it.
    """
    view = state.view()
    nodes = view.list(Node)
    if any(node.metadata.name in own_names for node in nodes):
        return ""
    named = [node for node in nodes if node.metadata.name == master]
    found = named or [node for node in nodes if not set(addresses).isdisjoint(node.internal_addresses)]
    if len(found) != 1:  # hosts in different sites may have the same private address
        return ""
    _remove_node(state, found[0])
    return found[0].metadata.name


def remove_other_nodes(state: State, own_names: Collection[str]) -> list[str]:
    """Remove every other host's node, and return their names. New keys shut them out, so nothing waits for them."""
    others = [node for node in state.view().list(Node) if node.metadata.name not in own_names]
    for node in others:
        _remove_node(state, node)
    return [node.metadata.name for node in others]


def _remove_node(state: State, node: Node) -> None:
    for each in (*state.view().pods_on(node.metadata.name), node):
        apply_writes(state, (Delete(key_of(each)),))


def apply_writes(state: State, writes: tuple[Put | Delete, ...]) -> None:
    (result,) = state.apply(encode_batch([Txn("", (), writes)]))
    if result.error:
        raise from_code(result.error, result.message)
