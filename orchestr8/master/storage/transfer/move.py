"""The operation that moves a claim's data to another node or class."""

from __future__ import annotations

from typing import Any

import msgspec

from orchestr8.api.operation import MoveParameters
from orchestr8.api.storage.host_directory import host_directory_of
from orchestr8.api.storage.layout import VolumeLayout
from orchestr8.errors import Forbidden
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.operations.requested import OperationRun
from orchestr8.master.storage import listing
from orchestr8.master.storage.transfer import placement
from orchestr8.master.storage.transfer.manager import (
    ReplacementJournal,
    ReplacementState,
    VolumeDataManager,
    restart_check,
)
from orchestr8.rpc.methods.volumes import WriteResult


async def perform_move(run: OperationRun) -> None:
    deps, view, parameters = run.deps, run.deps.store.view(), run.parameters(MoveParameters)
    if not run.is_committed and not is_admin(run.requester, view):
        raise Forbidden(
            f'User "{run.requester.user}" may not choose the node or class of data: only administrators may'
        )
    bound = listing.find(view, run.operation.namespace, run.operation.spec.target)
    if run.is_committed:
        state = run.state(ReplacementState)
        to, layouts = state.destination(view), msgspec.convert(state.source or {}, dict[str, VolumeLayout])
    else:
        to = placement.move_destination(view, bound, parameters.node, parameters.storage_class)
        layouts = placement.companions(view, bound, to.node)
    companions = [
        (listing.find(view, run.operation.namespace, name), placement.Destination(to.node, layout))
        for name, layout in layouts.items()
    ]

    def result(written: WriteResult) -> dict[str, Any]:
        is_replicated = placement.will_be_replicated(bound.volume, to.storage_class)
        fields = {**msgspec.to_builtins(written), "node": to.node.metadata.name, "isReplicated": is_replicated}
        left = [
            f"{directory.path} on node {each.node.metadata.name}"
            for each in (bound, *(each for each, _ in companions))
            if (directory := host_directory_of(each.volume))
        ]
        return fields | {key: each for key, each in (("companions", [*layouts]), ("leftDirectories", left)) if each}

    journal, check = ReplacementJournal(run, result, layouts), restart_check(deps, run.requester)
    manager = VolumeDataManager(deps.store, deps.sessions, deps.clock, deps.names, journal, check)
    await manager.move(bound, to, run.progress, stop_pods=parameters.stop_pods, companions=companions)
