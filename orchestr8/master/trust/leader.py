"""Drives a CA rotation on the leader: polls the hosts, and records the step that rotation.py decides on.

All progress is stored in the record, so a new leader resumes where the previous one stopped.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from contextlib import suppress

import msgspec
import trio

from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.access import trust_record
from orchestr8.master.access.rotation_state import Participant, Rotation
from orchestr8.master.access.trust_record import Record
from orchestr8.master.state import object_watch
from orchestr8.master.trust import rotation
from orchestr8.master.trust.keeper import (
    DISK_RETRY_SECONDS,
    PROGRESS,
    MasterProgress,
    TrustKeeper,
    describe_disk_problem,
)
from orchestr8.master.trust.rotation import MASTER, NODE
from orchestr8.pki import bearer_tokens, ca
from orchestr8.pki.authorities import Step
from orchestr8.rpc.methods import Params, Response, RpcStream, StreamOpener
from orchestr8.rpc.methods.workers import PKI_TRUST, TrustParams
from orchestr8.util.retries import poll_pause

_ROUND_SECONDS = 1.0
_NODE_SECONDS = 15.0  # a node first renews the tokens of all its pods


async def run_rotations(keeper: TrustKeeper, sessions: StreamOpener) -> None:
    """Drive each rotation to completion, until cancelled."""
    previous, changed_at = None, 0.0
    while True:
        since, running = keeper.store.revision, trust_record.read(keeper.store.view()).rotation
        if running != previous:
            previous, changed_at = running, trio.current_time()
        is_idle = running is None or running.finished_at is not None
        if running is not None and not is_idle:
            try:
                await _round(keeper, sessions, running)
            except Orchestr8Error as error:
                get_logger().warning("the CA rotation is blocked", why=str(error))
        with trio.move_on_after(math.inf if is_idle else poll_pause(trio.current_time() - changed_at, _ROUND_SECONDS)):
            await object_watch.wait_changed(keeper.store, trust_record.KEY, since)


async def ask_nodes(
    sessions: StreamOpener,
    nodes: Iterable[str],
    method: RpcStream[Params, None, Response],
    params: Params,
    seconds: float,
) -> dict[str, Response]:
    """Return the response of each node that responds in time."""
    answers: dict[str, Response] = {}

    async def call_node(node: str) -> None:
        with suppress(Orchestr8Error, trio.EndOfChannel, trio.BrokenResourceError):
            async with method.open_on(sessions, node, params) as stream:
                answers[node] = await stream.receive()

    with trio.move_on_after(seconds):
        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(call_node, node)
    return answers


async def _round(keeper: TrustKeeper, sessions: StreamOpener, running: Rotation) -> None:
    hosts = keeper.hosts()
    # A node that is not ready may still be connected.
    candidates = (each for each in hosts if each.is_present or each.role == NODE)
    behind = [each for each in candidates if not running.has_confirmed(each, running.step)]
    masters = await keeper.ask_all(PROGRESS) if any(each.role == MASTER for each in behind) else {}
    holds_key = {name: each.newest == running.new for name, each in masters.items()}
    if masters and rotation.needs_new_ca(running, hosts, holds_key):
        await _create_ca(keeper, running)
        return
    own = keeper.trust.authorities
    if own.version != running.version:
        return  # this master's keeper has not caught up with the record yet
    answers = _master_results(masters, running)
    # Masters must confirm first, because a node may get its certificates and tokens from any of them.
    if all(answers.get(each.title) == "" or each.name in running.shut_out for each in behind if each.role == MASTER):
        # The nodes wait for the controller that publishes ca.crt. It last ran when the record reached this step, which
        # was before this master had adopted the step, so only this write makes it publish the current CAs.
        await _record_answers(keeper, running, answers)
        wanted = TrustParams(
            ca_pem=own.bundle_pem, signer=own.signer.name, key_id=bearer_tokens.key_id(own.signer.key.public_key())
        )
        nodes = [each.name for each in behind if each.role == NODE]
        for node, answer in (await ask_nodes(sessions, nodes, PKI_TRUST, wanted, _NODE_SECONDS)).items():
            answers[Participant(NODE, node).title] = answer[:200]
    await _record_answers(keeper, running, answers)


async def _record_answers(keeper: TrustKeeper, running: Rotation, answers: Mapping[str, str]) -> None:
    def apply_results(stored: Record) -> Record:
        if stored.rotation is None or (stored.rotation.version, stored.rotation.new) != (running.version, running.new):
            return stored
        now = keeper.clock.now()
        after = rotation.advanced(rotation.with_answers(stored.rotation, answers, now), keeper.hosts(), now)
        return msgspec.structs.replace(stored, rotation=after)

    stored = trust_record.read(keeper.store.view())
    if apply_results(stored) != stored:
        await keeper.update(apply_results)


def _master_results(masters: Mapping[str, MasterProgress], running: Rotation) -> dict[str, str]:
    done = {name for name, each in masters.items() if (each.generation, each.step) >= running.version}
    return {
        Participant(MASTER, name).title: "" if name in done else each.problem
        for name, each in masters.items()
        if name in done or each.problem
    }


async def _create_ca(keeper: TrustKeeper, running: Rotation) -> None:
    """Create the new CA. It is recorded before it is saved to disk, so that two masters cannot each create one."""
    own = keeper.trust.authorities
    if own.newest.fingerprint != running.old != own.current.fingerprint:
        return  # the keeper is still fetching the CA of the previous rotation
    before = own.at_step(Step.DROP) if own.newest.fingerprint == running.old else own
    incoming = ca.create(keeper.clock.now(), is_successor=True)

    def record_new_ca(stored: Record) -> Record:
        if stored.rotation is None or (stored.rotation.version, stored.rotation.new) != (running.version, running.new):
            return stored
        return msgspec.structs.replace(stored, rotation=rotation.with_new_ca(stored.rotation, incoming.fingerprint))

    written = (await keeper.update(record_new_ca)).rotation
    if written is not None and written.new == incoming.fingerprint:
        try:
            await keeper.adopt(before.begun(incoming, written.generation))
        except OSError as error:
            get_logger().error("cannot save the new CA on this disk; will retry", why=str(error))
            leader = Participant(MASTER, keeper.store.node_id)
            await _record_answers(keeper, written, {leader.title: describe_disk_problem(error)})
            await trio.sleep(DISK_RETRY_SECONDS)  # these writes would otherwise start the next round at once
